//! The errors of all tasks, and their exit codes.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::{fmt, io};

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The reason why a task failed.
#[derive(Debug)]
pub(crate) enum Error {
    /// The command line is invalid, or a prerequisite is missing.
    Usage(String),
    /// A file or directory could not be read or written.
    File { path: PathBuf, source: io::Error },
    /// A program could not be started.
    Spawn { command: String, source: io::Error },
    /// A program failed. `stderr` is empty unless it was captured.
    Command { command: String, status: ExitStatus, stderr: String },
    /// A file or a program's output does not have the expected format.
    Format { origin: String, problem: String },
    /// The task ran to its end, and its check failed.
    Check(String),
}

impl Error {
    /// Returns a function for `map_err` that attaches `path` to an I/O error.
    pub(crate) fn file(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| Error::File { path: path.as_ref().to_owned(), source }
    }

    pub(crate) fn format(origin: impl fmt::Display, problem: impl Into<String>) -> Self {
        Error::Format { origin: origin.to_string(), problem: problem.into() }
    }

    /// 2 for a usage error, the program's own code for a failed program, and 1 otherwise.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Error::Usage(_) => 2,
            Error::Command { status, .. } => {
                status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
            }
            Error::File { .. } | Error::Spawn { .. } | Error::Format { .. } | Error::Check(_) => 1,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Usage(message) | Error::Check(message) => f.write_str(message),
            Error::File { path, source } => write!(f, "{}: {source}", path.display()),
            Error::Spawn { command, source } => write!(f, "cannot start `{command}`: {source}"),
            Error::Command { command, status, stderr } => {
                f.write_str(format!("`{command}` failed ({status})\n{stderr}").trim_end())
            }
            Error::Format { origin, problem } => write!(f, "{origin}: {problem}"),
        }
    }
}
