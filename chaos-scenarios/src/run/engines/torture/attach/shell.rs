//! Runs the user's commands, with a time limit.

use crate::run::engines::torture::recipe;
use quorate_common::escape::plain;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// How often a running command is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The most output that is kept of a command.
const OUTPUT_BYTES_MAX: usize = 2_048;

/// The directory and the time limit of all commands.
#[derive(Debug)]
pub(super) struct ShellRunner {
    pub(super) folder: PathBuf,
    pub(super) timeout: Duration,
}

impl ShellRunner {
    /// Runs a command that must succeed, and returns the start of its output. Calls `poll` while it waits.
    pub(super) fn run(&self, command: &str, poll: &mut dyn FnMut()) -> Result<String, String> {
        let shown = plain(command);
        let (status, output) =
            self.execute(command, poll).map_err(|error| format!("cannot run `{shown}`: {error}"))?;
        let problem = match status {
            Some(status) if status.success() => return Ok(output),
            Some(status) => format!("failed ({status})"),
            None => format!("did not finish within `timeout_s`, {} s", self.timeout.as_secs()),
        };
        let output: String = output.lines().map(|line| format!("\n  | {}", plain(line))).collect();
        Err(format!("`{shown}` {problem}{output}"))
    }

    /// Returns the exit status, which is `None` after a timeout, and the start of the output.
    fn execute(&self, command: &str, poll: &mut dyn FnMut()) -> io::Result<(Option<ExitStatus>, String)> {
        // A broker that the command starts in the background would keep a pipe open.
        let output = tempfile::tempfile()?;
        let mut shell = recipe::shell(command);
        shell.current_dir(&self.folder).stdin(Stdio::null());
        shell.stdout(output.try_clone()?).stderr(output.try_clone()?);
        // The terminal sends Ctrl-C to its foreground process group. It must not end a healing command.
        let mut child = shell.process_group(0).spawn()?;
        let deadline = Instant::now() + self.timeout;
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break Some(status);
            }
            if Instant::now() >= deadline {
                kill_process_group(Pid::from_child(&child), Signal::KILL)?;
                child.wait()?;
                break None;
            }
            poll();
            std::thread::sleep(POLL_INTERVAL);
        };
        let mut bytes = [0; OUTPUT_BYTES_MAX];
        let count = output.read_at(&mut bytes, 0)?;
        Ok((status, String::from_utf8_lossy(&bytes[..count]).into_owned()))
    }

    /// Runs commands concurrently, and returns their results in the same order.
    pub(super) fn run_all(&self, commands: &[String]) -> Vec<Result<String, String>> {
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                commands.iter().map(|it| scope.spawn(|| self.run(it, &mut || {}))).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("running a command does not panic"))
                .collect()
        })
    }
}
