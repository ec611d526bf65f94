//! Assertions on the output and the exit of a child process, which cannot outlive its test.

use crate::{TIMEOUT, poll_within};
use quorate_process::{OutputLines, StatusLine, Stream, WaitError};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;
use std::{fmt, thread};

/// Runs `command` until it exits.
pub fn run(command: &mut Command) -> FinishedProcess {
    Process::start(command).finish()
}

/// Runs `command`, and asserts that it succeeds.
#[track_caller]
pub fn succeed(command: &mut Command) -> FinishedProcess {
    let finished = run(command);
    assert!(finished.status.success(), "{command:?}: {finished:?}");
    finished
}

/// Like [`run`], with `input` on standard input. It must fit into the buffer of a pipe.
pub fn run_with_input(command: &mut Command, input: &[u8]) -> FinishedProcess {
    let (reader, mut writer) = io::pipe().expect("a pipe can be created");
    writer.write_all(input).expect("the pipe is open");
    drop(writer);
    Process::spawn(command.stdin(reader).stdout(Stdio::piped()).stderr(Stdio::piped())).finish()
}

/// Sends a signal to a descendant of this process.
pub fn send_signal(pid: u32, signal: Signal) {
    let id = Pid::from_raw(pid.cast_signed()).expect("the process id is not 0");
    kill_process(id, signal).unwrap_or_else(|error| panic!("cannot send {signal:?} to {pid}: {error}"));
}

/// A running child process. Dropping it kills it.
pub struct Process {
    pub(crate) child: quorate_process::ChildProcess,
    pub(crate) output: ProcessOutput,
}

/// The output of a child process. Dropping it prints the output if the test has failed.
///
/// The `expect` methods and [`ProcessOutput::address`] read forwards: they skip the lines of a stream up to
/// its previous match.
pub struct ProcessOutput {
    /// The name of the process, for messages.
    name: String,
    pid: u32,
    timeout: Duration,
    output: OutputLines,
}

impl Process {
    /// Starts `command` without input, and captures its output.
    pub fn start(command: &mut Command) -> Self {
        Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()))
    }

    /// Starts `command` with the redirections that it has, and captures the piped streams.
    pub fn spawn(command: &mut Command) -> Self {
        let name = format!("{command:?}").replace('"', "");
        let mut child = quorate_process::ChildProcess::spawn(command)
            .unwrap_or_else(|error| panic!("cannot start `{name}`: {error}"));
        Process { output: ProcessOutput::capture(name, &mut child), child }
    }

    /// Replaces [`TIMEOUT`] for each later wait.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGHUP.
    pub fn hang_up(&self) {
        self.signal(Signal::HUP);
    }

    /// Sends SIGHUP, and waits for a further line of standard error that contains `text`.
    #[track_caller]
    pub fn reload(&mut self, text: &str) {
        self.hang_up();
        self.expect_log(text);
    }

    /// Sends SIGKILL, and waits until the process has exited.
    pub fn kill(mut self) {
        self.child.kill().unwrap_or_else(|error| panic!("cannot kill `{}`: {error}", self.name));
    }

    /// Sends SIGTERM, and asserts that the process exits with status 0. A node waits up to 5 s for
    /// open connections, so drop its clients first.
    #[track_caller]
    pub fn stop(self) -> FinishedProcess {
        self.terminate();
        self.finish().assert_success()
    }

    /// Waits until the process exits.
    #[track_caller]
    pub fn finish(mut self) -> FinishedProcess {
        let ProcessOutput { name, timeout, output, .. } = &mut self.output;
        assert!(output.wait_until_closed(*timeout).is_ok(), "`{name}` did not exit within {timeout:?}");
        let try_wait = || self.child.try_wait().expect("the process is our child");
        let status = poll_within(*timeout, try_wait, Option::is_some).expect("the process has exited");
        let output = output.lines();
        let [stdout, stderr] = [Stream::Stdout, Stream::Stderr].map(|wanted| {
            let lines = output.iter().filter(|(stream, _)| *stream == wanted);
            lines.flat_map(|(_, line)| [line, "\n"]).collect()
        });
        FinishedProcess {
            status,
            stdout,
            stderr,
            lines: output.iter().map(|(_, line)| line.clone()).collect(),
        }
    }

    fn signal(&self, signal: Signal) {
        let sent = self.child.signal(signal);
        sent.unwrap_or_else(|error| panic!("cannot send {signal:?} to `{}`: {error}", self.name));
    }
}

impl Deref for Process {
    type Target = ProcessOutput;

