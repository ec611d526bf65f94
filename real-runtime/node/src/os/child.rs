//! `quorate serve` as a child process, whose output and exit an event loop can poll.

use quorate_process::{Process, Signal, describe_exit, serve};
use std::future::Future as _;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::process::ExitStatus;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader, Lines};
use tokio::process::{ChildStderr, ChildStdout, Command};
use tokio::sync::oneshot;

/// A running node. Dropping this value kills the process.
pub struct Child {
    process: Process,
    stdout: Option<Lines<BufReader<ChildStdout>>>,
    stderr: Option<Lines<BufReader<ChildStderr>>>,
    /// Resolves when the process exits. It is created once the output has ended.
    exited: Option<oneshot::Receiver<()>>,
}

/// An event from a child process.
#[derive(Debug, PartialEq, Eq)]
pub enum ChildEvent {
    /// A line of standard output.
    Said(String),
    /// A log line, read from standard error.
    Logged(String),
    /// The process has exited and all of its output has been read. Describes the exit status.
    Ended(String),
}

impl Child {
    /// Runs `serve` of the `quorate` binary at `program` with the configuration file `config`.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn start(program: &Path, config: &Path) -> io::Result<Self> {
        Child::start_with(Command::new(program), config)
    }

    /// Like [`Child::start`], but takes a prepared `command`, which may run the binary through a
    /// wrapper.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn start_with(command: Command, config: &Path) -> io::Result<Self> {
        let mut process = Process::spawn(&mut serve(command.into_std(), config))?;
        let stdout = process.take_stdout().map(ChildStdout::from_std).transpose()?;
        let stderr = process.take_stderr().map(ChildStderr::from_std).transpose()?;
        Ok(Child {
            stdout: stdout.map(|pipe| BufReader::new(pipe).lines()),
            stderr: stderr.map(|pipe| BufReader::new(pipe).lines()),
            exited: None,
            process,
        })
    }

    /// The process ID.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Sends SIGTERM to request a graceful shutdown.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn terminate(&self) -> io::Result<()> {
        self.process.signal(Signal::TERM)
    }

    /// Suspends the process with SIGSTOP if `on`, and resumes it with SIGCONT otherwise.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn pause(&self, on: bool) -> io::Result<()> {
        self.process.signal(if on { Signal::STOP } else { Signal::CONT })
    }

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn kill(&mut self) -> io::Result<()> {
        self.process.signal(Signal::KILL)
    }

    /// Polls for the next output line or the exit. Must not be called again after
    /// [`ChildEvent::Ended`].
    pub fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<ChildEvent> {
        if let Poll::Ready(line) = poll_line(&mut self.stdout, context) {
            return Poll::Ready(ChildEvent::Said(line));
        }
        if let Poll::Ready(line) = poll_line(&mut self.stderr, context) {
            return Poll::Ready(ChildEvent::Logged(line));
        }
        if self.stdout.is_some() || self.stderr.is_some() {
            return Poll::Pending;
        }
        Poll::Ready(ChildEvent::Ended(match ready!(self.poll_exit(context)) {
            Ok(status) => describe_exit(status),
            Err(error) => format!("with an unknown status: {error}"),
        }))
    }

    fn poll_exit(&mut self, context: &mut Context<'_>) -> Poll<io::Result<ExitStatus>> {
        loop {
            if let Some(status) = self.process.try_wait()? {
                return Poll::Ready(Ok(status));
            }
            if let Some(exited) = &mut self.exited
                && Pin::new(exited).poll(context).is_pending()
            {
                return Poll::Pending;
            }
            let (sender, exited) = oneshot::channel();
            self.process.notify_on_exit(move || drop(sender))?;
            self.exited = Some(exited);
        }
    }
}

/// Polls for the next line of a pipe. Stays pending after EOF.
fn poll_line<R>(lines: &mut Option<Lines<BufReader<R>>>, context: &mut Context<'_>) -> Poll<String>
where
    R: AsyncRead + Unpin,
{
    let Some(open) = lines else { return Poll::Pending };
    match ready!(Pin::new(open).poll_next_line(context)) {
        Ok(Some(line)) => Poll::Ready(line),
        // Treat a read error as EOF.
        Ok(None) | Err(_) => {
            *lines = None;
            Poll::Pending
        }
    }
}
