//! Asks before a destructive command runs.
//!
//! A command that deletes data counts its selection, and fails with [`nothing_matches`] if that is empty. It then
//! passes the count to [`ConfirmFlag::ask_to_delete`], and finally prints how much it has deleted.

use clap::Args;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::output::write_stderr;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

const ANSWER_BYTES_MAX: u64 = 4 << 10;

/// The `--yes` switch.
#[derive(Args, Clone, Copy)]
pub(crate) struct ConfirmFlag {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// The failure of a deletion whose selection is empty. `selection` is a phrase such as `retained message matches "a"`.
pub(crate) fn nothing_matches(selection: &str) -> Failure {
    Failure::run(format!("no {}; nothing was deleted", plain(selection)))
}

/// Says on standard error that the deletion of `losses` begins.
pub(crate) fn announce_deletion(losses: &str) {
    write_stderr(&format!("deleting {}\n", plain(losses)));
}

impl ConfirmFlag {
    /// Asks whether to delete `losses`, a phrase such as `3 retained messages`. With `--yes`, announces them instead.
    ///
    /// # Errors
    /// As for [`Self::ask`].
    pub(crate) fn ask_to_delete(self, losses: &str) -> Result<(), Failure> {
        if self.yes {
            announce_deletion(losses);
        }
        self.ask(&format!("delete {losses}"))
    }

    /// Like [`Self::ask`], for a command that scripts have always run without `--yes`. Asks only if both
    /// standard input and standard output are a terminal.
    ///
    /// # Errors
    /// If the answer is not yes.
    pub(crate) fn ask_in_terminal(self, action: &str) -> Result<(), Failure> {
        if io::stdin().is_terminal() && io::stdout().is_terminal() { self.ask(action) } else { Ok(()) }
    }

    /// Asks whether to carry out `action`, a phrase such as `disconnect 3 clients`, unless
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
