//! The date of the compressed year, and the wall clocks that libfaketime derives from it.

use crate::experiments::failed;
use quorate_common::error::Failure;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(super) const DAY_S: u32 = 24 * 60 * 60;
/// Where Debian installs the library. The dynamic loader replaces `$LIB`.
const LIBRARY: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

/// The true date, in days after the host's. The clients check certificates against it.
#[derive(Debug, Default)]
pub(super) struct Calendar(AtomicU32);

impl Calendar {
    pub(super) fn day(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, day: u32) {
        self.0.store(day, Ordering::Relaxed);
    }

    pub(super) fn now(&self) -> SystemTime {
        SystemTime::now() + Duration::from_secs(DAY_S.into()) * self.day()
    }
}

impl TimeProvider for Calendar {
    fn current_time(&self) -> Option<UnixTime> {
        self.now().duration_since(UNIX_EPOCH).ok().map(UnixTime::since_unix_epoch)
    }
}

/// The wall clock of one machine. Its monotonic clock stays the host's.
pub(super) struct WallClock {
    /// The file that holds the offset.
    file: PathBuf,
}

impl WallClock {
    /// Creates a clock that shows day 0. Fails unless libfaketime works.
    pub(super) fn new(file: PathBuf) -> Result<Self, Failure> {
        let (clock, mut date) = (WallClock { file }, Command::new("date"));
        clock.set(2)?;
        clock.attach(date.arg("+%s"));
        let output = date.output().map_err(|error| failed("run `date`", error))?;
        let shown: Option<u64> = String::from_utf8_lossy(&output.stdout).trim().parse().ok();
        if shown.is_none_or(|shown| shown < UnixTime::now().as_secs() + u64::from(DAY_S)) {
            return Err(failed("shift a clock", format!("{LIBRARY} has no effect; install `faketime`")));
        }
        clock.set(0)?;
        Ok(clock)
    }

    /// Steps the clock. All running processes notice that when the host's next second begins.
    pub(super) fn set(&self, day: u32) -> Result<(), Failure> {
        // The library must never read a partial write.
        let new = self.file.with_extension("new");
        let written = fs::write(&new, format!("+{day}d\n")).and_then(|()| fs::rename(&new, &self.file));
        written.map_err(|error| failed("shift a clock", error))
    }

    /// Makes the process of `command` use this clock.
    pub(super) fn attach(&self, command: &mut Command) {
        command.env("LD_PRELOAD", LIBRARY).env("FAKETIME_TIMESTAMP_FILE", &self.file);
        command.env("FAKETIME_CACHE_DURATION", "0").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        command.env("NO_FAKE_STAT", "1");
    }
}

/// Removes the shared memory that libfaketime leaves behind when the process `pid` is killed. A later process
/// with that PID could not load the library.
pub(super) fn clean_up_after(pid: u32) {
    for name in ["sem.faketime_sem", "faketime_shm"] {
        // Not every version of the library creates these files.
        let _ = fs::remove_file(format!("/dev/shm/{name}_{pid}"));
    }
}
