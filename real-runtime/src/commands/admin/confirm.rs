//! Asks before a destructive command runs.

use clap::Args;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

const ANSWER_BYTES_MAX: u64 = 4 << 10;

/// The `--yes` switch.
#[derive(Args, Clone, Copy)]
pub(crate) struct Confirmation {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

impl Confirmation {
    /// Like [`Self::ask`], for a command that scripts have always run without `--yes`. Asks only if both
    /// standard input and standard output are a terminal.
    ///
    /// # Errors
    /// If the answer is not yes.
    pub(crate) fn ask_in_terminal(self, action: &str) -> Result<(), Failure> {
        if io::stdin().is_terminal() && io::stdout().is_terminal() { self.ask(action) } else { Ok(()) }
    }

    /// Asks whether to carry out `action`, a phrase such as `delete 3 retained messages`, unless
    /// `--yes` is given.
    ///
    /// # Errors
    /// If the answer is not yes, or standard input is not a terminal.
    pub(crate) fn ask(self, action: &str) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        let action = plain(action);
        if !io::stdin().is_terminal() {
            return Err(Failure::usage(format!(
                "this would {action}; pass --yes to confirm without a terminal"
            )));
        }
        let mut answer = String::new();
        write!(io::stderr(), "This will {action}. Continue? [y/N] ")
            .and_then(|()| io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer))
            .map_err(|error| Failure::run(format!("cannot ask for confirmation: {error}; pass --yes")))?;
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::run("cancelled; nothing was changed")),
        }
    }
}
