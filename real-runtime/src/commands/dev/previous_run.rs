//! Waits for the nodes of the previous run to exit. When `quorate dev` is killed, its nodes see EOF
//! on stdin and exit shortly afterwards.

use crate::error::Failure;
use crate::storage::dir_lock::{DataDirError, DirLock};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

/// The polling interval for a directory lock. The OS sends no notification when a lock is released.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until none of the data directories is locked. Missing directories are skipped.
pub(super) fn wait_for_exit(
    mut folders: impl Iterator<Item = PathBuf>,
    timeout: Duration,
) -> Result<(), Failure> {
    let end = Instant::now() + timeout;
    folders.try_for_each(|folder| if folder.is_dir() { await_unused(&folder, end) } else { Ok(()) })
}

fn await_unused(folder: &Path, end: Instant) -> Result<(), Failure> {
    let mut is_told = false;
    loop {
        match DirLock::look(folder) {
            Ok(_) => return Ok(()),
            Err(DataDirError::InUse { process, .. }) if Instant::now() < end => {
                if !is_told {
                    let who = process.map_or("a process".to_owned(), |process| format!("process {process}"));
                    // Keep waiting even if stderr is closed.
                    let _ =
                        writeln!(io::stderr(), "waiting for {who} to end, which uses {}", folder.display());
                    is_told = true;
                }
                thread::sleep(LOCK_POLL_INTERVAL);
            }
            Err(error) => return Err(Failure::run(error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DirLock, Duration, wait_for_exit};

    #[test]
    fn lock_timeout_reports_owner_pid() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let held = DirLock::take(folder.path()).expect("nobody else knows it");
        let folders = || [folder.path().join("not there"), folder.path().to_owned()].into_iter();
        let refused = wait_for_exit(folders(), Duration::ZERO).expect_err("it is held").to_string();
        assert!(refused.contains(&format!("in use by process {}", std::process::id())), "{refused}");
        drop(held);
        assert_eq!(wait_for_exit(folders(), Duration::ZERO), Ok(()));
    }
}
