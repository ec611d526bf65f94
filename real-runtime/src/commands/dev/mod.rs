//! `quorate dev`: runs a whole cluster on the local host, with one process per node. It is meant
//! for experiments such as killing nodes and adding nodes.

mod args;
mod dashboards;
mod join;
mod layout;
mod log_filter;
mod previous_run;
mod supervise;

pub(super) use args::{DevClusterSettings, DevOptions};
pub(super) use dashboards::{dashboards, data_dirs};

use crate::commands::output::start_queues;
use crate::commands::prepare::ADMIN_TOKEN_FILE;
use crate::commands::runtime;
use layout::DevClusterDir;
use log_filter::LogFilter;
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_node::os::signals::StopSignals;
use std::io::{IsTerminal as _, stderr};
use std::path::PathBuf;
use supervise::{BackgroundTask, NodeSupervisor};
use tokio::sync::oneshot;

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &DevOptions) -> Result<(), Failure> {
    let log_filter = (stderr().is_terminal() && !options.verbose).then(LogFilter::default);
    run(&DevClusterSettings::from_options(options), options.replicas.count, log_filter)
}

/// Runs the subcommand with its defaults.
pub(super) fn execute_default() -> Result<(), Failure> {
    run(&DevClusterSettings::default(), None, None)
}

/// Runs the nodes until SIGINT or SIGTERM, then shuts them down gracefully. If this process is
/// killed, the nodes see EOF on stdin and exit too.
///
/// An existing cluster is changed to the count `replicas`, if that is given. Without `log_filter`, all log
/// lines are shown.
///
/// # Errors
/// If a port is in use, the data belongs to another cluster, or a node fails to start.
fn run(
    args: &DevClusterSettings,
    replicas: Option<u8>,
    log_filter: Option<LogFilter>,
) -> Result<(), Failure> {
    let program = program()?;
    let DevClusterDir { nodes, lock: _lock } = layout::prepare(args, replicas)?;
    let _flush_at_exit = start_queues(|count| {
        write_stderr(&format!(
            "dropped {count} log lines, because standard error was not read fast enough\n"
        ));
    })?;
    runtime::current_thread()?.block_on(async {
        let signals = StopSignals::install().map_err(|error| runtime::signals_failure(&error))?;
        let reconcile = args.architecture.is_replicated().then(|| {
            let (sender, joins_printed) = oneshot::channel();
            (Box::pin(join::reconcile(nodes.clone(), replicas, sender)) as BackgroundTask, joins_printed)
        });
        let token_file = args.data.join(ADMIN_TOKEN_FILE);
        let login = format!("to make changes there, log in with the token in {}", token_file.display());
        NodeSupervisor::start(program, nodes, reconcile, args.restart, signals, login, log_filter)?.await
    })
}

/// The path of the current executable.
fn program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| {
        Failure::run(format!(
            "cannot determine the path of this executable: {error}; start it by its full path"
        ))
    })
}
