//! A root shell on a host, through the system's `ssh`. It runs the steps of `remote.sh`.
//!
//! One connection serves a whole command, so `ssh` and `sudo` ask only once. The shell holds a lock on the host,
//! which ends with the connection. Every wait for the host has a limit, and a long one is reported.

use super::ssh_config::{SshConfig, cannot_run_ssh};
use super::sudo::SudoPassword;
use crate::commands::output::print_line;
use quorate_common::duration;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::escape::shell_word;
use quorate_common::output::write_stderr;
use quorate_common::quantity::format_bytes;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Write as _};
use std::net::{IpAddr, Shutdown};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

const STEPS: &str = include_str!("remote.sh");
const SUDO_PROMPT: &str = "quorate-sudo:";
/// These two lines are sent as input, so that they also reach another shell that the user's startup file runs in place
/// of `sh`. They are in single quotes for any such shell, so they have none, and no backslash.
const BECOME_ROOT: &str = r#"echo; echo "quorate-login $SSH_CONNECTION"; [ "$(id -u)" = 0 ] || exec sudo -S -p quorate-sudo: sh -c "$1" 2>&1; exec sh -c "$1" 2>&1"#;
const LOAD_STEPS: &str = r#"echo; echo quorate-root; read -r bytes; eval "$(head -c "$bytes")""#;
/// Like `scp`, this disables the user's settings for interactive sessions. The local command marks the end of the
/// authentication.
const SSH_OPTIONS: [&str; 5] = [
    "-T",
    "-oRemoteCommand=none",
    "-oClearAllForwardings=yes",
    "-oPermitLocalCommand=yes",
    "-oLocalCommand=echo quorate-connected",
];
const OUTPUT_BYTES_MAX: usize = 32 << 20;
const CHUNK_BYTES: usize = 64 << 10;

/// Leaves time for a password and a second factor, at a jump host and at the host.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(300);
/// The time for the user's startup files, for `sudo`, and for the cleanup.
const SHELL_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of the socket, after which the limits are checked.
const TICK: Duration = Duration::from_secs(1);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(20);

/// The longest time for which a step may be silent. The long limits exceed `TimeoutStartSec` of the step's unit.
fn step_timeout(step: &str) -> Duration {
    Duration::from_mins(match step {
        "take_backup" | "run_backup_service" | "load" => 6 * 60 + 5,
        "start" | "enable_node" | "join" | "replace_in_place" | "upgrade" | "roll_back"
        | "roll_back_config" | "reboot_host" => 20,
        _ => 3,
    })
}

/// Why a session or a step has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    /// `ssh` has failed, or has lost its connection.
    #[error("{0}")]
    Connection(String),
    #[error("{0}")]
    Other(Failure),
}

impl From<SessionError> for Failure {
    fn from(error: SessionError) -> Self {
        match error {
            SessionError::Connection(text) => Failure::run(text),
            SessionError::Other(failure) => failure,
        }
    }
}

/// The result of a step.
pub(super) struct StepOutcome {
    pub(super) has_succeeded: bool,
    pub(super) output: String,
    /// One line, without control characters.
    pub(super) errors: String,
}

/// A wait for the host, with its limit.
struct Wait {
    /// A noun phrase, such as "the login".
    subject: String,
    timeout: Duration,
    /// The last time at which data was sent.
    since: Instant,
    reported: Instant,
    /// The advice for a wait that ends without an answer.
    remedy: String,
}

impl Wait {
    fn new(subject: &str, timeout: Duration, remedy: &str) -> Self {
        let (subject, remedy, now) = (subject.to_owned(), remedy.to_owned(), Instant::now());
        Wait { subject, timeout, since: now, reported: now, remedy }
    }
}

pub(super) struct SshSession {
    /// The host, as the user names it to `ssh`.
    pub(super) destination: String,
    /// The address at which the connection has reached the host.
    pub(super) server_address: Option<IpAddr>,
    ssh: Child,
    /// The standard input and output of `ssh`. Unlike a pipe, a socket has timeouts.
    socket: BufReader<UnixStream>,
    wait: Wait,
    ssh_errors: File,
    /// The part of `ssh_errors` that the user has seen.
    shown_bytes: usize,
}

impl SshSession {
    pub(super) fn open(
        destination: &str,
        config: &SshConfig,
        sudo: &mut SudoPassword,
    ) -> Result<Self, SessionError> {
        let spawn = || {
            let (ssh_errors, (socket, other_end)) = (tempfile::tempfile()?, UnixStream::pair()?);
            socket.set_read_timeout(Some(TICK))?;
            socket.set_write_timeout(Some(TICK))?;
            let ssh = Command::new("ssh")
                .args(SSH_OPTIONS)
                .args(config.missing_timeouts())
                .args(["--", destination, "sh"])
                .stdin(OwnedFd::from(other_end.try_clone()?))
                .stdout(OwnedFd::from(other_end))
                .stderr(ssh_errors.try_clone()?)
                .spawn()?;
            Ok(SshSession {
                destination: destination.to_owned(),
                server_address: None,
                ssh,
                socket: BufReader::new(socket),
                wait: Wait::new("the login", LOGIN_TIMEOUT, &format!("check that `ssh {destination}` works")),
                ssh_errors,
                shown_bytes: 0,
            })
        };
        let mut session = spawn().map_err(|error| SessionError::Other(cannot_run_ssh(&error)))?;
        session.log_in()?;
        session.become_root(sudo)?;
        Ok(session)
    }

