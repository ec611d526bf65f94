//! Replaces the usage errors for the commands that newcomers guess.

use super::import_mosquitto;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use quorate_common::error::Failure;
use quorate_common::escape::plain;

/// The words that are no commands, each with its advice.
const GUESSES: [(&[&str], &str); 4] = [
    (
        &["status", "info", "ps"],
        "`quorate members --wide` lists the nodes, `quorate top` watches them, and `quorate health` checks one",
    ),
    (
        &["start", "run", "up"],
        "`quorate serve --config FILE` runs a node, `quorate dev` a trial cluster, and `sudo systemctl start quorate` \
         an installed node",
    ),
    (
        &["stop", "restart", "down"],
        "use Ctrl-C, or `sudo systemctl stop quorate` or `restart` for an installed node",
    ),
    (&["log", "logs"], "`journalctl --unit quorate` shows the log of an installed node"),
];

/// A better message than `error` for the process arguments, if there is one.
pub(super) fn for_usage_error(error: &clap::Error) -> Option<Failure> {
    let command = std::env::args_os().nth(1)?;
    let guess = || match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::InvalidSubcommand, _) => {
            let (_, advice) = GUESSES.iter().find(|(words, _)| words.iter().any(|word| command == *word))?;
            Some(format!("there is no command `{}`; {advice}", command.display()))
        }
        (ErrorKind::UnknownArgument, Some(ContextValue::String(file)))
            if command == "serve" && !file.starts_with('-') =>
        {
            Some(format!("the configuration file needs a flag: `quorate serve --config {}`", plain(file)))
        }
        _ => None,
    };
    import_mosquitto::advice_for(error).or_else(|| guess().map(Failure::usage))
}
