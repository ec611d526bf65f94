//! Measures acknowledgement times on modelled SD cards, and records the background work that competes
//! with them.
//!
//! Each node, also of the peers, keeps its data on its own card: ext4 on a loop device, which this process
//! serves through FUSE. The card has one queue. It reads and writes 10 MB/s, and flushes its cache in 3 ms. A
//! sync needs one flush, or two if it commits ext4's journal. The model has no pauses for garbage collection,
//! which real cards have. Use an idle host, because each request to a card also waits for a core.
//!
//! Each Quorate node takes one backup onto its own card, and the peers take none. Snapshots and scrubs keep
//! their default schedule. The table has a row for each run, and these columns:
//!
//! | column | content |
//! |---|---|
//! | PUBACK (p99, max) | the time from a reading's scheduled time to its acknowledgement |
//! | snapshots, backups | the number that each Quorate node completed during the run |
//! | read | each node's reads past the page cache. In Quorate, these are the scrub's |
//! | written, flushes | each card's other requests, including those for ext4's metadata |

use super::Testbed;
use crate::experiments::brokers::{Brokers, commands};
use crate::experiments::large_state::nodes::{SnapshotProgress, snapshots};
use crate::experiments::{failed, progress};
use futures_util::future::{Either, select};
use quorate_common::error::Failure;
use quorate_loadgen::LoadPlan;
use quorate_loadgen::report::markdown::{header, row};
use quorate_loadgen::results::RunResults;
use quorate_loadgen::round::SessionCleanup;
use quorate_process::Node;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;
use std::{future, mem};
use tokio::time::{Instant, sleep_until};

const COLUMNS: [&str; 6] =
    ["PUBACK (p99, max), ms", "snapshots", "read, MB", "backups", "written, MB", "flushes"];
/// The backup is written to the node's own card.
const BACKUP: &str = "backup --config quorate.toml data/backups/";

/// Like [`Testbed::measure`], and also returns a Markdown table with a row for each run.
pub(super) async fn measure(
    testbed: &mut Testbed,
    plan: &LoadPlan,
    rounds: usize,
) -> Result<(Vec<Vec<RunResults>>, String), Failure> {
    let clusters = mem::take(&mut testbed.processes);
    let mut results = vec![Vec::new(); clusters.len()];
    let mut table = header("on SD cards", COLUMNS);
    for round in 1..=rounds {
        for (target, nodes) in clusters.iter().enumerate() {
            let title = format!("sensors, round {round} of {rounds}");
            let (run, cells) = measure_once(testbed, target, nodes, &title, plan).await?;
            table += &progress(row(&testbed.targets[target].name, cells));
            results[target].push(run);
        }
    }
    testbed.processes = clusters;
    Ok((results, table))
}

async fn measure_once(
    testbed: &mut Testbed,
    target: usize,
    nodes: &Brokers,
    title: &str,
    plan: &LoadPlan,
) -> Result<(RunResults, [String; 6]), Failure> {
    let name = testbed.targets[target].name.clone();
    let is_peer = testbed.peers.contains(&name);
    let stored = || -> Result<Vec<usize>, Failure> {
        let progress = if is_peer { Ok(Vec::new()) } else { snapshots(nodes) };
        let progress = progress.map_err(|error| failed("count the snapshots", error))?;
        Ok(progress.iter().map(SnapshotProgress::stored).collect())
    };
    let take_usage = || Vec::from_iter(nodes.iter().map(Node::take_disk_usage));
    let stored_before = stored()?;
    take_usage();

    let mut backups = vec![0; stored_before.len()];
    let run = {
        let run = pin!(testbed.measure_once(target, title, plan, SessionCleanup::Delete));
        match select(run, pin!(back_up(nodes, plan.time, &mut backups))).await {
            Either::Left((run, _)) => run?,
            Either::Right((Err(failure), _)) => return Err(failure),
        }
    };

    let usage = take_usage();
    let snapshots = Vec::from_iter(stored()?.iter().zip(stored_before).map(|(now, before)| now - before));
    if !is_peer && (snapshots.contains(&0) || backups.contains(&0)) {
        eprintln!("{name}: not every node has completed a snapshot and a backup; raise --seconds");
    }
    let times = run.acknowledged.expect("the workload has QoS 1");
    let megabytes = |bytes: u64| format!("{:.1}", bytes as f64 / 1e6);
    let cells = [
        format!("{:.1}, {:.1}", times.p99_us as f64 / 1e3, times.max_us as f64 / 1e3),
        list(snapshots.iter().map(usize::to_string)),
        list(usage.iter().map(|disk| megabytes(disk.read_bytes))),
        list(backups.iter().map(usize::to_string)),
        list(usage.iter().map(|disk| megabytes(disk.written_bytes))),
        list(usage.iter().map(|disk| disk.flushes.to_string())),
    ];
    Ok((run, cells))
}

/// Takes a backup at each node that has a counter in `completed`, at even intervals of `time`. Returns only
/// if a backup fails.
async fn back_up(nodes: &Brokers, time: Duration, completed: &mut [usize]) -> Result<Infallible, Failure> {
    let interval = time / (completed.len() as u32 + 1);
    let mut due = Instant::now();
    for (node, completed) in nodes.iter().zip(completed) {
        due += interval;
        sleep_until(due).await;
        commands::run(node, BACKUP).await?;
        *completed += 1;
    }
    future::pending().await
}

/// Formats a value for each node.
fn list(values: impl Iterator<Item = String>) -> String {
    let values = Vec::from_iter(values);
    if values.is_empty() { "–".to_owned() } else { values.join(", ") }
}
