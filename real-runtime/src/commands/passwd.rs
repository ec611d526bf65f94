//! `quorate passwd`: sets a user's password, or removes the user.

use crate::auth::{PasswordFileError, Passwords};
use crate::commands::args::{flag, value};
use crate::error::Failure;
use clap::{Arg, ArgMatches, Command, value_parser};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Stdin, Write as _};
use std::path::PathBuf;

/// Maximum length of an MQTT password, in bytes.
const PASSWORD_BYTES_MAX: u64 = 65_535;

/// Arguments of `quorate passwd`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswdArgs {
    /// The password file.
    pub file: PathBuf,
    /// The user name.
    pub user: String,
    /// Whether to read the password from the first line of standard input.
    pub stdin: bool,
    /// Whether to remove the user.
    pub delete: bool,
}

impl PasswdArgs {
    /// Reads the arguments from the matches of [`command`].
    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        PasswdArgs {
            file: value(matches, "file"),
            user: value(matches, "user"),
            stdin: matches.get_flag("stdin"),
            delete: matches.get_flag("delete"),
        }
    }
}

/// Defines the subcommand.
pub(super) fn command() -> Command {
    Command::new("passwd")
        .about("Add a user to a password file, change a password, or remove a user")
        .arg(
            Arg::new("file")
                .value_name("FILE")
                .required(true)
                .value_parser(value_parser!(PathBuf))
                .help("The password file; created if it does not exist"),
        )
        .arg(Arg::new("user").value_name("USER").required(true).help("The user's name"))
        .arg(flag("stdin", "Read the password from the first line of standard input"))
        .arg(flag(
            "scram",
            "Also allow login with SCRAM-SHA-256, which authenticates without sending the password",
        ))
        .arg(flag("delete", "Remove the user").conflicts_with_all(["stdin", "scram"]))
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let args = PasswdArgs::from_matches(matches);
    if matches.get_flag("scram") { run_for_scram(&args) } else { run(&args) }
}

/// Sets the user's password, or removes the user if `args.delete` is set.
///
/// # Errors
/// If the password cannot be read, or the file cannot be read or replaced. The file is then
/// unchanged.
pub fn run(args: &PasswdArgs) -> Result<(), Failure> {
    if args.delete {
        return Passwords::delete(&args.file, &args.user).map_err(|error| failure(&error));
    }
    Passwords::set(&args.file, &args.user, &new_password(args)?).map_err(|error| failure(&error))
}

/// Sets a password in a format that also allows SCRAM-SHA-256 authentication.
///
/// # Errors
/// As [`run`].
pub fn run_for_scram(args: &PasswdArgs) -> Result<(), Failure> {
    Passwords::set_for_scram(&args.file, &args.user, &new_password(args)?).map_err(|error| failure(&error))
}

fn new_password(args: &PasswdArgs) -> Result<Vec<u8>, Failure> {
    let stdin = io::stdin();
    let password = if args.stdin {
        read_line(&stdin)?
    } else if stdin.is_terminal() {
        ask_twice(&stdin)?
    } else {
        return Err(Failure::usage(
            "standard input is no terminal; give --stdin to read the password from it",
        ));
    };
    if password.is_empty() {
        return Err(Failure::usage("an empty password protects nothing; nothing was changed"));
    }
    Ok(password)
}

fn failure(error: &PasswordFileError) -> Failure {
    match error {
        PasswordFileError::BadName(_) => Failure::usage(error.to_string()),
        _ => Failure::run(error.to_string()),
    }
}

fn ask_twice(stdin: &Stdin) -> Result<Vec<u8>, Failure> {
    let first = ask(stdin, "Password: ")?;
    let second = ask(stdin, "The same again: ")?;
    if first != second {
        return Err(Failure::usage("the two passwords differ; nothing was changed"));
    }
    Ok(first)
}

fn ask(stdin: &Stdin, prompt: &str) -> Result<Vec<u8>, Failure> {
    let silence = EchoOffGuard::on(stdin)?;
    let mut stderr = io::stderr();
    let asked = stderr.write_all(prompt.as_bytes()).and_then(|()| stderr.flush());
    asked.map_err(|error| Failure::run(format!("cannot write to the terminal: {error}")))?;
    let line = read_line(stdin);
    drop(silence);
    eprintln!();
    line
}

fn read_line(stdin: &Stdin) -> Result<Vec<u8>, Failure> {
    let mut line = Vec::new();
    stdin
        .lock()
        .take(PASSWORD_BYTES_MAX + 2)
        .read_until(b'\n', &mut line)
        .map_err(|error| Failure::run(format!("cannot read the password: {error}")))?;
    if line.last() == Some(&b'\n') {
        line.pop();
    }
    if line.last() == Some(&b'\r') {
        line.pop();
    }
    if line.len() as u64 > PASSWORD_BYTES_MAX {
        return Err(Failure::usage(format!("a password has at most {PASSWORD_BYTES_MAX} bytes")));
    }
    Ok(line)
}

/// Turns off the terminal's echo until this value is dropped.
///
/// Keyboard signals are disabled too, because a signal would kill the process and leave echo turned
/// off. The user can abort by entering an empty password instead.
struct EchoOffGuard<'a> {
    terminal: &'a Stdin,
    before: Termios,
}

impl<'a> EchoOffGuard<'a> {
    fn on(terminal: &'a Stdin) -> Result<Self, Failure> {
        let failed =
            |error| Failure::run(format!("cannot turn off the terminal's echo: {error}; use --stdin"));
        let before = tcgetattr(terminal).map_err(failed)?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        tcsetattr(terminal, OptionalActions::Flush, &silent).map_err(failed)?;
        Ok(EchoOffGuard { terminal, before })
    }
}

impl Drop for EchoOffGuard<'_> {
    fn drop(&mut self) {
        if let Err(error) = tcsetattr(self.terminal, OptionalActions::Flush, &self.before) {
            eprintln!("quorate: cannot turn the terminal's echo on again: {error}; type `stty sane`");
        }
    }
}
