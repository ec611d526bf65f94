//! Programs that tests need and that cargo does not build.
//!
//! A test whose program is missing is skipped with a message. In CI it fails instead.

use quorate_process::loopback;
use std::env;
use std::path::{Path, PathBuf};

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

/// `program`, or its path in `/usr/sbin` if it is not in `PATH`. Debian installs mosquitto there.
pub(crate) fn locate(program: &Path) -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_in_path = env::split_paths(&path).any(|folder| folder.join(program).exists());
    let in_sbin = Path::new("/usr/sbin").join(program);
    if !is_in_path && in_sbin.exists() { in_sbin } else { program.to_owned() }
}

/// Whether `program` can be started, and succeeds.
pub fn runs(program: impl AsRef<Path>, arguments: &[&str]) -> bool {
    let mut command = Command::new(locate(program.as_ref()));
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Whether all `programs` are installed. Otherwise reports that the test is skipped.
pub fn are_installed(programs: &[&str]) -> bool {
    let exists = |program: &str| {
        let path = env::var_os("PATH").unwrap_or_default();
        env::split_paths(&path).any(|folder| folder.join(locate(Path::new(program))).exists())
    };
    programs.iter().all(|program| exists(program) || skip(&format!("{program} is not installed")))
}

/// Reports on standard error that a test is skipped, and why. Always returns false.
///
/// # Panics
/// In CI.
pub fn skip(why: &str) -> bool {
    assert!(env::var_os("CI").is_none(), "{why}, and nothing is skipped in CI: run ci/install");
    report_skipped(&format!("{why}; ci/install installs what is missing"));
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
    report_skipped(reason);
}

/// Reports that a test is skipped for a reason that CI accepts too.
pub fn report_skipped(reason: &str) {
    // Write to standard error directly, because the test harness would capture `eprintln!`.
    writeln!(io::stderr(), "SKIPPED: {reason}").expect("standard error is open");
}
