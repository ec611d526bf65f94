//! A root shell on a host, through the system's `ssh`. It runs the steps of `remote.sh`.
//!
//! One connection serves a whole command, so `ssh` and `sudo` ask only once. The shell holds a lock on the host,
//! which ends with the connection.

use crate::commands::bench::read_password;
use crate::commands::passwd::prompt_once;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::escape::shell_word;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read as _, Seek as _, Write as _};
use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

const STEPS: &str = include_str!("remote.sh");
const SUDO_PROMPT: &str = "quorate-sudo:";
/// These two lines pass through the user's login shell in single quotes, so they have none, and no backslash.
const BECOME_ROOT: &str = r#"echo "quorate-login $SSH_CONNECTION"; [ "$(id -u)" = 0 ] || exec sudo -S -p quorate-sudo: sh -c "$1" 2>&1; exec sh -c "$1" 2>&1"#;
const LOAD_STEPS: &str = r#"echo quorate-root; read -r bytes; eval "$(head -c "$bytes")""#;
const SSH_OPTIONS: [&str; 4] =
    ["-T", "-oConnectTimeout=10", "-oServerAliveInterval=5", "-oServerAliveCountMax=6"];
const LINE_BYTES_MAX: usize = 32 << 20;

/// The password for `sudo`, which is asked for when a host first needs it.
pub(super) struct SudoPassword {
    password: Option<Vec<u8>>,
    is_from_file: bool,
    /// The host for which the user has typed the password.
    is_for: Option<String>,
}

impl SudoPassword {
    pub(super) fn new(file: Option<&Path>) -> Result<Self, Failure> {
        let password = file.map(read_password).transpose()?.map(String::into_bytes);
        Ok(SudoPassword { is_from_file: password.is_some(), password, is_for: None })
    }

    fn get(&mut self, destination: &str, was_refused: bool) -> Result<&[u8], Failure> {
        if self.password.is_none() || was_refused {
            if self.is_from_file || !io::stdin().is_terminal() {
                return Err(Failure::run(match was_refused {
                    true => format!("{destination}: sudo refuses the password; check --sudo-password-file"),
                    false => format!(
                        "{destination}: sudo needs a password; use a terminal, or --sudo-password-file"
                    ),
                }));
            }
            let refusal = if was_refused && self.is_for.as_deref() == Some(destination) {
                "That was wrong. "
            } else {
                ""
            };
            let prompt = format!("{refusal}Password for sudo on {destination}: ");
            self.password = Some(prompt_once(&io::stdin(), &prompt)?);
            self.is_for = Some(destination.to_owned());
        }
        Ok(self.password.as_deref().unwrap_or_default())
    }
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

pub(super) struct SshSession {
    /// The host, as the user names it to `ssh`.
    pub(super) destination: String,
    /// The address at which the connection has reached the host.
    pub(super) server_address: Option<IpAddr>,
    ssh: Child,
    output: BufReader<ChildStdout>,
    ssh_errors: File,
}

impl SshSession {
    pub(super) fn open(destination: &str, sudo: &mut SudoPassword) -> Result<Self, SessionError> {
        let spawn = || {
            let ssh_errors = tempfile::tempfile()?;
            let mut command = Command::new("ssh");
            command.args(SSH_OPTIONS).args([
                "--",
                destination,
                &format!("sh -c '{BECOME_ROOT}' quorate '{LOAD_STEPS}'"),
            ]);
            let ssh = command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(ssh_errors.try_clone()?)
                .spawn()?;
            Ok((ssh, ssh_errors))
        };
        let (mut ssh, ssh_errors) = spawn().map_err(|error| SessionError::Other(cannot_run_ssh(&error)))?;
        let output = BufReader::new(ssh.stdout.take().expect("the output is piped"));
        let mut session =
            SshSession { destination: destination.to_owned(), server_address: None, ssh, output, ssh_errors };
        let refused = |why: &str| SessionError::Other(Failure::run(format!("{destination}: {}", plain(why))));
        let (mut has_logged_in, mut has_sent_password, mut messages) = (false, false, Vec::new());
        while let Some(line) = session.next_line() {
            match line.split_once(' ').unwrap_or((&line, "")) {
                _ if line.ends_with(SUDO_PROMPT) => {
                    let password = sudo.get(destination, has_sent_password).map_err(SessionError::Other)?;
                    session.send(&[password, b"\n"])?;
                    has_sent_password = true;
                }
                ("quorate-login", connection) => {
                    session.server_address = connection.split(' ').nth(2).and_then(|it| it.parse().ok());
                    has_logged_in = true;
                }
                ("quorate-root", _) => session.send(&[format!("{}\n{STEPS}", STEPS.len()).as_bytes()])?,
                ("quorate-ready", _) => return Ok(session),
                ("quorate-refused", why) => return Err(refused(why)),
                ("quorate-locked", _) => {
                    return Err(refused(
                        "another run is changing this host, or two names mean the same host; try again when it has ended",
                    ));
                }
                _ if has_logged_in => messages.push(line),
                _ => {}
            }
        }
        match messages.is_empty() {
            true => Err(session.lost(&format!("check that `ssh {destination}` works"))),
            false => Err(refused(&format!(
                "cannot become root ({}); log in as root, or as a user with sudo",
                one_line(&messages.join("\n"))
            ))),
        }
    }

