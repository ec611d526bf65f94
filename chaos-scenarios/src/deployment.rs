//! `chaos compare --deployment`: simulates a user's deployment, described in a file, on each architecture.

mod charts;
mod file;
mod plot;
mod scenario;
mod tally;
mod topics;

pub use charts::charts;
pub use file::{Clients, Deployment, Session};
pub use plot::plot;

use crate::architectures::{self, Architecture};
use crate::compare::Percentiles;
use sans_io_sim::search::in_order;
use serde::{Deserialize, Serialize};
use sim::{Production, RunOptions};
use tally::Tally;

/// The event limit per client and second. A run that exceeds it is livelocked.
const EVENTS_MAX: u64 = 100_000;

/// The results of a deployment on one architecture.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The name of the deployment.
    pub deployment: String,
    /// How many clients it has.
    pub clients: u64,
    /// The name of the architecture.
    pub architecture: String,
    /// The seed that reproduces this row.
    pub seed: u64,
    /// The figures.
    pub figures: Figures,
}

/// The figures of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// Messages that were acknowledged. With QoS 0, messages that were sent.
    pub published: u64,
    /// Deliveries to subscribers, without duplicates.
    pub delivered: u64,
    /// Deliveries that were owed and never happened.
    pub lost: u64,
    /// Duplicate deliveries.
    pub doubled: u64,
    /// Messages that arrived after a later message of the same publisher.
    pub late: u64,
    /// The time from sending to arrival, in milliseconds.
    pub latency_ms: Percentiles,
    /// The time that disconnected clients took to reconnect, in milliseconds.
    pub away_ms: Percentiles,
    /// The peak rate of client packets at one node, per second.
    pub packets_per_s: u64,
    /// Peer frames per message, including idle traffic.
    pub frames_each: f64,
    /// Peer traffic, in bytes per second.
    pub frame_bytes_per_s: u64,
}

/// Simulates each deployment on each architecture, on `jobs` threads. Calls `done` after each run.
///
/// # Errors
/// If a run does not terminate.
pub fn compare(
    deployments: &[Deployment],
    architectures: &[&'static Architecture],
    seed: u64,
    jobs: usize,
    mut done: impl FnMut(),
) -> Result<Vec<Row>, String> {
    let runs: Vec<(&Deployment, &'static Architecture)> =
        deployments.iter().flat_map(|one| architectures.iter().map(move |other| (one, *other))).collect();
    let simulate = |(deployment, architecture): &(&Deployment, &'static Architecture)| {
        run(deployment, architecture, seed)
    };
    let rows = in_order(&runs, jobs, simulate, || true, Result::is_err, |_| done());
    rows.into_values().collect()
}

fn run(deployment: &Deployment, architecture: &'static Architecture, seed: u64) -> Result<Row, String> {
    let scenario = scenario::build(deployment, architecture.kind, seed);
    let clients = scenario.clients.len() as u64;
    let events_max = EVENTS_MAX.saturating_mul(clients.saturating_add(1)).saturating_mul(deployment.seconds);
    let outcome = sim::run(&scenario, &Production, RunOptions { events_max, ..RunOptions::default() });
    if let Some(message) = &outcome.crash {
        return Err(format!("{} on {}, seed {seed}: {message}", deployment.name, architecture.name));
    }
    let figures = Tally::of(deployment, &scenario, &outcome).figures();
    let (deployment, architecture) = (deployment.name.clone(), architecture.name.to_owned());
    Ok(Row { deployment, clients, architecture, seed, figures })
}

/// The architectures with these names, or all if there are no names.
///
/// # Errors
/// If a name is unknown.
pub fn architectures<'n>(
    names: impl ExactSizeIterator<Item = &'n str>,
) -> Result<Vec<&'static Architecture>, String> {
    if names.len() == 0 {
        return Ok(architectures::ALL.iter().collect());
    }
    let find = |name| architectures::find(name).ok_or_else(|| format!("there is no architecture '{name}'"));
    names.map(find).collect()
}

#[cfg(test)]
mod tests;
