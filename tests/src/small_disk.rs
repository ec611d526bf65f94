//! A small tmpfs for a broker, in a private mount namespace. It needs neither root nor an unmount.

use crate::Process;
use crate::installed::{report_skipped, runs};
use std::path::Path;
use std::process::Command;

use tempfile::{TempDir, tempdir};

/// The lifetime in seconds of the process that holds the mount, in case the test is killed.
const LIFETIME_S: &str = "600";

/// A small file system. Dropping it removes it.
pub struct SmallDisk {
    folder: TempDir,
    /// The process that keeps the mount namespace alive.
    holder: Process,
}

impl SmallDisk {
    /// Mounts a file system of the given size in megabytes. Returns `None` and reports a skipped test if the
    /// system forbids that.
    ///
    /// # Panics
    /// If mounting is allowed but fails.
    pub fn mount(megabytes: u32) -> Option<Self> {
        if !runs("unshare", &["-rm", "mount", "-t", "tmpfs", "none", "/tmp"]) {
            // No package can lift this restriction, so the test is skipped even in CI.
            report_skipped("this system does not allow mounting a file system");
            return None;
        }
        let folder = tempdir().expect("a temporary directory can be created");
        let script = "mount -t tmpfs -o size=$1m none \"$0\" && echo mounted && exec sleep $2";
        let mut command = Command::new("unshare");
        command
            .args(["-rm", "sh", "-c", script])
            .arg(folder.path())
            .args([&megabytes.to_string(), LIFETIME_S]);
        let mut holder = Process::start(&mut command);
        holder.expect_line("mounted");
        Some(SmallDisk { folder, holder })
    }

    /// A command that runs `program` in the mount namespace.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--preserve-credentials", "--user", "--mount", "--target"]);
        command.arg(self.holder.pid().to_string()).arg(program);
        command
    }

    /// The mount point within that namespace.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}
