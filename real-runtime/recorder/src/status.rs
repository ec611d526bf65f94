//! Status lines on standard output, and warnings on standard error.

use quorate_common::escape::plain;
use quorate_common::output::{write_stderr, write_stdout};
use quorate_node::os::systemd;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The interval of status lines, and of a warning whose cause persists.
pub(crate) const INTERVAL: Duration = Duration::from_secs(60);

pub(crate) fn print(line: &str) {
    let line = plain(line);
    systemd::status(&line);
    // A closed standard output must not end the recording.
    if write_stdout(&format!("{line}\n")).is_err() {
        write_stderr(&format!("{line}\n"));
    }
}

pub(crate) fn warn(line: &str) {
    let line = plain(line);
    systemd::status(&line);
    write_stderr(&format!("warning: {line}\n"));
}

/// Prints each warning at most once in an [`INTERVAL`].
#[derive(Default)]
pub(crate) struct WarningLimiter(BTreeMap<String, Instant>);

impl WarningLimiter {
    pub(crate) fn warn(&mut self, line: String) {
        self.0.retain(|_, printed| printed.elapsed() < INTERVAL);
        self.0.entry(line).or_insert_with_key(|line| {
            warn(line);
            Instant::now()
        });
    }
}
