//! Shifts the wall clock of processes with libfaketime. Their monotonic clock stays the host's.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

/// Where Debian installs the library. The dynamic loader replaces `$LIB`.
const LIBRARY: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

/// The wall clock of one machine. It can be stepped while its processes run.
#[derive(Clone, Debug)]
pub struct FakeClock {
    /// The file that holds the offset.
    file: PathBuf,
}

impl FakeClock {
    /// Whether libfaketime works on this host.
    pub fn is_available() -> bool {
        static AVAILABLE: LazyLock<bool> = LazyLock::new(|| {
            let shown = read_date(Command::new("date").env("LD_PRELOAD", LIBRARY).env("FAKETIME", "+2d"));
            shown.is_some_and(|shown| shown > SystemTime::now() + Duration::from_hours(24))
        });
        *AVAILABLE
    }

    /// Creates a clock without an offset, backed by `file`.
    pub fn new(file: PathBuf) -> io::Result<Self> {
        let clock = FakeClock { file };
        clock.set_offset_ms(0).map(|()| clock)
    }

    /// Sets the offset from the host's clock. Running processes notice it when the host's next second begins.
    pub fn set_offset_ms(&self, offset_ms: i64) -> io::Result<()> {
        // Replace the file atomically, so that the library never reads a partial write.
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{:+.3}s\n", offset_ms as f64 / 1e3))?;
        fs::rename(new, &self.file)
    }

    /// Makes the process of `command` use this clock.
    pub fn attach(&self, command: &mut Command) {
        command.env("LD_PRELOAD", LIBRARY).env("FAKETIME_TIMESTAMP_FILE", &self.file);
        command.env("FAKETIME_CACHE_DURATION", "0").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        command.env("NO_FAKE_STAT", "1");
    }

    /// Removes the shared memory that libfaketime leaves behind when the process `pid` is killed. A later
    /// process with that PID could not load the library.
    pub(crate) fn clean_up_after(pid: u32) {
        for name in ["sem.faketime_sem", "faketime_shm"] {
            // Not every version of the library creates these files.
            let _ = fs::remove_file(format!("/dev/shm/{name}_{pid}"));
        }
    }
}

fn read_date(date: &mut Command) -> Option<SystemTime> {
    let seconds = String::from_utf8_lossy(&date.arg("+%s").output().ok()?.stdout).trim().parse().ok()?;
    Some(UNIX_EPOCH + Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::{Command, FakeClock, read_date};

    #[test]
    fn offset_shifts_the_clock_if_faketime_is_available() {
        let dir = tempfile::tempdir().unwrap();
        let clock = FakeClock::new(dir.path().join("wall")).unwrap();
        let [before, after] = [-2, 3_650].map(|days| {
            let mut date = Command::new("date");
            clock.set_offset_ms(days * 86_400_000).unwrap();
            clock.attach(&mut date);
            read_date(&mut date).expect("`date` prints seconds")
        });
        let days = after.duration_since(before).unwrap().as_secs() / 86_400;
        assert_eq!(days, if FakeClock::is_available() { 3_652 } else { 0 });
    }
}
