//! Measures the memory and disk usage of cluster members under transient traffic: many publishers,
//! one subscriber with a clean session, and no retained messages or persistent sessions.

use crate::architectures::{connect_when_ready, start, wait_for_propagation};
use crate::brokers::Running;
use crate::load::{Load, Shape, Workload};
use crate::report::row;
use crate::{Options, failed, probe};
use broker_core::codec::QoS;
use real_runtime::Failure;
use real_runtime::config::ArchitectureOption;
use std::cell::Cell;
use std::convert::Infallible;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use tokio::runtime::LocalRuntime;

/// The payload is larger than in the other benchmarks, so that the logs grow faster.
const PAYLOAD_BYTES: usize = 2_000;
const WORKLOAD: Workload = Workload { shape: Shape::FanIn, qos: QoS::AtLeastOnce };
/// The sampling interval for disk usage. It is short, because space freed by a snapshot soon fills
/// again.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The unit of `st_blocks`, in bytes.
const BLOCK_BYTES: u64 = 512;

/// Starts three nodes, runs the workload repeatedly, and returns a Markdown table. Each value is
/// the maximum over the members.
pub(crate) fn run(options: &Options, runtime: &LocalRuntime) -> Result<String, Failure> {
    let Options { rounds, deliveries, .. } = options;
    let mut out = format!(
        "Made by `bench --members --rounds {rounds} --deliveries {deliveries}`, {}.\n\
         Three nodes, {}, {PAYLOAD_BYTES} bytes a message.\n\n",
        probe::machine(),
        WORKLOAD.name()
    );
    let titles = ["resident now, MiB", "resident at most, MiB", "disk at most, MiB"];
    out += &row("messages", titles.map(str::to_owned).into_iter());
    out += &row("---:", titles.map(|_| "---:".to_owned()).into_iter());
    let nodes = start("ownership", ArchitectureOption::Ownership)?;
    let most = |read: fn(u32) -> Result<u64, Failure>| {
        nodes
            .iter()
            .map(|node| read(node.process()))
            .try_fold(0, |most, each| Ok::<_, Failure>(each?.max(most)))
    };
    let mut messages = 0;
    for round in 0..*rounds {
        eprintln!("round {}", round + 1);
        let (delivered, disk) = runtime
            .block_on(load(&nodes, *deliveries))
            .map_err(|error| failed(&format!("run {}", WORKLOAD.name()), error))?;
        messages += delivered;
        let figures = [most(probe::resident)?, most(probe::peak)?, disk];
        let mib = |bytes: u64| format!("{:.0}", bytes as f64 / f64::from(1 << 20));
        out += &row(&messages.to_string(), figures.map(mib).into_iter());
    }
    Ok(out)
}

/// Publishes at the first node and subscribes at the last. Returns the number of deliveries, and
/// the peak disk usage of any data directory, in bytes.
async fn load(nodes: &[Running], deliveries: u64) -> io::Result<(u64, u64)> {
    let (first, last) = (nodes[0].door(), nodes[nodes.len() - 1].door());
    drop(connect_when_ready(first).await?);
    drop(connect_when_ready(last).await?);
    let load = Load::prepare(first, last, WORKLOAD).await?;
    wait_for_propagation(first, last).await?;
    let most = Rc::new(Cell::new(0));
    let folders = nodes.iter().map(|node| node.folder().join("data")).collect();
    let watching = tokio::task::spawn_local(watch(folders, most.clone()));
    let delivered = load.carrying(vec![b'x'; PAYLOAD_BYTES].into()).run(deliveries).await;
    watching.abort();
    match watching.await {
        Ok(Err(error)) => Err(error),
        Err(error) if !error.is_cancelled() => Err(io::Error::other(error)),
        _ => Ok((delivered?, most.get())),
    }
}

/// Records the peak disk usage of any of `folders` in `most`, until the task is aborted.
async fn watch(folders: Vec<PathBuf>, most: Rc<Cell<u64>>) -> io::Result<Infallible> {
    loop {
        for folder in &folders {
            most.set(most.get().max(taken(folder)?));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The disk space allocated to the files in `folder`, in bytes.
pub(crate) fn taken(folder: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for file in fs::read_dir(folder)? {
        match file?.metadata() {
            Ok(metadata) => bytes += metadata.blocks() * BLOCK_BYTES,
            // The node deleted the file after it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(bytes)
}
