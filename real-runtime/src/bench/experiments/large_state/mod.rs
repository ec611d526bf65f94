//! Measures a broker with a large state: retained messages, queues of offline clients, and wildcard
//! subscriptions. Reports the CPU time per publish, memory and disk usage, client latency during a
//! snapshot, and restart time.
//!
//! `--held N` stores N retained messages, as many queued ones (1,000 for each offline client), and one wildcard
//! subscription for every 20. The measuring client's publishes are durable. A restart ends at the first PUBACK.

pub(super) mod archive;
pub(super) mod backlog;
pub(super) mod backup;
mod fill;
mod latency_probe;
pub(super) mod nodes;
mod snapshot_steps;
pub(super) mod storm;

use super::brokers::Brokers;
use super::{MIB, Options, context, failure, generated_by, progress};
use broker_core::codec::QoS;
use fill::{Publisher, fill};
use latency_probe::LatencyProbe;
use nodes::{snapshots, wait_until_serving};
use quorate_common::error::Failure;
use quorate_loadgen::meter::ResourceMeter;
use quorate_loadgen::proc_stats;
use quorate_loadgen::report::markdown::{header, row};
use quorate_loadgen::results::Percentiles;
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The number of messages published to measure the CPU time per publish.
const MATCHED_PUBLISHES: usize = 50_000;
/// The size of the filler messages that grow the log until a snapshot is due.
const FILLER_BYTES: usize = 60_000;
const FILLER_BATCH: usize = 8;
/// The interval at which the nodes' logs and data directories are checked for snapshots.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Upper bound on the delay in detecting that a snapshot has started.
const DETECTION_DELAY_MAX: Duration = Duration::from_millis(20);
/// How long the baseline acknowledgement latency is measured, without snapshots or other load.
const BASELINE_DURATION: Duration = Duration::from_secs(3);
const COLUMNS: [&str; 7] = [
    "CPU per publish",
    "resident memory",
    "disk",
    "snapshot duration",
    "bystander latency during it (p99, max)",
    "before it",
    "restart time",
];

/// Measures one node and three nodes for each message count of `--held`, and returns a Markdown
/// table.
pub(super) async fn run(options: &Options, message_counts: &[u32]) -> Result<String, Failure> {
    let mut out = generated_by(&format!("bench --held {}", comma_list(message_counts)));
    out += &header("messages, nodes", COLUMNS);
    for (count, name, messages) in selected_sizes(options, message_counts) {
        eprintln!("{messages} messages, {name}");
        out += &progress(row(&format!("{messages}, {name}"), measure(count, messages as usize).await?));
    }
    out += "\n";
    for &messages in message_counts {
        let longest = snapshot_steps::longest(messages as usize).as_secs_f64() * 1e3;
        out += &progress(format!("Longest snapshot step with {messages} messages: {longest:.1} ms.\n"));
    }
    Ok(out)
}

/// The number of nodes and the name of each cluster that `--only` selects, with each message count.
fn selected_sizes(options: &Options, message_counts: &[u32]) -> Vec<(usize, &'static str, u32)> {
    let clusters =
        [(1, "one node"), (3, "three nodes")].into_iter().filter(|(_, name)| options.selects(name));
    clusters
        .flat_map(|(count, name)| message_counts.iter().map(move |&messages| (count, name, messages)))
        .collect()
}

fn comma_list(numbers: &[u32]) -> String {
    Vec::from_iter(numbers.iter().map(u32::to_string)).join(",")
}

fn mib(bytes: u64) -> String {
    format!("{:.0} MiB", bytes as f64 / MIB)
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// The 99th percentile and the maximum.
fn latency(latency: Percentiles) -> String {
    format!("{:.1} ms, {:.0} ms", latency.p99_us as f64 / 1e3, latency.max_us as f64 / 1e3)
}

async fn measure(count: usize, messages: usize) -> Result<[String; COLUMNS.len()], Failure> {
    let mut nodes = nodes::start(count, messages)?;
    wait_until_serving(&nodes).await.map_err(context("start the nodes"))?;
    fill(nodes.endpoint(), messages).await.map_err(context("store the messages"))?;
    let meter = ResourceMeter::start(&nodes.pids())?;
    fill::publish_matched(nodes.endpoint(), messages, MATCHED_PUBLISHES).await.map_err(context("publish"))?;
    let publish_cpu_us = meter.cpu_us_per_message(MATCHED_PUBLISHES as u64)?;
    let (resident, disk) = (nodes.largest(proc_stats::resident)?, nodes.disk()?);
    let (snapshot, during, before) = run_bystander(&nodes).await.map_err(context("measure a snapshot"))?;
    nodes.kill_all().map_err(failure)?;
    let restarted = Instant::now();
    nodes.start_all().map_err(failure)?;
    wait_until_serving(&nodes).await.map_err(context("restart the nodes"))?;
    Ok([
        format!("{publish_cpu_us:.1} µs"),
        mib(resident),
        mib(disk),
        seconds(snapshot),
        latency(during),
        latency(before),
        seconds(restarted.elapsed()),
    ])
}

/// Publishes until every node has taken and persisted a snapshot. Returns the duration of the
/// slowest snapshot, and the bystander's latency during and before the snapshots.
async fn run_bystander(nodes: &Brokers) -> io::Result<(Duration, Percentiles, Percentiles)> {
    let bystander = LatencyProbe::start(nodes.endpoint()).await?;
    sleep(BASELINE_DURATION).await;
    let (baseline_end, stop_filler) = (Instant::now(), Rc::new(Cell::new(false)));
    let filler = tokio::task::spawn_local({
        let (mut client, stop_filler) = (Publisher::connect(nodes.endpoint()).await?, stop_filler.clone());
        async move {
            while !stop_filler.get() {
                let batch = (0..FILLER_BATCH).map(|index| (format!("feed/{index}"), FILLER_BYTES));
                client.publish(QoS::AtLeastOnce, true, batch).await?;
            }
            io::Result::Ok(())
        }
    });
    let before = snapshots(nodes)?;
    let mut times: Vec<(Option<Instant>, Option<Instant>)> = vec![(None, None); before.len()];
    while times.iter().any(|(_, stored)| stored.is_none()) {
        for (((started, stored), now), before) in times.iter_mut().zip(snapshots(nodes)?).zip(&before) {
            if now.taken > before.taken {
                started.get_or_insert_with(Instant::now);
            }
            // Detect that the new snapshot is on disk. Compare with `before.taken_upto`, not
            // `before.stored_upto`, because the previous snapshot may not have been on disk yet
            // when `before` was read.
            if now.stored_upto > before.taken_upto {
                stored.get_or_insert_with(Instant::now);
            }
        }
        stop_filler.set(times.iter().all(|(started, _)| started.is_some()));
        if bystander.has_failed() || (filler.is_finished() && !stop_filler.get()) {
            return Err(io::Error::other("a client lost its connection"));
        }
        sleep(POLL_INTERVAL).await;
    }
    let samples = bystander.stop().await?;
    filler.await.map_err(io::Error::other)??;
    let times: Vec<_> = times.into_iter().filter_map(|(started, stored)| Some((started?, stored?))).collect();
    let during_snapshots = samples.percentiles(|sent, acknowledged| {
        times
            .iter()
            .any(|(started, stored)| sent <= *stored && acknowledged + DETECTION_DELAY_MAX >= *started)
    });
    let slowest = times.iter().map(|(started, stored)| *stored - *started).max().unwrap_or_default();
    Ok((slowest, during_snapshots, samples.percentiles(|_, acknowledged| acknowledged < baseline_end)))
}
