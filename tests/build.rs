//! Selects the long tests if `QUORATE_CAMPAIGN` is `full`. Otherwise they are not even compiled.

fn main() {
    println!("cargo::rerun-if-env-changed=QUORATE_CAMPAIGN");
    println!("cargo::rustc-check-cfg=cfg(full_campaign)");
    if std::env::var_os("QUORATE_CAMPAIGN").is_some_and(|length| length == "full") {
        println!("cargo::rustc-cfg=full_campaign");
    }
}
