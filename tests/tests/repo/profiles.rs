//! Checks the build profile settings that `ci/count` relies on, since it measures the test build.

use tests::sources::{read, root, rust_files};

/// The settings in a table of the workspace manifest, one on each line.
fn table(name: &str) -> Vec<String> {
    let manifest = read(&root().join("Cargo.toml"));
    let (_, rest) = manifest.split_once(&format!("\n[{name}]\n")).expect("the table exists");
    let lines = rest.lines().take_while(|line| !line.starts_with('['));
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

#[test]
fn tests_compile_the_core_with_the_release_settings() {
    let core = |name| table(name).into_iter().find(|line| line.starts_with("broker-core ")).expect(name);
    let release = core("profile.release.package").replace(" }", ", debug-assertions = false }");
    assert_eq!(core("profile.test.package"), release);
}

#[test]
fn a_release_build_optimises_only_the_listed_packages() {
    let release = table("profile.release");
    assert!(release.iter().any(|line| line == "opt-level = 0"), "{release:?}");
    assert!(
        !release.iter().any(|line| line.starts_with("debug ")),
        "debug info belongs in the profile `profiling`"
    );
}

#[test]
fn optimised_crates_have_no_debug_assertions() {
    for package in ["broker-core", "chaos-scenarios/checkers", "sim", "sim/sans-io-sim"] {
        for file in rust_files(&root().join(package).join("src")) {
            let advice = "simulations run without debug assertions; use `assert!` or a simulator audit hook";
            assert!(!read(&file).contains("debug_assert"), "{}: {advice}", file.display());
        }
    }
}
