//! Prints results. A closed pipe, as in `chaos list | head`, is not an error.

use std::io::{self, ErrorKind, Write as _};

/// Prints `text` to standard output.
///
/// # Errors
/// If the write fails for any reason but a closed pipe.
pub(crate) fn print(text: &str) -> Result<(), String> {
    ignore_broken_pipe(io::stdout().lock().write_all(text.as_bytes()))
}

/// Treats a write to a closed pipe as a success.
pub(crate) fn ignore_broken_pipe(written: io::Result<()>) -> Result<(), String> {
    match written {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.to_string()),
        _ => Ok(()),
    }
}

/// Prints a line to standard error. Returns whether the write succeeded.
pub(crate) fn note(line: &str) -> bool {
    writeln!(io::stderr().lock(), "{line}").is_ok()
}

/// Writes `text` to the file that an option names, if the option was given.
pub(crate) fn store(file: Option<&str>, text: impl FnOnce() -> Result<String, String>) -> Result<(), String> {
    let Some(file) = file else { return Ok(()) };
    std::fs::write(file, text()?).map_err(|error| format!("cannot write {file}: {error}"))
}
