//! The password for `sudo`, from a file or from the terminal.

use crate::commands::bench::read_password;
use crate::commands::passwd::prompt_once;
use quorate_common::error::Failure;
use std::io::{self, IsTerminal as _};
use std::path::Path;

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

    pub(super) fn get(&mut self, destination: &str, was_refused: bool) -> Result<&[u8], Failure> {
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
