//! Starts the program under test in a process group of its own, and ends that group.

use crate::transport::tls::ProxyTls;
use quorate_common::escape;
use rustix::process::{Pid, Signal, kill_process_group};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeReader, Read as _};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The leader of the group. Its input closes when `chaos` ends, even by SIGKILL, and it then kills the group.
const WATCHDOG: &str = "trap '' TERM; read _; kill -KILL 0";
/// The time between SIGTERM and SIGKILL, in which a wrapper can stop a container or a remote command.
const GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Only the end of the program's output is kept.
const OUTPUT_BYTES_MAX: usize = 16 << 10;
/// The part of the output that a message shows.
const OUTPUT_LINES: usize = 10;
const OUTPUT_COLUMNS: usize = 200;

/// The values that the commands of one run are given.
pub(crate) struct CommandEnvironment {
    /// Each value follows its placeholder and its variable.
    values: Vec<(&'static str, &'static str, String)>,
    _directory: TempDir,
}

impl CommandEnvironment {
    pub(crate) fn new(address: SocketAddr, tls: Option<&ProxyTls>) -> io::Result<Self> {
        let directory = tempfile::Builder::new().prefix("chaos-client-").tempdir()?;
        let scheme = if tls.is_some() { "mqtts" } else { "mqtt" };
        let mut values = vec![
            ("{host}", "MQTT_HOST", address.ip().to_string()),
            ("{port}", "MQTT_PORT", address.port().to_string()),
            ("{url}", "MQTT_URL", format!("{scheme}://{address}")),
            ("{dir}", "CHAOS_DIR", directory.path().display().to_string()),
        ];
        let ca_file = tls.and_then(|tls| tls.ca_file.as_ref());
        values.extend(ca_file.map(|path| ("{ca}", "MQTT_CA_FILE", path.display().to_string())));
        Ok(CommandEnvironment { values, _directory: directory })
    }
}

pub(crate) struct ClientProgram {
    child: Child,
    watchdog: Child,
    /// Standard output and standard error, until they are closed.
    pub(crate) pipe: Option<PipeReader>,
    pub(crate) output: Vec<u8>,
}

impl ClientProgram {
    /// Starts `command`, which is not empty. Its standard output goes to `stdout`, if there is one.
    pub(crate) fn start(
        command: &[OsString],
        environment: &CommandEnvironment,
        stdout: Option<File>,
    ) -> io::Result<Self> {
        let values = &environment.values;
        let arguments = command[1..].iter().map(|argument| match argument.to_str() {
            Some(text) => values.iter().fold(text.to_owned(), |text, it| text.replace(it.0, &it.2)).into(),
            None => argument.clone(),
        });
        let (pipe, writer) = io::pipe()?;
        let mut program = Command::new(&command[0]);
        program.args(arguments).envs(values.iter().map(|(_, name, value)| (name, value)));
        program.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        if let Some(file) = stdout {
            program.stdout(file);
        }

        let mut watchdog = Command::new("/bin/sh");
        watchdog.args(["-c", WATCHDOG]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut watchdog = watchdog.process_group(0).spawn()?;
        match program.process_group(Pid::from_child(&watchdog).as_raw_nonzero().get()).spawn() {
            Ok(child) => Ok(ClientProgram { child, watchdog, pipe: Some(pipe), output: Vec::new() }),
            // `wait` closes the watchdog's input.
            Err(error) => watchdog.wait().and(Err(error)),
        }
    }

    /// Reads from the pipe, which must be readable.
    pub(crate) fn read_output(&mut self) {
        let mut buffer = [0; OUTPUT_BYTES_MAX];
        match self.pipe.as_mut().map(|pipe| pipe.read(&mut buffer)) {
            Some(Ok(len @ 1..)) => self.output.extend_from_slice(&buffer[..len]),
            _ => self.pipe = None,
        }
        self.output.drain(..self.output.len().saturating_sub(OUTPUT_BYTES_MAX));
    }

    /// Sends SIGKILL to the program and its children.
    pub(crate) fn kill(&mut self) {
        // These calls fail only for processes that have already ended. The program may have left the group.
        let _ = kill_process_group(Pid::from_child(&self.watchdog), Signal::KILL);
        let _ = self.child.kill();
    }

    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }
}

impl Drop for ClientProgram {
    fn drop(&mut self) {
        // The watchdog is not reaped yet, so its number still names this group. These calls fail only for
        // processes that have already ended.
        let group = Pid::from_child(&self.watchdog);
        let _ = kill_process_group(group, Signal::TERM);
        let deadline = Instant::now() + GRACE_PERIOD;
        while self.exit_status().is_none() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.kill();
        let _ = (self.child.wait(), self.watchdog.wait());
    }
}

/// The last lines of a program's output, to be appended to a message.
pub(crate) fn excerpt(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    let mut text = String::new();
    for line in &lines[lines.len().saturating_sub(OUTPUT_LINES)..] {
        text += &format!("\n  | {}", console::truncate_str(&escape::plain(line), OUTPUT_COLUMNS, "..."));
    }
    text
}

/// The last line of a program's output that is not blank. It often names an error.
pub(crate) fn last_line(output: &str) -> Option<String> {
    let line = output.trim_end().lines().next_back()?;
    Some(console::truncate_str(&escape::plain(line), OUTPUT_COLUMNS, "...").into_owned())
}
