//! Writes the output of a subcommand to standard output.

use quorate_common::error::Failure;
use quorate_common::output::{self, FlushGuard};
use std::io;

/// Writes `text`. Unlike `print!`, this does not panic if the pipe is closed.
pub fn print(text: &str) -> Result<(), Failure> {
    output::write_stdout(text).map_err(|error| write_failure(&error))
}

/// Like [`print()`], followed by a line break.
pub fn print_line(line: &str) -> Result<(), Failure> {
    print(&format!("{line}\n"))
}

/// See [`output::start_queues`].
pub fn start_queues(on_dropped: fn(u64)) -> Result<FlushGuard, Failure> {
    output::start_queues(on_dropped).map_err(|error| {
        Failure::run(format!("cannot start the log thread: {error}; check the resource limits (ulimit -a)"))
    })
}

/// See [`output::flush_stdout`].
pub fn flush() -> Result<(), Failure> {
    output::flush_stdout().map_err(|error| write_failure(&error))
}

fn write_failure(error: &io::Error) -> Failure {
    Failure::run(format!("cannot write to standard output: {error}"))
}
