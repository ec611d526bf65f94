//! Shows the progress of a backup or a restore on standard error.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// Returns to the start of the terminal's line, and erases it.
const ERASE: &str = "\r\x1b[K";

/// A line that is redrawn on a terminal, and otherwise repeated every few seconds.
pub(super) struct ProgressLine {
    is_terminal: bool,
    shown_at: Instant,
}

impl ProgressLine {
    pub(super) fn new() -> Self {
        ProgressLine { is_terminal: io::stderr().is_terminal(), shown_at: Instant::now() }
    }

    pub(super) fn show(&mut self, step: &str, bytes: u64, percent: Option<u8>) {
        let (interval_ms, start, end) = if self.is_terminal { (100, ERASE, "") } else { (5_000, "", "\n") };
        if self.shown_at.elapsed() < Duration::from_millis(interval_ms) {
            return;
        }
        self.shown_at = Instant::now();
        let percent = percent.map(|percent| format!(" {percent} %")).unwrap_or_default();
        let size = if bytes > 0 { format!(" ({} MiB)", bytes >> 20) } else { String::new() };
        // A closed standard error must not fail the backup.
        let _ = write!(io::stderr(), "{start}{step}{percent}{size}{end}");
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.is_terminal {
            let _ = write!(io::stderr(), "{ERASE}");
        }
    }
}
