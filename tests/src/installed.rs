//! Programs that tests need and that cargo does not build.
//!
//! A test whose program is missing is skipped with a message. In CI it fails instead.

use chaos_scenarios::run::engines::loopback;
use std::env;
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::process::{Command, Stdio};

/// Whether `program` can be started, and succeeds.
pub fn runs(program: impl AsRef<OsStr>, arguments: &[&str]) -> bool {
    // mosquitto's clients exit with 1 after printing their help, so any exit status counts.
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success() || arguments == ["--help"])
}

/// Reports on standard error that a test is skipped, and why. Always returns false.
///
/// # Panics
/// In CI.
pub fn skip(why: &str) -> bool {
    assert!(env::var_os("CI").is_none(), "{why}, and nothing is skipped in CI: run ci/install");
    // The test harness would capture `eprintln!`.
    writeln!(io::stderr(), "SKIPPED: {why}; ci/install installs what is missing")
        .expect("standard error is open");
    false
}

/// Whether each node of a cluster can have its own loopback address. Otherwise reports that the test is skipped.
///
/// # Panics
/// In CI, if it cannot.
pub fn has_loopback_network() -> bool {
    loopback::check_available().map_err(|error| skip_on_this_system(&error.to_string())).is_ok()
}

/// Reports that a test is skipped because the operating system lacks a feature.
///
/// # Panics
/// In CI.
pub fn skip_on_this_system(reason: &str) {
    assert!(env::var_os("CI").is_none(), "{reason}, and nothing is skipped in CI");
    // The test harness would capture `eprintln!`.
    writeln!(io::stderr(), "SKIPPED: {reason}").expect("standard error is open");
}
