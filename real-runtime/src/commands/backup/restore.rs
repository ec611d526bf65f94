//! `quorate restore`: loads a backup into a running, empty node or cluster.

use super::connection::Connection;
use super::{failure, open, report};
use crate::commands::admin::api::{Api, connection_args};
use crate::commands::admin::render::json_arg;
use crate::commands::args::value;
use crate::commands::runtime;
use broker_core::internal::backup::{self, BackupError, Restored};
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_common::error::Failure;
use std::path::PathBuf;

/// Defines the subcommand.
pub(crate) fn command() -> Command {
    let file = Arg::new("file").value_name("FILE").required(true).value_parser(value_parser!(PathBuf));
    Command::new("restore")
        .about("Load a backup into a running, empty node or cluster")
        .args(connection_args())
        .args([file.help("The backup file"), json_arg()])
}

/// Runs the subcommand with its parsed arguments.
pub(crate) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let path: PathBuf = value(matches, "file");
    let input = open(&path)?;
    let mut connection = Connection::new(Api::connect(matches)?);
    let result = runtime::complete(backup::restore(&mut connection, input));
    let Restored { summary, shards, is_resumed } = result.map_err(|error| match error {
        BackupError::Cluster(error) => Failure::run(format!(
            "the restore did not finish: {error}. If it has begun, the target refuses clients until you repeat it"
        )),
        error => failure(&path, &error),
    })?;
    let mut notes = std::mem::take(&mut connection.notes);
    if shards != summary.header.shards && summary.counts.in_flight > 0 {
        notes.push("The number of shards has changed, so messages in flight can be delivered twice, even with QoS 2.".to_owned());
    }
    let verb = if is_resumed { "finished restoring" } else { "restored" };
    report::print(matches, &format!("{verb} {}", path.display()), &summary, notes)
}