    /// Runs a function of `remote.sh` with its arguments and its `input`.
    pub(super) fn try_run(&mut self, step: &[&str], input: &[u8]) -> Result<StepOutcome, SessionError> {
        if step.iter().any(|word| word.contains(char::is_control)) {
            return Err(SessionError::Other(Failure::usage(format!("{step:?} has a control character"))));
        }
        let words = Vec::from_iter(step.iter().map(|word| shell_word(word)));
        self.send(&[format!("{} {}\n", input.len(), words.join(" ")).as_bytes(), input])?;
        while let Some(line) = self.next_line() {
            let decode =
                |text| String::from_utf8_lossy(&STANDARD.decode(text).unwrap_or_default()).into_owned();
            if let ["quorate-result", status, output, errors] = line.split(' ').collect::<Vec<_>>()[..] {
                return Ok(StepOutcome {
                    has_succeeded: status == "0",
                    output: decode(output),
                    errors: one_line(&decode(errors)),
                });
            }
        }
        Err(self.lost("repeat the command to continue"))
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

    fn send(&mut self, parts: &[&[u8]]) -> Result<(), SessionError> {
        let is_sent = self
            .ssh
            .stdin
            .as_mut()
            .is_some_and(|input| parts.iter().all(|part| input.write_all(part).is_ok()));
        if is_sent { Ok(()) } else { Err(self.lost("repeat the command to continue")) }
    }

    /// The next line, or the prompt of `sudo`, which has no line end.
    fn next_line(&mut self) -> Option<String> {
        let mut line = Vec::new();
        for byte in self.output.by_ref().bytes().take(LINE_BYTES_MAX) {
            let byte = byte.ok()?;
            line.extend((byte != b'\n').then_some(byte));
            if byte == b'\n' || line.ends_with(SUDO_PROMPT.as_bytes()) {
                return Some(String::from_utf8_lossy(&line).into_owned());
            }
        }
        None
    }

    fn lost(&mut self, remedy: &str) -> SessionError {
        self.close();
        let text = self
            .ssh_errors
            .rewind()
            .and_then(|()| io::read_to_string((&self.ssh_errors).take(1 << 20)))
            .unwrap_or_default();
        let lines = Vec::from_iter(text.lines().filter(|line| !line.trim().is_empty()));
        let cause = one_line(&lines[lines.len().saturating_sub(2)..].join("\n"));
        let cause = if cause.is_empty() { "the connection has ended" } else { cause.trim_end_matches('.') };
        SessionError::Connection(format!("{}: SSH has failed: {cause}; {remedy}", self.destination))
    }

    /// Waits until the host has removed its temporary files and released its lock.
    fn close(&mut self) {
        drop(self.ssh.stdin.take());
        // The shell cleans up also if these fail.
        _ = io::copy(&mut self.output, &mut io::sink());
        _ = self.ssh.wait();
    }
}

impl Drop for SshSession {
    fn drop(&mut self) {
        self.close();
    }
}

/// The settings of the user's SSH configuration for one destination.
pub(super) struct SshConfig {
    pub(super) host_name: String,
    pub(super) has_jump_host: bool,
}

impl SshConfig {
    pub(super) fn read(destination: &str) -> Result<Self, Failure> {
        let output = Command::new("ssh")
            .args(["-G", "-T", "--", destination])
            .output()
            .map_err(|it| cannot_run_ssh(&it))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let value = |name: &str| {
            text.lines().find_map(|line| line.strip_prefix(name)).filter(|value| *value != "none")
        };
        Ok(SshConfig {
            host_name: value("hostname ").unwrap_or(destination).to_owned(),
            has_jump_host: value("proxyjump ").or(value("proxycommand ")).is_some(),
        })
    }
}

fn cannot_run_ssh(error: &io::Error) -> Failure {
    Failure::run(format!("cannot run ssh: {error}; install the package openssh-client"))
}

fn one_line(text: &str) -> String {
    let lines =
        text.lines().map(|line| line.trim().trim_start_matches("quorate: ")).filter(|line| !line.is_empty());
    plain(&Vec::from_iter(lines).join(" ")).into_owned()
}
