//! Signals that request a shutdown or a reload. Both are also reported to systemd, if it has
//! requested notifications.

use crate::os::shutdown::ShutdownSignal;
use crate::os::systemd;
use crate::os::systemd::ReloadGuard;
use std::io;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead as _, ReadBuf};
use tokio::net::unix::pipe;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A stream of SIGHUP signals.
#[derive(Debug)]
pub struct ReloadSignal {
    signal: Signal,
    /// A guard that reports the reload for the last SIGHUP to systemd as in progress, until `next`
    /// is called again.
    reload: Option<ReloadGuard>,
}

impl ReloadSignal {
    /// Installs the signal handler.
    ///
    /// # Errors
    /// If the handler cannot be installed.
    pub fn install() -> io::Result<Self> {
        signal(SignalKind::hangup()).map(|signal| ReloadSignal { signal, reload: None })
    }

    /// Waits for the next SIGHUP. Signals that arrived since the last call are coalesced. Returns
    /// `None` if no more can arrive. Calling this marks the previous reload as complete.
    pub async fn next(&mut self) -> Option<()> {
        self.reload = None;
        self.signal.recv().await?;
        self.reload = Some(ReloadGuard::begin());
        Some(())
    }
}

/// Shutdown requests: SIGINT, SIGTERM and, optionally, EOF on standard input.
#[derive(Debug)]
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    /// Standard input. `None` if it is not watched or its EOF has already been reported.
    input: Option<pipe::Receiver>,
}

impl StopSignals {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn install() -> io::Result<Self> {
        Ok(StopSignals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            input: None,
        })
    }

    /// Also treats EOF on standard input as a shutdown request. Standard input must be a pipe,
    /// because the OS closes the write end of a pipe even if the parent process is killed.
    ///
    /// # Errors
    /// If standard input is not a pipe.
    pub fn with_stdin_eof(self) -> io::Result<Self> {
        let input = io::stdin().as_fd().try_clone_to_owned()?;
        let input = pipe::Receiver::from_owned_fd(input)
            .map_err(|error| io::Error::other(format!("standard input must be a pipe: {error}")))?;
        // A paused process cannot read the EOF. The kernel resumes an orphaned process group only if the group
        // has already stopped, and not while its SIGSTOP is still pending.
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::CONT))?;
        Ok(StopSignals { input: Some(input), ..self })
    }

    fn poll_stop_request(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        if self.interrupt.poll_recv(context).is_ready() {
            return Poll::Ready("SIGINT");
        }
        if self.terminate.poll_recv(context).is_ready() {
            return Poll::Ready("SIGTERM");
        }
        if self.input_ended(context) {
            self.input = None;
            return Poll::Ready("the end of standard input");
        }
        Poll::Pending
    }

    /// Drains and discards standard input. Returns whether EOF was reached.
    fn input_ended(&mut self, context: &mut Context<'_>) -> bool {
        let Some(input) = &mut self.input else { return false };
        loop {
            let mut bytes = [0; 64];
            let mut read = ReadBuf::new(&mut bytes);
            match Pin::new(&mut *input).poll_read(context, &mut read) {
                Poll::Pending => return false,
                Poll::Ready(Ok(())) if !read.filled().is_empty() => {}
                // EOF, or a read error, which is treated as EOF.
                Poll::Ready(_) => return true,
            }
        }
    }
}

impl ShutdownSignal for StopSignals {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        let request = self.poll_stop_request(context);
        if request.is_ready() {
            systemd::stopping();
        }
        request
    }
}
