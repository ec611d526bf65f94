//! Runs the user's commands for one schedule: the program, its restarts, and the listing of stored messages.

use crate::history::Event;
use crate::observer::TestObserver;
use crate::program::{self, ClientProgram, CommandEnvironment};
use crate::sockets::SocketSet;
use quorate_common::text_file;
use std::ffi::OsString;
use std::io::{self, Seek as _};
use std::os::fd::AsFd as _;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

/// The time before a restart, in which the broker queues messages.
const RESTART_DELAY: Duration = Duration::from_secs(1);
const LISTING_TIMEOUT: Duration = Duration::from_secs(120);
const LISTING_BYTES_MAX: u64 = 256 << 20;

pub(crate) struct ClientSupervisor<'a> {
    /// Empty for a device.
    command: &'a [OsString],
    pub(crate) program: Option<ClientProgram>,
    environment: CommandEnvironment,
    has_ended: bool,
    start_at: Option<Duration>,
}

impl<'a> ClientSupervisor<'a> {
    pub(crate) fn new(command: &'a [OsString], environment: CommandEnvironment) -> Self {
        let start_at = (!command.is_empty()).then_some(Duration::ZERO);
        ClientSupervisor { command, program: None, environment, has_ended: false, start_at }
    }

    /// Starts the program if that is due. Returns the event of a restart.
    pub(crate) fn advance(&mut self, now: Duration) -> Result<Option<Event>, String> {
        if self.start_at.take_if(|at| *at <= now).is_none() {
            return Ok(None);
        }
        let output = self.stop();
        let mut program = ClientProgram::start(self.command, &self.environment, None)
            .map_err(|error| format!("cannot start {}: {error}", self.command[0].display()))?;
        program.output = output.into_bytes();
        self.program = Some(program);
        Ok(std::mem::take(&mut self.has_ended).then_some(Event::Restarted))
    }

    /// The status of an exit that has not been handled.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.program.as_mut().filter(|_| !self.has_ended)?.exit_status()
    }

    /// Accepts an exit as final.
    pub(crate) fn on_exit(&mut self, status: ExitStatus) -> Event {
        self.has_ended = true;
        Event::Exited { is_success: status.success(), status: status.to_string() }
    }

    /// Kills the program, and schedules its next start.
    pub(crate) fn restart(&mut self, now: Duration) {
        if let Some(program) = &mut self.program {
            program.kill();
            (self.has_ended, self.start_at) = (true, Some(now + RESTART_DELAY));
        }
    }

    /// Ends the program, and returns the end of its output.
    pub(crate) fn stop(&mut self) -> String {
        self.program.take().map(|it| String::from_utf8_lossy(&it.output).into_owned()).unwrap_or_default()
    }

    /// The standard output of the shell command `script`. `None` if the observer has ended the test.
    pub(crate) fn list(&self, script: &str, observer: &dyn TestObserver) -> io::Result<Option<Vec<u8>>> {
        let mut file = tempfile::tempfile()?;
        let command = ["/bin/sh", "-c", script].map(OsString::from);
        let mut shell = ClientProgram::start(&command, &self.environment, Some(file.try_clone()?))?;
        let (started, mut poller) = (Instant::now(), SocketSet::default());
        while observer.goes_on() {
            if started.elapsed() > LISTING_TIMEOUT || file.metadata()?.len() > LISTING_BYTES_MAX {
                let mebibytes = LISTING_BYTES_MAX >> 20;
                return Err(io::Error::other(format!(
                    "it must end within {LISTING_TIMEOUT:?} and {mebibytes} MiB"
                )));
            }
            let status = shell.exit_status();
            if poller.wait(shell.pipe.as_ref().map(|pipe| pipe.as_fd()).as_slice())?.others == [true] {
                shell.read_output();
            } else if let Some(status) = status {
                if !status.success() {
                    let errors = program::excerpt(&String::from_utf8_lossy(&shell.output));
                    return Err(io::Error::other(format!("{status}{errors}")));
                }
                file.rewind()?;
                return text_file::read_stream(file, LISTING_BYTES_MAX).map(Some);
            }
        }
        Ok(None)
    }
}
