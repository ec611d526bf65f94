//! Every cargo invocation of the tasks. Package, target and profile names appear only here.

use std::process::Command;

/// Cargo with the space-separated `args`.
fn cargo(args: &str) -> Command {
    let mut command = Command::new("cargo");
    command.args(args.split(' '));
    // `cargo run` sets these for this program. The build script of `ring` runs again if they change.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    command
}

pub(crate) fn fuzz_tests() -> Command {
    cargo("test --test integration _fuzz -- --nocapture")
}
