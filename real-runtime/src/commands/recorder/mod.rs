//! The `recorder` subcommand, which stores messages in an SQLite database.

mod advice;
pub(super) mod args;
mod listeners;
mod login;
mod report;
mod rules;
pub(super) mod setup;

pub(super) use args::RecorderArgs;

use crate::commands::admin::api::ApiClient;
use crate::commands::blocking::with_runtime;
use crate::commands::output;
use login::LoginFile;
use quorate_common::error::Failure;
use quorate_common::filter_sets::covers;
use quorate_common::noun::counted;
use quorate_common::output::write_stderr;
use quorate_node::storage::file_disk::sync_ancestors;
use quorate_recorder::{
    Database, DatabaseError, Login, RecorderOptions, copy_database, rotate_database, run_recorder,
};
use report::warn;
use setup::{LoginSources, RecorderSetup};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &RecorderArgs) -> Result<(), Failure> {
    let (path, filters) = options.operands()?;
    if let Some(target) = options.copy_to.as_ref().or(options.rotate_to.as_ref()) {
        return archive(path, &filters, target, options.rotate_to.is_some());
    }
    let (file, given) = (LoginFile::beside(path), login::from_options(options)?);
    for filter in filters.iter().filter(|filter| filter.contains('*')) {
        warn(&format!("`*` in {filter:?} is not a wildcard; use `+` for one level, or `#` for all below"));
    }
    // `Database::open` explains a remaining log, which matters more.
    let has_log = fs::metadata(format!("{}-wal", path.display())).is_ok_and(|log| log.len() > 0);
    if !path.exists() && !has_log && options.client_id.is_none() {
        file.check_unused(path)?;
    }
    let connection = &options.connection;
    // QUORATE_CONNECTION applies only to the first run, because it may name another cluster later.
    let names_cluster =
        connection.connection.is_some() || connection.config.is_some() || connection.url.is_some();
    if let Some(directory) = path.parent().filter(|_| options.setup_only) {
        fs::create_dir_all(directory).map_err(|error| DatabaseError::from(error).at(path))?;
    }
    let database = match Database::open(path) {
        Err(DatabaseError::InUse) if options.setup_only && filters.is_empty() && names_cluster => {
            return update_addresses(options, &file, &given);
        }
        result => result.map_err(|error| error.at(path))?,
    };
    sync_ancestors(path).map_err(|error| DatabaseError::from(error).at(path))?;
    let (last_filters, last_client_id) = database.last_run().map_err(|error| error.at(path))?;
    let filters = if filters.is_empty() { last_filters.clone() } else { filters };
    if filters.is_empty() {
        return Err(Failure::usage(
            "this database has not subscribed to a filter yet; pass one before it, such as 'lab/#'",
        ));
    }

    for old in last_filters.iter().filter(|old| !filters.iter().any(|new| covers(new, old))) {
        warn(&format!(
            "the new filters replace {old}, so its other topics are no longer recorded; to keep them, pass \
             all the filters that you want"
        ));
    }

    // The saved password is not sent to a broker that only the command line names.
    let is_direct = !names_cluster && !given.brokers.is_empty();
    let saved = if is_direct { None } else { file.read()? };
    if names_cluster || !is_direct && saved.is_none() {
        let is_new = !database.has_subscribed().map_err(|error| error.at(path))?;
        if !names_cluster && !is_new {
            return Err(Failure::usage(format!(
                "{} has subscribed before, but has no saved login; pass --broker URL as before, or \
                 --connection FILE to repeat the setup. If it is a copy, record into a new file instead: a \
                 copy takes the original's queue, and its setup replaces the original's password",
                path.display()
            )));
        }
        let client_id = options.client_id.as_ref().unwrap_or(&last_client_id);
        // An adopted session keeps the user of its first database.
        let name = saved.as_ref().and_then(login::generated_user).unwrap_or_else(|| database.name());
        let setup = RecorderSetup { connection, file: &file, name, client_id, filters: &filters, is_new };
        match setup.run(&given, &saved.clone().unwrap_or_default()) {
            Err(failure) if saved.is_some() && !options.setup_only => {
                warn(&format!("{failure}; using the saved login"));
            }
            result => result?,
        }
    } else if options.setup_only {
        file.write(&login::merge(given.clone(), saved.unwrap_or_default()))?;
    }
    if !is_direct {
        file.warn_of_risks()?;
    }
    let login = || {
        let saved = if is_direct { None } else { file.read()? };
        let login = login::merge(given.clone(), saved.unwrap_or_default());
        login.check().map(|()| login)
    };
    let recorder = RecorderOptions {
        filters,
        client_id: options.client_id.as_deref(),
        keep: options.keep.map(|seconds| Duration::from_secs(seconds.into())),
        setup_only: options.setup_only,
        login: &login,
    };
    // A blocked terminal or journal must not block the recording.
    let _queues =
        output::start_queues(|count| write_stderr(&format!("warning: dropped {count} lines of output\n")))?;
    with_runtime(|runtime| runtime.block_on(run_recorder(database, &recorder)))
}

/// Saves the cluster's current addresses for a running recorder, which reads them before its next connection.
fn update_addresses(options: &RecorderArgs, file: &LoginFile, given: &Login) -> Result<(), Failure> {
    let saved =
        file.read()?.ok_or_else(|| Failure::run("the running recorder has no saved login; stop it first"))?;
    let connection = &options.connection;
    let discovery = LoginSources::new(&mut ApiClient::connect(connection)?, connection, given, &saved)?;
    file.write(&discovery.probed(&discovery.login(|_| 0), &BTreeSet::new())?)
}

/// Copies the readings at `path` to `target`, or moves them if this is a rotation.
fn archive(path: &Path, filters: &BTreeSet<String>, target: &Path, is_rotation: bool) -> Result<(), Failure> {
    if !filters.is_empty() {
        return Err(Failure::usage("--copy-to and --rotate-to take all readings; pass only the database"));
    }
    let (verb, readings) = match is_rotation {
        true => ("moved", rotate_database(path, target)?),
        false => ("copied", copy_database(path, target)?),
    };
    output::print_line(&format!("{verb} {} to {}", counted(readings, "reading"), target.display()))
}