    fn deref(&self) -> &ProcessOutput {
        &self.output
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut ProcessOutput {
        &mut self.output
    }
}

impl ProcessOutput {
    /// Starts to read the piped streams of `child`.
    pub(crate) fn capture(name: String, child: &mut quorate_process::ChildProcess) -> Self {
        ProcessOutput { name, pid: child.pid(), timeout: TIMEOUT, output: OutputLines::capture(child) }
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Waits for a further line of either stream for which `parse` returns a value.
    #[track_caller]
    pub fn expect<T>(&mut self, description: &str, parse: impl Fn(&str) -> Option<T>) -> T {
        parse(self.advance(description, &|_, line| parse(line).is_some())).expect("the line has matched")
    }

    /// Waits for a further line of standard output that equals `text`.
    #[track_caller]
    pub fn expect_line(&mut self, text: &str) {
        self.advance(text, &|stream, line| stream == Stream::Stdout && line == text);
    }

    /// Waits for a further `cluster ready`.
    #[track_caller]
    pub(crate) fn expect_cluster_ready(&mut self) {
        self.advance("cluster ready", &|stream, line| {
            stream == Stream::Stdout && StatusLine::parse(line) == StatusLine::ClusterReady
        });
    }

    /// Waits for a further line of standard error that contains `text`.
    #[track_caller]
    pub fn expect_log(&mut self, text: &str) {
        self.advance(text, &|stream, line| stream == Stream::Stderr && line.contains(text));
    }

    /// Parses the next line of standard output, which must be `listening mqtt ADDRESS`.
    #[track_caller]
    pub fn address(&mut self) -> SocketAddr {
        self.address_of("mqtt")
    }

    /// Parses the next line of standard output, which must be `listening PROTOCOL ADDRESS`.
    #[track_caller]
    pub fn address_of(&mut self, protocol: &str) -> SocketAddr {
        let prefix = format!("listening {protocol} ");
        let line = self.advance(&prefix, &|stream, _| stream == Stream::Stdout);
        let address = match StatusLine::parse(line) {
            StatusLine::Listening { kind, address } if kind == protocol => address.parse().ok(),
            _ => None,
        };
        address.unwrap_or_else(|| panic!("expected `{prefix}ADDRESS`, found {line:?}"))
    }

    /// Waits until any line since the start contains `text`, and returns the first such line.
    #[track_caller]
    pub fn await_output(&mut self, text: &str) -> String {
        let line = self.output.first_match(self.timeout, &|_, line| line.contains(text));
        assert_printed(&self.name, text, line).to_owned()
    }

    /// All lines of both streams so far.
    pub fn lines(&mut self) -> impl Iterator<Item = &str> {
        self.output.lines().iter().map(|(_, line)| line.as_str())
    }

    /// The number of lines so far that contain `text`.
    pub fn count_lines(&mut self, text: &str) -> usize {
        self.lines().filter(|line| line.contains(text)).count()
    }

    /// Waits for a matching line after the cursor of its stream, and moves that cursor.
    #[track_caller]
    fn advance(&mut self, description: &str, matches: &dyn Fn(Stream, &str) -> bool) -> &str {
        assert_printed(&self.name, description, self.output.next_match(self.timeout, matches))
    }
}

impl Drop for ProcessOutput {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- the output of `{}`", self.name);
            self.lines().for_each(|line| eprintln!("  {line}"));
        }
    }
}

#[track_caller]
fn assert_printed<'a>(name: &str, description: &str, line: Result<&'a str, WaitError>) -> &'a str {
    match line {
        Ok(line) => line,
        Err(WaitError::TimedOut) => panic!("`{name}` did not print {description:?}"),
        Err(WaitError::Closed) => panic!("`{name}` exited without printing {description:?}"),
    }
}

/// The result of a child process.
pub struct FinishedProcess {
    /// The exit status.
    pub status: ExitStatus,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
    /// The lines of both streams, in the order of their arrival.
    pub lines: Vec<String>,
}

impl FinishedProcess {
    /// Asserts that the exit status is 0.
    #[track_caller]
    pub fn assert_success(self) -> Self {
        assert!(self.status.success(), "{self:?}");
        self
    }

    /// Asserts that any program failed with `status`, and that its standard error contains `text`.
    #[track_caller]
    pub fn assert_failure(&self, status: i32, text: &str) {
        assert_eq!(self.status.code(), Some(status), "expected {text:?}: {self:?}");
        assert!(self.stderr.contains(text), "expected {text:?}: {self:?}");
    }

    /// Asserts that `quorate` failed with `status` and exactly one error message, and returns the message.
    #[track_caller]
    pub fn error(&self, status: i32) -> &str {
        assert_eq!((self.status.code(), &*self.stdout), (Some(status), ""), "{self:?}");
        let errors: Vec<_> = self.stderr.lines().filter_map(|line| line.strip_prefix("quorate: ")).collect();
        let [error] = errors[..] else { panic!("expected exactly one error message: {self:?}") };
        assert!(self.stderr.trim_end().ends_with(error), "the error message must come last: {self:?}");
        assert!(!self.stderr.contains("panicked"), "{self:?}");
        error
    }

    /// Like [`FinishedProcess::error`], and asserts that the message contains `text`.
    #[track_caller]
    pub fn assert_error(&self, status: i32, text: &str) {
        assert!(self.error(status).contains(text), "expected {text:?}: {self:?}");
    }
}

impl fmt::Debug for FinishedProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, stdout {:?}, stderr {:?}", self.status, self.stdout, self.stderr)
    }
}

#[cfg(test)]
mod tests {
    use super::Process;
    use std::process::Command;
    use std::time::Duration;

    #[test]
    fn all_output_and_the_exit_status_are_captured() {
        let mut process = Process::start(Command::new("sh").args(["-c", "echo ready; echo bad >&2; exit 3"]));
        // Each stream has its own cursor.
        process.expect_log("bad");
        process.expect_line("ready");
        let finished = process.finish();
        assert_eq!(finished.status.code(), Some(3));
        assert_eq!((&*finished.stdout, &*finished.stderr, finished.lines.len()), ("ready\n", "bad\n", 2));
    }

    #[test]
    #[should_panic(expected = "did not exit within")]
    fn a_process_that_hangs_fails_its_test() {
        Process::start(Command::new("sleep").arg("60")).with_timeout(Duration::from_millis(50)).finish();
    }

    #[test]
    #[should_panic(expected = "exited without printing")]
    fn a_process_that_ends_early_fails_its_test() {
        Process::start(&mut Command::new("true")).expect_line("ready");
    }
}