    fn log_in(&mut self) -> Result<(), SessionError> {
        self.send(format!("exec sh -c '{BECOME_ROOT}' quorate '{LOAD_STEPS}'\n").as_bytes())?;
        loop {
            let line = self.next_line()?;
            if line == "quorate-connected" {
                let remedy = format!(
                    "`ssh {} true` must end by itself, so change ~/.bashrc or its equivalent there to start other \
                     programs only in a terminal",
                    self.destination
                );
                self.wait = Wait::new("the start of the shell", SHELL_TIMEOUT, &remedy);
            } else if let Some(connection) = line.strip_prefix("quorate-login ") {
                self.server_address = connection.split(' ').nth(2).and_then(|it| it.parse().ok());
                return Ok(());
            }
        }
    }

    fn become_root(&mut self, sudo: &mut SudoPassword) -> Result<(), SessionError> {
        let destination = self.destination.clone();
        let refused = |why: &str| SessionError::Other(Failure::run(format!("{destination}: {}", plain(why))));
        let remedy = format!("check that `ssh {destination} sudo -S true` works");
        let (mut has_sent_password, mut messages) = (false, String::new());
        self.wait = Wait::new("sudo", SHELL_TIMEOUT, &remedy);
        loop {
            let line = match self.next_line() {
                Err(_) if !messages.trim().is_empty() => {
                    return Err(refused(&format!(
                        "cannot become root ({}); log in as root, or as a user with sudo",
                        one_line(&messages)
                    )));
                }
                line => line?,
            };
            match line.split_once(' ').unwrap_or((&line, "")) {
                _ if line.ends_with(SUDO_PROMPT) => {
                    let password = sudo.get(&destination, has_sent_password).map_err(SessionError::Other)?;
                    self.wait = Wait::new("sudo", SHELL_TIMEOUT, &remedy);
                    self.send([password, b"\n"].concat().as_slice())?;
                    has_sent_password = true;
                }
                ("quorate-root", _) => self.send(format!("{}\n{STEPS}", STEPS.len()).as_bytes())?,
                ("quorate-ready", _) => return Ok(()),
                ("quorate-refused", why) => return Err(refused(why)),
                _ => messages.extend([&line, "\n"]),
            }
        }
    }

    /// Runs a function of `remote.sh` with its arguments and its `input`.
    pub(super) fn try_run(&mut self, step: &[&str], input: &[u8]) -> Result<StepOutcome, SessionError> {
        self.try_run_with(step, input.len() as u64, input)
    }

    /// Like [`Self::try_run`], with the first `bytes` of a stream as the input.
    pub(super) fn try_run_with(
        &mut self,
        step: &[&str],
        bytes: u64,
        input: impl Read,
    ) -> Result<StepOutcome, SessionError> {
        if step.iter().any(|word| word.contains(char::is_control)) {
            return Err(SessionError::Other(Failure::usage(format!("{step:?} has a control character"))));
        }
        let subject = format!("the step `{}`", step[0]);
        self.wait = Wait::new(&subject, step_timeout(step[0]), "repeat the command to continue");
        let words = Vec::from_iter(step.iter().map(|word| shell_word(word)));
        self.send(format!("{bytes} {}\n", words.join(" ")).as_bytes())?;
        self.send_stream(bytes, input)?;
        self.wait.subject = subject;
        loop {
            let line = self.next_line()?;
            let Some(numbers) = line.strip_prefix("quorate-result ") else { continue };
            let numbers = Vec::from_iter(numbers.split_whitespace().flat_map(str::parse::<usize>));
            let [status, output_bytes, error_bytes] = numbers[..] else {
                return Err(self.abort("cannot store the result of a step; free some space in /run"));
            };
            let output = self.receive(|text| text.len() == output_bytes)?;
            let errors = one_line(&self.receive(|text| text.len() == error_bytes)?);
            return Ok(StepOutcome { has_succeeded: status == 0, output, errors });
        }
    }

    /// Like [`Self::try_run`]. Returns the output, or fails with "cannot `action`".
    pub(super) fn run(&mut self, action: &str, step: &[&str], input: &[u8]) -> Result<String, Failure> {
        match self.try_run(step, input)? {
            StepOutcome { has_succeeded: true, output, .. } => Ok(output),
            StepOutcome { errors, .. } => {
                Err(Failure::run(format!("{}: cannot {action}: {errors}", self.destination)))
            }
        }
    }

