//! `quorate serve` as a child process, whose output and exit an event loop can poll.

use quorate_process::{ChildProcess, Signal, describe_exit, serve};
use std::future::Future as _;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::process::{Command, ExitStatus};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader, Lines};
use tokio::process::{ChildStderr, ChildStdout};
use tokio::sync::oneshot;

/// A running node. Dropping this value kills the process.
pub struct ChildNode {
    process: ChildProcess,
    events: ChildEvents,
}

/// The output and the exit of a [`ChildProcess`] with piped output.
pub struct ChildEvents {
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

impl ChildNode {
    /// Runs `serve` of the `quorate` binary at `program` with the configuration file `config`.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn start(program: &Path, config: &Path) -> io::Result<Self> {
        let mut process = ChildProcess::spawn(&mut serve(Command::new(program), config))?;
        Ok(ChildNode { events: ChildEvents::of(&mut process)?, process })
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

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn kill(&mut self) -> io::Result<()> {
        self.process.signal(Signal::KILL)
    }

    /// See [`ChildEvents::poll`].
    pub fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<ChildEvent> {
        self.events.poll(&mut self.process, context)
    }
}

impl ChildEvents {
    /// Takes the pipes of `process`.
    ///
    /// # Errors
    /// If the runtime cannot register them.
    pub fn of(process: &mut ChildProcess) -> io::Result<Self> {
        let stdout = process.take_stdout().map(ChildStdout::from_std).transpose()?;
        let stderr = process.take_stderr().map(ChildStderr::from_std).transpose()?;
        Ok(ChildEvents {
            stdout: stdout.map(|pipe| BufReader::new(pipe).lines()),
            stderr: stderr.map(|pipe| BufReader::new(pipe).lines()),
            exited: None,
        })
    }

    /// Polls for the next output line or the exit of `process`. Must not be called again after
    /// [`ChildEvent::Ended`].
    pub fn poll(&mut self, process: &mut ChildProcess, context: &mut Context<'_>) -> Poll<ChildEvent> {
        if let Poll::Ready(line) = poll_line(&mut self.stdout, context) {
            return Poll::Ready(ChildEvent::Said(line));
        }
        if let Poll::Ready(line) = poll_line(&mut self.stderr, context) {
            return Poll::Ready(ChildEvent::Logged(line));
        }
        if self.stdout.is_some() || self.stderr.is_some() {
            return Poll::Pending;
        }
        Poll::Ready(ChildEvent::Ended(match ready!(self.poll_exit(process, context)) {
            Ok(status) => describe_exit(status),
            Err(error) => format!("with an unknown status: {error}"),
        }))
    }

    fn poll_exit(
        &mut self,
        process: &mut ChildProcess,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<ExitStatus>> {
        loop {
            if let Some(status) = process.try_wait()? {
                return Poll::Ready(Ok(status));
            }
            if let Some(exited) = &mut self.exited
                && Pin::new(exited).poll(context).is_pending()
            {
                return Poll::Pending;
            }
            let (sender, exited) = oneshot::channel();
            process.notify_on_exit(move || drop(sender))?;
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
