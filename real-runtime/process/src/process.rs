//! The lifetime of a child process: spawning, signals and clean-up.

use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Output};
use std::{fmt, io, thread};

/// A child process. Dropping it kills the process, and waits until it has exited.
///
/// A piped standard input stays open while the process runs. The operating system closes it even if the
/// parent is killed, which stops `quorate serve --until-stdin-ends`.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    /// Whether signals go to the whole process group.
    owns_group: bool,
    /// After the process is reaped, its PID may belong to another process.
    is_reaped: bool,
}

impl ChildProcess {
    /// Starts `command` with the redirections that it has.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Ok(ChildProcess { child: command.spawn()?, owns_group: false, is_reaped: false })
    }

    /// Starts `command` in a new process group. Signals then also reach its descendants, which are killed
    /// when its exit is noticed.
    pub fn spawn_group(command: &mut Command) -> io::Result<Self> {
        let mut process = ChildProcess::spawn(command.process_group(0))?;
        process.owns_group = true;
        Ok(process)
    }

    /// The process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Standard input, if it is piped.
    pub fn stdin(&mut self) -> Option<&mut ChildStdin> {
        self.child.stdin.as_mut()
    }

    /// Takes standard output, if it is piped.
    pub fn take_stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Takes standard error, if it is piped.
    pub fn take_stderr(&mut self) -> Option<ChildStderr> {
        self.child.stderr.take()
    }

    /// Sends `signal`. Does nothing once the exit status has been read.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        if self.is_reaped {
            return Ok(());
        }
        let send = if self.owns_group { kill_process_group } else { kill_process };
        Ok(send(Pid::from_child(&self.child), signal)?)
    }

    /// Sends SIGKILL, and waits until the process has exited. An earlier exit is not an error.
    pub fn kill(&mut self) -> io::Result<ExitStatus> {
        match self.signal(Signal::KILL) {
            Ok(()) => self.wait(),
            // macOS refuses a signal to a group whose processes have all exited.
            Err(error) => self.try_wait()?.ok_or(error),
        }
    }

    /// The exit status, or `None` while the process runs.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?.inspect(|_| self.on_reaped()))
    }

    /// Closes standard input, and waits until the process has exited.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().inspect(|_| self.on_reaped())
    }

    /// Calls `notify` from another thread when the process exits. The caller then reads the status with
    /// [`ChildProcess::try_wait`].
    pub fn notify_on_exit(&self, notify: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let pid = Pid::from_child(&self.child);
        let wait = move || {
            // `NOWAIT` leaves the reaping to `try_wait`, which also reports any error.
            let _ = retry_on_intr(|| waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT));
            notify();
        };
        thread::Builder::new().spawn(wait).map(drop)
    }

    fn on_reaped(&mut self) {
        if self.owns_group {
            // This fails in the usual case, in which no descendant is left.
            let _ = self.signal(Signal::KILL);
        }
        self.is_reaped = true;
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // A caller that can handle the error calls `kill` first.
        let _ = self.kill();
    }
}

/// Completes the sentence "the process ended".
pub fn describe_exit(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("with status {code}"),
        (None, Some(signal)) => format!("by signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// Runs `command`, and fails with its output unless it succeeds.
pub fn succeed(command: &mut Command) -> io::Result<()> {
    let result = command.output().and_then(|output| check_success(&output));
    result.map_err(|error| failed(&format!("run {command:?}"), error))
}

/// Fails with the text of `output` unless its process has succeeded.
pub fn check_success(output: &Output) -> io::Result<()> {
    if output.status.success() { Ok(()) } else { Err(io::Error::other(output_text(output))) }
}

/// The standard output and standard error of a process.
pub fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&[&*output.stdout, &*output.stderr].concat()).trim_end().to_owned()
}

/// Builds the error "cannot `action`: `error`".
pub(crate) fn failed(action: &str, error: impl fmt::Display) -> io::Error {
    io::Error::other(format!("cannot {action}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::{ChildProcess, Signal};
    use crate::OutputLines;
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::{Command, Stdio};
    use std::sync::mpsc;
    use std::time::Duration;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdout(Stdio::piped());
        command
    }

    #[test]
    fn dropping_a_group_kills_the_descendants() {
        let mut process = ChildProcess::spawn_group(&mut shell("sleep 120 & echo started; wait")).unwrap();
        let mut output = OutputLines::capture(&mut process);
        assert_eq!(output.first_match(TIMEOUT, &|_, _| true), Ok("started"));
        drop(process);
        // The pipe stays open as long as `sleep` runs.
        assert_eq!(output.wait_until_closed(TIMEOUT), Ok(()));
    }

    #[test]
    fn descendants_do_not_outlive_the_leader_of_a_group() {
        let mut process = ChildProcess::spawn_group(&mut shell("sleep 120 & exit 3")).unwrap();
        assert_eq!(process.wait().unwrap().code(), Some(3));
        assert_eq!(OutputLines::capture(&mut process).wait_until_closed(TIMEOUT), Ok(()));
    }

    #[test]
    fn exit_is_notified_and_later_signals_are_ignored() {
        let mut process = ChildProcess::spawn(&mut shell("exec sleep 120")).unwrap();
        let (sender, exited) = mpsc::channel();
        process.notify_on_exit(move || sender.send(()).unwrap()).unwrap();
        process.signal(Signal::TERM).unwrap();
        exited.recv_timeout(TIMEOUT).unwrap();
        let status = process.try_wait().unwrap().expect("the process has exited");
        assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
        process.signal(Signal::TERM).unwrap();
        assert_eq!(process.kill().unwrap(), status);
    }
}
