//! A child process whose output is captured line by line, and which cannot outlive its test.

use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

/// A running child process. Dropping it kills it.
pub struct Process {
    name: String,
    child: Child,
    lines: Receiver<String>,
    heard: Vec<String>,
}

/// A child process that has exited.
#[derive(Debug)]
pub struct Finished {
    /// The exit status.
    pub status: ExitStatus,
    /// The lines of standard output and standard error.
    pub lines: Vec<String>,
}

impl Process {
    /// Starts `command`. `name` is for messages.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn start(name: impl Into<String>, command: &mut Command) -> Self {
        let name = name.into();
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child =
            command.spawn().unwrap_or_else(|error| panic!("{name}: cannot start {command:?}: {error}"));
        let (sender, lines) = mpsc::channel();
        hear(child.stdout.take().expect("the stream is piped"), sender.clone());
        hear(child.stderr.take().expect("the stream is piped"), sender);
        Process { name, child, lines, heard: Vec::new() }
    }

    /// Waits for a line for which `wanted` returns a value.
    ///
    /// # Panics
    /// If the process exits or `limit` passes first.
    pub fn expect<T>(&mut self, what: &str, limit: Duration, wanted: impl Fn(&str) -> Option<T>) -> T {
        let end = Instant::now() + limit;
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    let found = wanted(&line);
                    self.heard.push(line);
                    if let Some(found) = found {
                        return found;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    self.fail(&format!("did not print {what} within {limit:?}"))
                }
                Err(RecvTimeoutError::Disconnected) => self.fail(&format!("exited without printing {what}")),
            }
        }
    }

    /// Waits until the process exits.
    ///
    /// # Panics
    /// If `limit` passes first.
    pub fn finish(mut self, limit: Duration) -> Finished {
        let end = Instant::now() + limit;
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => self.heard.push(line),
                Err(RecvTimeoutError::Timeout) => self.fail(&format!("did not exit within {limit:?}")),
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        let status =
            self.child.wait().unwrap_or_else(|error| panic!("{}: cannot be waited for: {error}", self.name));
        Finished { status, lines: std::mem::take(&mut self.heard) }
    }

    /// Sends SIGTERM, and waits until the process exits.
    ///
    /// # Panics
    /// If the signal cannot be sent, or `limit` passes first.
    pub fn stop(self, limit: Duration) -> Finished {
        self.ask_to_end();
        self.finish(limit)
    }

    /// Sends SIGTERM, and does not wait.
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub fn ask_to_end(&self) {
        self.signal("TERM");
    }

    /// Sends the signal `name` with the shell's built-in command. A minimal system has no `kill` program.
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub fn signal(&self, name: &str) {
        let status = Command::new("sh").arg("-c").arg(format!("kill -s {name} {}", self.pid())).status();
        assert!(status.expect("the shell starts").success(), "cannot send SIG{name} to {}", self.name);
    }

    /// Sends SIGKILL, and waits until the process has exited.
    ///
    /// # Panics
    /// If it cannot be killed.
    pub fn kill_9(mut self) {
        self.end().unwrap_or_else(|error| panic!("{}: cannot be killed: {error}", self.name));
    }

    /// All lines that the process has printed so far.
    pub fn lines(&mut self) -> &[String] {
        self.heard.extend(self.lines.try_iter());
        &self.heard
    }

    /// The number of lines with `text` that the process has printed so far.
    pub fn said(&mut self, text: &str) -> usize {
        self.lines().iter().filter(|line| line.contains(text)).count()
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The captured lines in order, including those that [`Process::expect`] has skipped.
    pub fn heard(&self) -> &[String] {
        &self.heard
    }

    /// All output so far.
    pub fn transcript(&mut self) -> String {
        self.heard.extend(self.lines.try_iter());
        self.heard.iter().fold(String::new(), |mut text, line| {
            writeln!(text, "  {}: {line}", self.name).expect("writing to a string cannot fail");
            text
        })
    }

    fn end(&mut self) -> io::Result<()> {
        // Killing a child that has ended already is no error.
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    fn fail(&mut self, why: &str) -> ! {
        let transcript = self.transcript();
        panic!("{} {why}; its output:\n{transcript}", self.name)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            eprintln!("{} may still run: {error}", self.name);
        }
        if thread::panicking() {
            eprint!("{}", self.transcript());
        }
    }
}

fn hear(pipe: impl Read + Send + 'static, lines: Sender<String>) {
    thread::spawn(move || {
        // Not every payload is UTF-8.
        for line in BufReader::new(pipe).split(b'\n') {
            let Ok(line) = line else { return }; // A read error means that the pipe is closed.
            if lines.send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                return;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::Process;
    use std::process::Command;
    use std::time::Duration;

    const SOON: Duration = Duration::from_secs(10);

    #[test]
    fn all_output_and_the_exit_status_are_captured() {
        let mut process =
            Process::start("sh", Command::new("sh").args(["-c", "echo ready; echo bad >&2; exit 3"]));
        process.expect("ready", SOON, |line| (line == "ready").then_some(()));
        let finished = process.finish(SOON);
        assert_eq!(finished.status.code(), Some(3));
        assert!(finished.lines.contains(&"bad".to_owned()));
    }

    #[test]
    #[should_panic(expected = "did not exit within")]
    fn a_process_that_hangs_fails_its_test() {
        Process::start("sleep", Command::new("sleep").arg("60")).finish(Duration::from_millis(50));
    }

    #[test]
    #[should_panic(expected = "exited without printing")]
    fn a_process_that_ends_early_fails_its_test() {
        Process::start("true", &mut Command::new("true")).expect("ready", SOON, |_| None::<()>);
    }
}
