//! Checks the build profiles.

use tests::sources::{read, root, rust_files};
use toml::{Table, Value};

fn profile(name: &str) -> Value {
    let manifest: Table = read(&root().join("Cargo.toml")).parse().expect("the manifest is TOML");
    manifest["profile"][name].clone()
}

/// `ci/count` relies on this, because it checks the growth of instructions in the test build.
#[test]
fn tests_compile_the_core_with_the_release_settings() {
    let (release, test) = (profile("release"), profile("test"));
    assert_eq!(release["package"].get("broker-core"), None);
    for setting in ["opt-level", "codegen-units"] {
        assert_eq!(test["package"]["broker-core"][setting], release[setting], "{setting}");
    }
}

#[test]
fn a_profile_has_at_most_ten_package_overrides() {
    for name in ["release", "test"] {
        let overrides = profile(name)["package"].as_table().expect("the overrides are a table").len();
        assert!(overrides <= 10, "the profile `{name}` has {overrides}");
    }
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
