//! The `recorder` subcommand, which stores messages in an SQLite database.

mod args;
mod listeners;
mod login;
mod setup;

pub(super) use args::Options;

use crate::commands::admin::api::Api;
use crate::commands::{output, runtime};
use login::LoginFile;
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_recorder::{Database, DatabaseError, Login, RecorderOptions, run_recorder};
use setup::{Setup, warn};
use std::fs;
use std::time::Duration;

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &Options) -> Result<(), Failure> {
    let (path, filters) = options.operands()?;
    let (file, given) = (LoginFile::beside(path), login::from_options(options)?);
    for filter in filters.iter().filter(|filter| filter.contains('*')) {
        warn(&format!("`*` in {filter:?} is not a wildcard; use `+` for one level, or `#` for all below"));
    }
    if !path.exists() && options.client_id.is_none() {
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
            return update_addresses(options, &file, given);
        }
        result => result.map_err(|error| error.at(path))?,
    };
    let (last_filters, last_client_id) = database.last_run().map_err(|error| error.at(path))?;
    let filters = if filters.is_empty() { last_filters } else { filters };
    if filters.is_empty() {
        return Err(Failure::usage(
            "this database has not subscribed to a filter yet; pass one before it, such as 'lab/#'",
        ));
    }

    // The saved password is not sent to a broker that only the command line names.
    let is_direct = !names_cluster && !given.brokers.is_empty();
    let saved = if is_direct { None } else { file.read()? };
    if names_cluster || !is_direct && saved.is_none() {
        if !names_cluster && database.has_subscribed().map_err(|error| error.at(path))? {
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
        let setup = Setup { connection, file: &file, name, client_id, filters: &filters };
        match setup.run(given.clone(), saved.clone().unwrap_or_default()) {
            Err(failure) if saved.is_some() && !options.setup_only => {
                warn(&format!("{failure}; using the saved login"));
            }
            result => result?,
        }
    } else if options.setup_only {
        file.write(&login::merge(given.clone(), saved.unwrap_or_default()))?;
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
    let runtime = runtime::current_thread()?;
    let result = runtime.block_on(run_recorder(database, &recorder));
    // Do not wait for a DNS lookup.
    runtime.shutdown_background();
    result
}

/// Saves the cluster's current addresses for a running recorder, which reads them before its next connection.
fn update_addresses(options: &Options, file: &LoginFile, given: Login) -> Result<(), Failure> {
    let saved =
        file.read()?.ok_or_else(|| Failure::run("the running recorder has no saved login; stop it first"))?;
    let connection = &options.connection;
    file.write(&setup::discover(&mut Api::connect(connection)?, connection, given, saved)?)
}
