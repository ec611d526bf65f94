//! The scenario `operations`: runs `quorate serve` on simulated hosts, with logins, administration and
//! alerts.
//!
//! Each workload is a task that uses only MQTT, HTTP and the nodes' files, and judges its own observations.
//! `cases.rs` lists the statements of invariants 210 to 216. Files are real, so a crash is like `kill -9`.
//!
//! No simulation runs the following code. Tests with real nodes cover it.
//!
//! - Signals, systemd, the admin socket, the disk thread, the I/O threads and the memory monitor.
//! - The command-line clients, including the half of `quorate join` that writes files.
//! - SCRAM, WebSocket, the PROXY protocol, CRLs, renewed certificates, discovery and the audit file.
//! - The salvage of the archive's SQLite file.
//! - The sockets of bridges, the HTTP routes of backups, e-mail, and the formats of chat services.
//! - Alerts other than `node_down`, `no_quorum`, `settings_differ`, `clock_differs`, `topic_silent`,
//!   `session_stuck`, `failed_logins` and `disk_nearly_full`. A run checks only that they do not fire.
//! - Administration of a standalone or federated node, and of members with different versions.

mod access;
mod alert_causes;
mod alerts;
mod archive;
mod balancing;
mod cases;
mod client;
mod devices;
mod files;
mod host;
mod model;
mod nemesis;
mod operator;
#[cfg_attr(madsim, path = "madsim.rs")]
#[cfg_attr(not(madsim), path = "turmoil.rs")]
mod simulator;
mod topology;
mod webhook;
mod world;

pub use cases::InvariantCase;

use super::subprocess::RunReport;
use super::{Engine, panics};
use crate::check::trial::TrialResult;
use crate::generate::families::ScenarioFamily;
use sim::TraceHash;
use sim::scenario::Scenario;
use std::rc::Rc;
use tokio::task::spawn_local;
use world::{OperationsRun, pause};

/// Names the runs for `chaos run` and `chaos replay`. Its [`Scenario`] only describes the founding cluster,
/// because the workloads draw their operations as they go.
pub const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "operations",
    "a removed user gets in, or an alert is lost or repeated; needs --engine turmoil or madsim",
    |seed| Scenario::cluster("operations", seed, 3, files::SHARDS, 3),
)
.of_one_version();

/// The time after which no fault or change begins.
const FAULTS_END_MS: u64 = 240_000;
/// The time that everything has to converge after the last fault.
const QUIET_MS: u64 = 85_000;

/// Checks that `engine` can run `scenario`, if that names this one.
///
/// # Errors
/// If it cannot.
pub(crate) fn check_engine(scenario: &str, engine: Engine) -> Result<(), String> {
    match engine {
        Engine::Turmoil | Engine::Madsim => Ok(()),
        _ if scenario != FAMILY.name => Ok(()),
        _ => Err(format!(
            "the scenario {} works only with `run` and `replay`, and needs --engine turmoil or madsim",
            FAMILY.name
        )),
    }
}

/// Runs `seed` until its end or its first violation. The coverage points of the trial count the judged
/// [`InvariantCase`]s.
///
/// # Panics
/// If the temporary directory is not writable.
pub fn run(seed: u64) -> RunReport {
    panics::install_hook();
    let world = Rc::new(OperationsRun::new(seed));
    let crash = simulator::run(&world, drive);
    // Abandoned tasks can still hold the world.
    std::fs::remove_dir_all(world.folder.path()).expect("the temporary directory is writable");
    let log = world.log.take();
    let trial = TrialResult {
        trace: TraceHash(xxhash_rust::xxh64::xxh64(log.lines.join("\n").as_bytes(), 0)),
        simulated_ms: world.now(),
        messages: log.published + log.delivered,
        published: log.published,
        connections: log.connections,
        faults: log.faults,
        broken: log.violation.into_iter().collect(),
        coverage_points: log.cases,
        crash,
        ..TrialResult::broken_off(&FAMILY, seed, String::new())
    };
    RunReport { trial, promised: Vec::new(), lines: Some(log.lines) }
}

/// The main task on the host of the clients.
async fn drive(world: Rc<OperationsRun>) {
    files::issue_certificates(&world);
    topology::FOUNDERS.for_each(|node| nemesis::start(&world, node));
    operator::set_up(&world).await;
    spawn_local(operator::run(world.clone()));
    spawn_local(alerts::run(world.clone()));
    access::start(&world);
    alert_causes::start(&world);
    devices::start(&world);
    let archive = archive::ArchiveWorkload::start(&world);
    let fleet = balancing::ClientFleet::start(&world);
    nemesis::run(&world, FAULTS_END_MS).await;
    world.note("the faults and changes end");
    world.is_ending.set(true);
    nemesis::restart_some(&world).await;
    let end = world.now() + QUIET_MS;
    fleet.check_convergence().await;
    pause(end.saturating_sub(world.now())).await;
    alerts::check_history(&world).await;
    if let Some(archive) = archive {
        archive.check_copies().await;
    }
    world.is_over.set(true);
}
