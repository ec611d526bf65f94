//! Measures a long queue for one offline subscriber: fills it, kills and restarts every node, and drains it.
//! New devices must be served meanwhile.
//!
//! Four publishers, with 512 QoS 1 messages in flight each, send to 1,000 topics with 50 shard keys. Every
//! reading must arrive intact, and in order for its topic. During the fill and the drain, up to five new devices
//! a second connect, subscribe and publish, and none may be refused. The run also fails if a node's peak memory
//! exceeds `--memory-max-mib`. `TMPDIR` holds the data, and must not be a tmpfs.
//!
//! The growth per message includes buffers of fixed size, so it falls with a longer queue. The page cache is not
//! counted, and stays warm. The peak includes the restart, in which a node also holds its snapshot and the later
//! log in memory.

mod newcomers;
mod readings;
pub(crate) mod recorder;

use super::latency_probe::LatencyProbe;
use super::nodes::wait_until_serving;
use super::{comma_list, latency, mib, seconds, selected_sizes};
use crate::experiments::brokers::Brokers;
use crate::experiments::{Options, context, failed, failure, generated_by, progress};
use futures_util::future::{Either, select};
use quorate_common::error::Failure;
use quorate_loadgen::Endpoint;
use quorate_loadgen::proc_stats::{peak, resident};
use quorate_loadgen::report::markdown::{header, row};
use quorate_loadgen::results::Percentiles;
use readings::BacklogLoad;
use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// Timeout for the nodes to recover their state.
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const COLUMNS: [&str; 10] = [
    "fill",
    "bystander during fill (p99, max)",
    "memory",
    "growth per message",
    "disk",
    "restart to first PUBACK",
    "memory after restart",
    "drain",
    "bystander during drain (p99, max)",
    "peak memory",
];

/// Measures one node and three nodes for each message count, and returns a Markdown table.
pub(crate) async fn run(
    options: &Options,
    message_counts: &[u32],
    payload_bytes: usize,
    memory_max_mib: Option<u32>,
) -> Result<String, Failure> {
    let counts = comma_list(message_counts);
    let limit = memory_max_mib.map_or(String::new(), |mib| format!(" --memory-max-mib {mib}"));
    let command = format!("bench --backlog {counts} --payload-bytes {payload_bytes}{limit}");
    let mut out = generated_by(&command);
    out += &header("messages, nodes", COLUMNS);
    for (count, name, messages) in selected_sizes(options, message_counts) {
        eprintln!("{messages} messages, {name}");
        let (cells, peak) =
            measure(options, count, BacklogLoad { messages, payload_bytes }, memory_max_mib).await?;
        out += &progress(row(&format!("{messages}, {name}"), cells));
        if let Some(limit) = memory_max_mib.filter(|limit| peak > u64::from(*limit) << 20) {
            return Err(Failure::run(format!("a node used {}, but its limit is {limit} MiB", mib(peak))));
        }
    }
    Ok(out)
}

/// Returns the cells of a row, and the peak memory in bytes.
async fn measure(
    options: &Options,
    count: usize,
    load: BacklogLoad,
    memory_max_mib: Option<u32>,
) -> Result<([String; COLUMNS.len()], u64), Failure> {
    let limit = memory_max_mib.map_or(String::new(), |mib| format!("[protection]\nmemory_max_mib = {mib}\n"));
    let mut nodes = Brokers::start_settled(count, options.settle, &limit).await?;
    let endpoints: Vec<Endpoint> = nodes.endpoints.clone();
    let (last, served) = (&endpoints[count - 1], Cell::new(0));
    readings::subscribe(last).await.map_err(context("create the subscriber's session"))?;

    let empty = nodes.largest(resident)?;
    let filling = with_bystander(&endpoints, &served, readings::publish(&endpoints, load));
    let (fill, fill_latency) = filling.await.map_err(context("fill the queue"))?;
    let (full, fill_peak) = (nodes.largest(resident)?, nodes.largest(peak)?);
    let disk = nodes.disk()?;
    eprintln!(
        "filled in {}: {} of memory (peak {}), {} of disk",
        seconds(fill),
        mib(full),
        mib(fill_peak),
        mib(disk)
    );

    let restart = restart(&mut nodes).await?;
    nodes.wait_until_accepting().await?;
    let restarted = nodes.largest(resident)?;
    let restart_peak = mib(nodes.largest(peak)?);
    eprintln!("restarted in {}: {} of memory (peak {restart_peak})", seconds(restart), mib(restarted));

    let draining = with_bystander(&endpoints, &served, readings::drain(last, load));
    let (drain, drain_latency) = draining.await.map_err(context("drain the queue"))?;
    eprintln!("{} new devices were served meanwhile, and none was refused", served.get());
    let peak = nodes.largest(peak)?.max(fill_peak);
    let cells = [
        seconds(fill),
        latency(fill_latency),
        mib(full),
        format!("{:.1} bytes", full.saturating_sub(empty) as f64 / f64::from(load.messages)),
        mib(disk),
        seconds(restart),
        mib(restarted),
        seconds(drain),
        latency(drain_latency),
        mib(peak),
    ];
    Ok((cells, peak))
}

/// Returns the duration of `work`, and the publish latency of an unrelated client (the bystander) during it.
/// Also connects new devices, which it counts in `served`.
async fn with_bystander(
    endpoints: &[Endpoint],
    served: &Cell<usize>,
    work: impl Future<Output = io::Result<()>>,
) -> io::Result<(Duration, Percentiles)> {
    let bystander = LatencyProbe::start(&endpoints[0]).await?;
    let started = Instant::now();
    match select(pin!(work), pin!(newcomers::run(endpoints, served))).await {
        Either::Left((result, _)) => result?,
        Either::Right((error, _)) => return Err(error),
    }
    let elapsed = started.elapsed();
    let samples = readings::unless_stalled(bystander.stop()).await;
    let samples = samples.map_err(|error| io::Error::other(format!("the bystander failed: {error}")))?;
    Ok((elapsed, samples.percentiles(|_, _| true)))
}

/// Kills and restarts all nodes, and returns the time until the first PUBACK.
async fn restart(nodes: &mut Brokers) -> Result<Duration, Failure> {
    nodes.kill_all().map_err(failure)?;
    let started = Instant::now();
    nodes.start_all().map_err(failure)?;
    let serving = async {
        while wait_until_serving(nodes).await.is_err() {
            nodes.check_running().map_err(failure)?;
            sleep(RETRY_DELAY).await;
        }
        Ok(started.elapsed())
    };
    timeout(RESTART_TIMEOUT, serving).await.map_err(|error| failed("restart the nodes", error))?
}
