//! Waits for the nodes of the previous run to exit. When `quorate dev` is killed, its nodes see EOF
//! on stdin and exit shortly afterwards.

use quorate_common::error::Failure;
use quorate_node::storage::dir_lock::{DataDirError, DirLock};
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
    let deadline = Instant::now() + timeout;
    folders
        .try_for_each(|folder| if folder.is_dir() { wait_until_unlocked(&folder, deadline) } else { Ok(()) })
}

fn wait_until_unlocked(folder: &Path, deadline: Instant) -> Result<(), Failure> {
    let mut is_reported = false;
    loop {
        match DirLock::lock_existing(folder) {
            Ok(_) => return Ok(()),
            Err(DataDirError::InUse { process, .. }) if Instant::now() < deadline => {
                if !is_reported {
                    let owner =
                        process.map_or("a process".to_owned(), |process| format!("process {process}"));
                    // Keep waiting even if stderr is closed.
                    let _ = writeln!(
                        io::stderr(),
                        "waiting for {owner} to release the data directory {}",
                        folder.display()
                    );
                    is_reported = true;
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
        let folder = tempfile::tempdir().expect("a temporary directory");
        let held = DirLock::take(folder.path()).expect("the directory is not locked");
        let folders = || [folder.path().join("not there"), folder.path().to_owned()].into_iter();
        let refused =
            wait_for_exit(folders(), Duration::ZERO).expect_err("the directory is locked").to_string();
        assert!(refused.contains(&format!("in use by process {}", std::process::id())), "{refused}");
        drop(held);
        assert_eq!(wait_for_exit(folders(), Duration::ZERO), Ok(()));
    }
}
