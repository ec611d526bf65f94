//! Writes the output of a subcommand to standard output.

use quorate_common::error::Failure;
use std::io::{self, Write as _};

/// Writes `text` and flushes it. Unlike `print!`, this does not panic if the pipe is closed.
pub(super) fn print(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
        .map_err(|error| Failure::run(format!("cannot write to standard output: {error}")))
}

/// Like [`print()`], followed by a line break.
pub(super) fn print_line(line: &str) -> Result<(), Failure> {
    print(&format!("{line}\n"))
}
