//! A child process whose output is captured line by line, and which cannot outlive its test.

use crate::{TIMEOUT, poll_within};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::SocketAddr;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{fmt, thread};

/// Runs `command` until it exits.
pub fn run(command: &mut Command) -> Finished {
    Process::start(command).finish()
}

/// Runs `command`, and asserts that it succeeds.
#[track_caller]
pub fn succeed(command: &mut Command) -> Finished {
    let finished = run(command);
    assert!(finished.status.success(), "{command:?}: {finished:?}");
    finished
}

/// Like [`run`], with `input` on standard input. It must fit into the buffer of a pipe.
pub fn run_with_input(command: &mut Command, input: &[u8]) -> Finished {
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

#[derive(Clone, Copy, PartialEq)]
enum Stream {
    Stdout,
    Stderr,
}

/// A running child process. Dropping it kills it, and prints its output if the test has failed.
///
/// The `expect` methods and [`Process::address`] read forwards: they skip the lines of a stream up to its
/// previous match.
pub struct Process {
    /// The command line, for messages.
    name: String,
    child: Child,
    timeout: Duration,
    incoming: Receiver<(Stream, String)>,
    output: Vec<(Stream, String)>,
    /// For each stream, the index in `output` after its previous match.
    cursors: [usize; 2],
}

impl Process {
    /// Starts `command` without input, and captures its output.
    pub fn start(command: &mut Command) -> Self {
        Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()))
    }

    /// Starts `command` with the redirections that it has, and captures the piped streams.
    pub fn spawn(command: &mut Command) -> Self {
        let name = format!("{command:?}").replace('"', "");
        let mut child = command.spawn().unwrap_or_else(|error| panic!("cannot start `{name}`: {error}"));
        let (sender, incoming) = mpsc::channel();
        capture(child.stdout.take(), Stream::Stdout, sender.clone());
        capture(child.stderr.take(), Stream::Stderr, sender);
        Process { name, child, timeout: TIMEOUT, incoming, output: Vec::new(), cursors: [0; 2] }
    }

    /// Replaces [`TIMEOUT`] for each later wait.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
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
        let address = line.strip_prefix(&prefix).and_then(|address| address.parse().ok());
        address.unwrap_or_else(|| panic!("expected `{prefix}ADDRESS`, found {line:?}"))
    }

    /// Waits until any line since the start contains `text`, and returns the first such line.
    #[track_caller]
    pub fn await_output(&mut self, text: &str) -> String {
        let index = self.find(text, [0; 2], &|_, line| line.contains(text));
        self.output[index].1.clone()
    }

    /// All lines of both streams so far.
    pub fn lines(&mut self) -> impl Iterator<Item = &str> {
        self.output.extend(self.incoming.try_iter());
        self.output.iter().map(|(_, line)| line.as_str())
    }

    /// The number of lines so far that contain `text`.
    pub fn count_lines(&mut self, text: &str) -> usize {
        self.lines().filter(|line| line.contains(text)).count()
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        send_signal(self.pid(), Signal::TERM);
    }

    /// Sends SIGHUP.
    pub fn hang_up(&self) {
        send_signal(self.pid(), Signal::HUP);
    }

    /// Sends SIGKILL, and waits until the process has exited.
    pub fn kill(mut self) {
        self.reap().unwrap_or_else(|error| panic!("cannot kill `{}`: {error}", self.name));
    }

    /// Sends SIGTERM, and asserts that the process exits with status 0. A node waits up to 5 s for
    /// open connections, so drop its clients first.
    #[track_caller]
    pub fn stop(self) -> Finished {
        self.terminate();
        self.finish().assert_success()
    }

    /// Waits until the process exits.
    #[track_caller]
    pub fn finish(mut self) -> Finished {
        let deadline = Instant::now() + self.timeout;
        while self.read_line(deadline).is_ok() {}
        assert!(Instant::now() < deadline, "`{}` did not exit within {:?}", self.name, self.timeout);
        let try_wait = || self.child.try_wait().expect("the process is our child");
        let status = poll_within(self.timeout, try_wait, Option::is_some).expect("the process has exited");
        let [stdout, stderr] = [Stream::Stdout, Stream::Stderr].map(|wanted| {
            let lines = self.output.iter().filter(|(stream, _)| *stream == wanted);
            lines.flat_map(|(_, line)| [line, "\n"]).collect()
        });
        Finished { status, stdout, stderr, lines: self.output.drain(..).map(|(_, line)| line).collect() }
    }

    /// Waits for a matching line after the cursor of its stream, and moves that cursor.
    #[track_caller]
    fn advance(&mut self, description: &str, matches: &dyn Fn(Stream, &str) -> bool) -> &str {
        let index = self.find(description, self.cursors, matches);
        let (stream, line) = &self.output[index];
        self.cursors[*stream as usize] = index + 1;
        line
    }

    #[track_caller]
    fn find(&mut self, description: &str, from: [usize; 2], matches: &dyn Fn(Stream, &str) -> bool) -> usize {
        let (deadline, mut index) = (Instant::now() + self.timeout, 0);
        loop {
            while let Some((stream, line)) = self.output.get(index) {
                if index >= from[*stream as usize] && matches(*stream, line) {
                    return index;
                }
                index += 1;
            }
            match (self.read_line(deadline), &self.name) {
                (Ok(()), _) => {}
                (Err(RecvTimeoutError::Timeout), name) => panic!("`{name}` did not print {description:?}"),
                (Err(_), name) => panic!("`{name}` exited without printing {description:?}"),
            }
        }
    }

    fn read_line(&mut self, deadline: Instant) -> Result<(), RecvTimeoutError> {
        let timeout = deadline.checked_duration_since(Instant::now()).ok_or(RecvTimeoutError::Timeout)?;
        self.incoming.recv_timeout(timeout).map(|line| self.output.push(line))
    }

    fn reap(&mut self) -> io::Result<ExitStatus> {
        // Killing a child that has already exited is not an error.
        self.child.kill()?;
        self.child.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.reap() {
            eprintln!("`{}` may still be running: {error}", self.name);
        }
        if thread::panicking() {
            eprintln!("--- the output of `{}`", self.name);
            self.lines().for_each(|line| eprintln!("  {line}"));
        }
    }
}

/// Forwards the lines of `pipe` from a background thread, until the pipe or the channel is closed.
fn capture(pipe: Option<impl Read + Send + 'static>, stream: Stream, sender: Sender<(Stream, String)>) {
    let Some(pipe) = pipe else { return };
    thread::spawn(move || {
        // Not every payload is UTF-8.
        let mut lines = BufReader::new(pipe).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send((stream, String::from_utf8_lossy(&line).into_owned())))
    });
}

/// The result of a child process.
pub struct Finished {
    /// The exit status.
    pub status: ExitStatus,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
    /// The lines of both streams, in the order of their arrival.
    pub lines: Vec<String>,
}

impl Finished {
    /// Asserts that the exit status is 0.
    #[track_caller]
    pub fn assert_success(self) -> Self {
        assert!(self.status.success(), "{self:?}");
        self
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

    /// Like [`Finished::error`], and asserts that the message contains `text`.
    #[track_caller]
    pub fn assert_error(&self, status: i32, text: &str) {
        assert!(self.error(status).contains(text), "expected {text:?}: {self:?}");
    }
}

impl fmt::Debug for Finished {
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