    fn send_stream(&mut self, bytes: u64, mut input: impl Read) -> Result<(), SessionError> {
        let mut buffer = vec![0; CHUNK_BYTES];
        for sent in (0..bytes).step_by(CHUNK_BYTES) {
            let chunk = &mut buffer[..(bytes - sent).min(CHUNK_BYTES as u64) as usize];
            if let Err(error) = input.read_exact(chunk) {
                return Err(self.abort(&format!("cannot read the file that is being copied: {error}")));
            }
            self.wait.subject = format!("the copy, at {} of {}", format_bytes(sent), format_bytes(bytes));
            self.send(chunk)?;
        }
        Ok(())
    }

    fn send(&mut self, mut bytes: &[u8]) -> Result<(), SessionError> {
        while !bytes.is_empty() {
            match self.socket.get_mut().write(bytes) {
                Ok(count) => {
                    bytes = &bytes[count..];
                    self.wait.since = Instant::now();
                }
                Err(error) if is_timeout(&error) => {}
                Err(_) => return Err(self.lost()),
            }
            self.check_wait()?;
        }
        Ok(())
    }

    /// The next line, or the prompt of `sudo`, which has no line end.
    fn next_line(&mut self) -> Result<String, SessionError> {
        self.check_wait()?;
        let line = self.receive(|text| text.ends_with(b"\n") || text.ends_with(SUDO_PROMPT.as_bytes()))?;
        Ok(line.trim_end_matches('\n').to_owned())
    }

    fn receive(&mut self, is_complete: impl Fn(&[u8]) -> bool) -> Result<String, SessionError> {
        let (mut text, mut byte) = (Vec::new(), [0]);
        while !is_complete(&text) {
            match self.socket.read(&mut byte) {
                Ok(1) if text.len() < OUTPUT_BYTES_MAX => text.extend(byte),
                Ok(1) => return Err(self.abort("its output has no end")),
                Err(error) if is_timeout(&error) => {
                    self.show_ssh_errors();
                    self.check_wait()?;
                }
                _ => return Err(self.lost()),
            }
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Reports a long wait, and ends the session at its limit.
    fn check_wait(&mut self) -> Result<(), SessionError> {
        let Wait { subject, timeout, since, reported, remedy } = &mut self.wait;
        let limit = || duration::format(timeout.as_secs());
        if since.elapsed() >= *timeout {
            let problem = format!("{subject} has not finished within {}; {remedy}", limit());
            return Err(self.abort(&problem));
        }
        if reported.elapsed() >= REPORT_INTERVAL {
            *reported = Instant::now();
            let line = format!("waiting: {subject} on {} (limit {})", self.destination, limit());
            print_line(&line).map_err(SessionError::Other)?;
        }
        Ok(())
    }

    /// Passes on the messages of an `ssh` that is waiting, which include the instructions for a second factor.
    fn show_ssh_errors(&mut self) {
        let text = self.ssh_errors();
        for line in text.get(self.shown_bytes..).unwrap_or_default().lines() {
            write_stderr(&format!("{}\n", plain(line)));
        }
        self.shown_bytes = text.len();
    }

    fn ssh_errors(&self) -> String {
        let mut text = vec![0; CHUNK_BYTES];
        // `ssh` shares the file's position, which must not move.
        let count = self.ssh_errors.read_at(&mut text, 0).unwrap_or(0);
        String::from_utf8_lossy(&text[..count]).into_owned()
    }

    fn abort(&mut self, problem: &str) -> SessionError {
        self.end_ssh();
        SessionError::Other(Failure::run(format!("{}: {problem}", self.destination)))
    }

    fn lost(&mut self) -> SessionError {
        self.close();
        let text = self.ssh_errors();
        let lines = Vec::from_iter(text.lines().filter(|line| !line.trim().is_empty()));
        let cause = one_line(&lines[lines.len().saturating_sub(2)..].join("\n"));
        let cause = if cause.is_empty() { "the connection has ended" } else { cause.trim_end_matches('.') };
        SessionError::Connection(format!(
            "{}: SSH has failed: {cause}; {}",
            self.destination, self.wait.remedy
        ))
    }

    /// Waits until the host has removed its temporary files and released its lock.
    fn close(&mut self) {
        // The shell cleans up also if this fails.
        _ = self.socket.get_ref().shutdown(Shutdown::Write);
        let began = Instant::now();
        while began.elapsed() < SHELL_TIMEOUT && matches!(self.ssh.try_wait(), Ok(None)) {
            if let Ok(0) = self.socket.read(&mut [0; 256]) {
                thread::sleep(EXIT_POLL_INTERVAL);
            }
        }
        self.end_ssh();
    }

    fn end_ssh(&mut self) {
        // Both fail only if the process has ended.
        _ = self.ssh.kill();
        _ = self.ssh.wait();
    }
}

impl Drop for SshSession {
    fn drop(&mut self) {
        self.close();
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

fn one_line(text: &str) -> String {
    let lines =
        text.lines().map(|line| line.trim().trim_start_matches("quorate: ")).filter(|line| !line.is_empty());
    plain(&Vec::from_iter(lines).join(" ")).into_owned()
}
