//! `quorate passwd`: sets a user's password, or removes the user.

use clap::Args;
use quorate_common::error::Failure;
use quorate_node::auth::{PasswordFileError, Passwords};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{self, IsTerminal as _, Read as _, Stdin, Write as _};
use std::path::PathBuf;

/// Maximum length of an MQTT password, in bytes.
const PASSWORD_BYTES_MAX: u64 = 65_535;
const CTRL_C: u8 = 3;

/// Edit a password file; `users` changes a running cluster instead
#[derive(Args)]
pub(crate) struct PasswdOptions {
    /// The password file; created if it does not exist
    pub(super) file: PathBuf,
    /// The user's name
    pub(super) user: String,
    /// Read the password from the first line of standard input
    #[arg(long)]
    pub(super) stdin: bool,
    /// Also allow login with SCRAM-SHA-256, which authenticates without sending the password
    #[arg(long)]
    scram: bool,
    /// Remove the user
    #[arg(long, conflicts_with_all = ["stdin", "scram"])]
    pub(super) delete: bool,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(args: &PasswdOptions) -> Result<(), Failure> {
    let names_a_file = args.user == "passwords" || args.user.ends_with("/passwords");
    if names_a_file && !args.file.exists() && args.file.components().count() == 1 {
        let (file, user) = (args.file.display(), &args.user);
        return Err(Failure::usage(format!(
            "the file comes first, as in `quorate passwd {user} {file}`; to create a file named {file}, write ./{file}"
        )));
    }
    let result = if args.delete {
        Passwords::delete(&args.file, &args.user)
    } else {
        let password = read_password(args.stdin, "the password file was not changed")?;
        Passwords::set(&args.file, &args.user, &password, args.scram)
    };
    result.map_err(|error| failure(&error))
}

/// Reads a new password from standard input or the terminal. `unchanged` ends the error messages.
pub(super) fn read_password(from_stdin: bool, unchanged: &str) -> Result<Vec<u8>, Failure> {
    let stdin = io::stdin();
    let password = if from_stdin {
        read_line(&stdin)?
    } else if stdin.is_terminal() {
        prompt_twice(&stdin, unchanged)?
    } else {
        return Err(Failure::usage(
            "cannot prompt for the password, because standard input is not a terminal; pass --stdin to \
             read the password from it",
        ));
    };
    if password.is_empty() {
        return Err(Failure::usage(format!("the password is empty; {unchanged}")));
    }
    Ok(password)
}

fn failure(error: &PasswordFileError) -> Failure {
    match error {
        PasswordFileError::BadName(_) => Failure::usage(error.to_string()),
        _ => Failure::run(error.to_string()),
    }
}

fn prompt_twice(stdin: &Stdin, unchanged: &str) -> Result<Vec<u8>, Failure> {
    let first = prompt_once(stdin, "Password: ")?;
    let second = prompt_once(stdin, "Repeat the password: ")?;
    if first != second {
        return Err(Failure::usage(format!("the two passwords differ; {unchanged}")));
    }
    Ok(first)
}

pub(super) fn prompt_once(stdin: &Stdin, prompt: &str) -> Result<Vec<u8>, Failure> {
    let echo_off = EchoOffGuard::new(stdin)?;
    let mut stderr = io::stderr();
    let written = stderr.write_all(prompt.as_bytes()).and_then(|()| stderr.flush());
    written.map_err(|error| Failure::run(format!("cannot write to the terminal: {error}")))?;
    let line = read_line(stdin);
    drop(echo_off);
    eprintln!();
    line.and_then(|line| if line.ends_with(&[CTRL_C]) { Err(Failure::run("cancelled")) } else { Ok(line) })
}

fn read_line(stdin: &Stdin) -> Result<Vec<u8>, Failure> {
    let mut line = Vec::new();
    let is_terminal = stdin.is_terminal();
    for byte in stdin.lock().take(PASSWORD_BYTES_MAX + 2).bytes() {
        let byte = byte.map_err(|error| Failure::run(format!("cannot read the password: {error}")))?;
        line.push(byte);
        if byte == b'\n' || byte == CTRL_C && is_terminal {
            break;
        }
    }
    if line.last() == Some(&b'\n') {
        line.pop();
    }
    if line.last() == Some(&b'\r') {
        line.pop();
    }
    if line.len() as u64 > PASSWORD_BYTES_MAX {
        return Err(Failure::usage(format!(
            "the password is too long; MQTT allows at most {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    Ok(line)
}

/// Turns off the terminal's echo until this value is dropped.
///
/// Keyboard signals are disabled too, because a signal would kill the process and leave echo turned
/// off. Ctrl-C ends the line instead.
struct EchoOffGuard<'a> {
    terminal: &'a Stdin,
    original: Termios,
}

impl<'a> EchoOffGuard<'a> {
    fn new(terminal: &'a Stdin) -> Result<Self, Failure> {
        let failed =
            |error| Failure::run(format!("cannot turn off the terminal's echo: {error}; use --stdin"));
        let original = tcgetattr(terminal).map_err(failed)?;
        let mut no_echo = original.clone();
        no_echo.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        no_echo.special_codes[rustix::termios::SpecialCodeIndex::VEOL] = CTRL_C;
        tcsetattr(terminal, OptionalActions::Flush, &no_echo).map_err(failed)?;
        Ok(EchoOffGuard { terminal, original })
    }
}

impl Drop for EchoOffGuard<'_> {
    fn drop(&mut self) {
        if let Err(error) = tcsetattr(self.terminal, OptionalActions::Flush, &self.original) {
            eprintln!("quorate: cannot restore the terminal's echo: {error}; run `stty sane`");
        }
    }
}
