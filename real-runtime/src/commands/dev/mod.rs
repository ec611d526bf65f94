//! `quorate dev`: runs a whole cluster on the local host, with one process per node. It is meant
//! for experiments such as killing nodes and adding nodes.

mod dashboards;
mod join;
mod layout;
mod previous_run;
mod supervise;

use crate::commands::DevArgs;
use crate::error::Failure;
use crate::os::signals::StopSignals;
pub(crate) use dashboards::dashboards;
use layout::Prepared;
use std::io::{self, Write as _};
use std::path::PathBuf;
use supervise::{Supervisor, Task};
use tokio::runtime::Builder;

/// Runs the nodes until SIGINT or SIGTERM, then shuts them down gracefully. If this process is
/// killed, the nodes see EOF on stdin and exit too.
///
/// # Errors
/// Returns a one-sentence message with a remedy, for example if a port is in use, the data belongs
/// to another cluster, or a node fails to start.
pub fn run(args: &DevArgs) -> Result<(), Failure> {
    run_with_replicas(args, None)
}

/// Like [`run`], with the replica count of `--replicas`, if that is given. An existing cluster is
/// changed to that count.
pub(crate) fn run_with_replicas(args: &DevArgs, replicas: Option<u8>) -> Result<(), Failure> {
    let program = program()?;
    let Prepared { nodes, lock: _lock } = layout::prepare(args, replicas)?;
    let cannot = |error| Failure::run(format!("cannot start: {error}; see to the limits of this process"));
    let runtime = Builder::new_current_thread().enable_all().build().map_err(cannot)?;
    runtime.block_on(async {
        let signals = StopSignals::catch().map_err(cannot)?;
        let is_replicated = layout::is_replicated(args);
        let reconcile = is_replicated.then(|| Box::pin(join::reconcile(nodes.clone(), replicas)) as Task);
        Supervisor::start(program, nodes, reconcile, args.restart, signals)?.await
    })
}

/// Prints a line to stdout and flushes it.
fn say(line: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{line}")
        .and_then(|()| stdout.flush())
        .map_err(|error| Failure::run(format!("cannot write to standard output: {error}")))
}

/// The path of the current executable.
fn program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| {
        Failure::run(format!("cannot tell where this program is: {error}; start it by its path"))
    })
}
