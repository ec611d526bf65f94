//! The fatal error of a command: a message and an exit status.

use crate::output::write_stderr;

/// A fatal error. Its message is one sentence that states the problem and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    status: u8,
    message: String,
}

impl Failure {
    /// An invalid command line or configuration: exit status 2.
    pub fn usage(message: impl Into<String>) -> Self {
        Failure { status: 2, message: message.into() }
    }

    /// A failure caused by the host, the data or the network: exit status 1.
    pub fn run(message: impl Into<String>) -> Self {
        Failure { status: 1, message: message.into() }
    }

    /// A failure after which a part of the result is usable: exit status 3.
    pub fn partial(message: impl Into<String>) -> Self {
        Failure { status: 3, message: message.into() }
    }

    /// The exit status of the process.
    pub fn status(&self) -> u8 {
        self.status
    }

    /// Writes the message to standard error and exits the process.
    pub fn end(&self) -> ! {
        // If standard error is closed, the exit status still reports the failure.
        write_stderr(&format!("quorate: {self}\n"));
        std::process::exit(i32::from(self.status()))
    }
}
