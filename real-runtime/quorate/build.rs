//! Refuses a build that could not erase deleted readings. `cargo install --git` ignores `.cargo/config.toml`, which
//! has the flag for all other builds.

const FLAG: &str = "-DSQLITE_ENABLE_DBPAGE_VTAB";

fn main() {
    println!("cargo::rerun-if-env-changed=LIBSQLITE3_FLAGS");
    // libsqlite3-sys also accepts a flag without its `-D`.
    if !std::env::var("LIBSQLITE3_FLAGS").is_ok_and(|flags| flags.contains(&FLAG[2..])) {
        println!(
            "cargo::error=set the environment variable LIBSQLITE3_FLAGS={FLAG} and repeat the command; \
             without it, fragments of deleted readings would remain on disk"
        );
    }
}
