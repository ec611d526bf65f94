//! `quorate serve` as a child process, whose output is read line by line.

use rustix::process::{Pid, Signal, kill_process};
use std::future::Future as _;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::pin::{Pin, pin};
use std::process::Stdio;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader, Lines};
use tokio::process::{Child as Process, ChildStderr, ChildStdin, ChildStdout, Command};

/// A running node. Dropping this value kills the process.
pub struct Child {
    process: Process,
    pid: u32,
    stdout: Option<Lines<BufReader<ChildStdout>>>,
    stderr: Option<Lines<BufReader<ChildStderr>>>,
    /// Description of the exit status, once the process has exited.
    end: Option<String>,
    /// Held open but never written to. The node stops when this pipe closes, and the OS closes it
    /// even if this process is killed.
    _stdin: ChildStdin,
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
    pub fn start_with(mut command: Command, config: &Path) -> io::Result<Self> {
        command.args(["serve", "--until-stdin-ends", "--config"]).arg(config);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A separate process group keeps the terminal's Ctrl-C from reaching the node. The parent
        // handles it and signals each node exactly once.
        command.process_group(0).kill_on_drop(true);
        let mut process = command.spawn()?;
        let closed = || io::Error::other("the child process has already exited");
        Ok(Child {
            pid: process.id().ok_or_else(closed)?,
            _stdin: process.stdin.take().ok_or_else(closed)?,
            stdout: process.stdout.take().map(|pipe| BufReader::new(pipe).lines()),
            stderr: process.stderr.take().map(|pipe| BufReader::new(pipe).lines()),
            end: None,
            process,
        })
    }

    /// The process ID.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Sends SIGTERM to request a graceful shutdown.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn terminate(&self) -> io::Result<()> {
        self.signal(Signal::TERM)
    }

    /// Suspends the process with SIGSTOP if `on`, and resumes it with SIGCONT otherwise.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn pause(&self, on: bool) -> io::Result<()> {
        self.signal(if on { Signal::STOP } else { Signal::CONT })
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        // The PID cannot be reused before the child is reaped, and `id` returns `None` after that.
        let pid = self.process.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        pid.map_or(Ok(()), |pid| kill_process(pid, signal).map_err(io::Error::from))
    }

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn kill(&mut self) -> io::Result<()> {
        self.process.start_kill()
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
        if self.end.is_none() {
            self.end = Some(match ready!(pin!(self.process.wait()).poll(context)) {
                Ok(status) => match (status.code(), status.signal()) {
                    (Some(code), _) => format!("with status {code}"),
                    (None, Some(signal)) => format!("by signal {signal}"),
                    (None, None) => status.to_string(),
                },
                Err(error) => format!("with an unknown status: {error}"),
            });
        }
        match &self.end {
            Some(end) if self.stdout.is_none() && self.stderr.is_none() => {
                Poll::Ready(ChildEvent::Ended(end.clone()))
            }
            _ => Poll::Pending,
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
