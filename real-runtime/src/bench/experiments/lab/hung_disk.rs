//! Hangs the disk of one process, without privileges.
//!
//! A preloaded library takes a shared lock on a file before each `fsync` and `fdatasync`. The disk hangs
//! while this process holds the exclusive lock, so it also recovers if this process is killed.

use crate::experiments::failed;
use quorate_common::error::Failure;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = r#"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/syscall.h>
#include <unistd.h>

static void wait_for_disk(void) {
    int lock = open(getenv("HUNG_DISK_LOCK"), O_RDONLY | O_CLOEXEC);
    while (flock(lock, LOCK_SH) != 0 && errno == EINTR) {}
    close(lock);
}

int fsync(int file) { wait_for_disk(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { wait_for_disk(); return syscall(SYS_fdatasync, file); }
"#;

pub(super) struct HungDisk {
    library: PathBuf,
    lock_path: PathBuf,
    lock: File,
}

impl HungDisk {
    /// Compiles the library in `dir`.
    pub(super) fn build(dir: &Path) -> Result<Self, Failure> {
        let [source, library, lock_path] =
            ["c", "so", "lock"].map(|end| dir.join(format!("hung_disk.{end}")));
        let lock = fs::write(&source, SOURCE).and_then(|()| File::create(&lock_path));
        let lock = lock.map_err(|error| failed("write to a temporary directory", error))?;
        let output = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).output();
        let output = output.map_err(|error| failed("run `cc`", format!("{error}; install a C compiler")))?;
        if !output.status.success() {
            return Err(failed("compile hung_disk.c", String::from_utf8_lossy(&output.stderr)));
        }
        Ok(HungDisk { library, lock_path, lock })
    }

    /// Makes the process of `command` use this disk.
    pub(super) fn attach(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("HUNG_DISK_LOCK", &self.lock_path);
    }

    pub(super) fn hang(&self) -> Result<(), Failure> {
        self.lock.lock().map_err(|error| failed("hang the disk", error))
    }

    pub(super) fn release(&self) -> Result<(), Failure> {
        self.lock.unlock().map_err(|error| failed("release the disk", error))
    }
}
