//! `quorate restore`: loads a backup into a running, empty node or cluster.

use super::connection::Connection;
use super::{failure, open, report};
use crate::commands::admin::api::{Api, connection_args};
use crate::commands::admin::render::json_arg;
use crate::commands::args::value;
use crate::commands::output::print_line;
use crate::commands::runtime;
use broker_core::internal::backup::{self, BackupError, Restored};
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_common::error::Failure;
use std::env;
use std::fs::File;
use std::io::{self, BufReader, Seek as _};
use std::path::PathBuf;

/// Defines the subcommand.
pub(crate) fn command() -> Command {
    let file = Arg::new("file").value_name("FILE").required(true).value_parser(value_parser!(PathBuf));
    Command::new("restore")
        .about("Load a backup into a running, empty node or cluster")
        .args(connection_args())
        .args([file.help("The backup file, or - for standard input"), json_arg()])
}

/// Runs the subcommand with its parsed arguments.
pub(crate) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let path: PathBuf = value(matches, "file");
    let input = make_seekable(open(&path)?)?;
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
    print_line(&report::render(matches, &format!("{verb} {}", path.display()), &summary, notes))
}

/// Copies a pipe to a temporary file, because a restore verifies the whole backup before it loads any of it.
fn make_seekable(mut input: BufReader<File>) -> Result<BufReader<File>, Failure> {
    if input.stream_position().is_ok() {
        return Ok(input);
    }
    let mut spool = || -> io::Result<_> {
        let mut file = tempfile::tempfile()?;
        io::copy(&mut input, &mut file)?;
        Ok(BufReader::new(file))
    };
    spool().map_err(|error| {
        Failure::run(format!(
            "cannot copy the backup from its pipe to {}: {error}; set TMPDIR to a writable directory with enough space",
            env::temp_dir().display()
        ))
    })
}
