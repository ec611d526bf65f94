//! `quorate restore`: loads a backup into a running, empty node or cluster.

use super::connection::BackupConnection;
use super::{archive_copy, archive_import, failure, is_standard_stream, open, report};
use crate::commands::admin::api::AdminOptions;
use crate::commands::output::print_line;
use crate::commands::runtime;
use broker_core::internal::backup::{self, BackupError, RestoreResult};
use clap::Args;
use quorate_common::error::Failure;
use quorate_node::access::archive;
use std::env;
use std::fs::File;
use std::io::{self, BufReader, Seek as _};
use std::path::PathBuf;

/// Load a backup into a running, empty node or cluster
#[derive(Args)]
pub(crate) struct RestoreOptions {
    #[command(flatten)]
    admin: AdminOptions,
    /// The backup file, or - for standard input
    file: PathBuf,
}

/// Runs the subcommand with its parsed arguments.
pub(crate) fn execute(RestoreOptions { admin, file: path }: &RestoreOptions) -> Result<(), Failure> {
    let input = make_seekable(open(path)?)?;
    let mut connection = BackupConnection::new(admin.connect()?);
    let result = runtime::complete(backup::restore(&mut connection, input));
    let RestoreResult { summary, shards, is_resumed } = result.map_err(|error| match error {
        BackupError::Cluster(error) => Failure::run(format!(
            "the restore did not finish: {error}. If it has begun, the target refuses clients until you repeat it"
        )),
        error => failure(path, &error),
    })?;
    let mut notes = std::mem::take(&mut connection.notes);
    if shards != summary.header.shards && summary.counts.in_flight > 0 {
        notes.push("The number of shards has changed, so messages in flight can be delivered twice, even with QoS 2.".to_owned());
    }
    if let Some(policy) = archive::policy_in(&summary.settings) {
        let copy = archive_copy::path_beside(path, &policy);
        let import = format!("quorate archive import {}", copy.display());
        if !is_standard_stream(path) && copy.exists() {
            let report = archive_import::run(connection.api, &copy).map_err(|error| {
                Failure::run(format!(
                    "restored {}, but not the archive: {error}. Run `{import}`",
                    path.display()
                ))
            })?;
            notes.push(format!("From {}: {}.", copy.display(), report.describe()));
            notes.extend(report.warnings);
        } else {
            notes.push(format!(
                "The archive's readings were not restored. If you have its file, run `{import}`."
            ));
        }
    }
    let verb = if is_resumed { "finished restoring" } else { "restored" };
    print_line(&report::render(admin.format, &format!("{verb} {}", path.display()), &summary, notes))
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
