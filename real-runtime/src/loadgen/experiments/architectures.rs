//! Measures the cost per message of a three-node cluster in each architecture. Publishers connect
//! to one node and subscribers to another.

use crate::brokers::{Running, cluster_table, free_addresses, new_folder};
use crate::load::{Load, Shape, Workload};
use crate::report::{row, spread};
use crate::{Options, failed, probe};
use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS};
use real_runtime::Failure;
use real_runtime::config::ArchitectureOption;
use real_runtime::internal::loadgen::{BenchClient, Endpoint};
use std::io;
use std::time::Duration;
use tokio::runtime::LocalRuntime;
use tokio::time::timeout;

const NODES: usize = 3;
/// Timeout for the nodes to accept clients, and for subscriptions to propagate between them.
const READY_MAX: Duration = Duration::from_secs(30);
/// The delay between retries.
const AGAIN: Duration = Duration::from_millis(20);

const WORKLOADS: [Workload; 4] = [
    Workload { shape: Shape::Pairs, qos: QoS::AtMostOnce },
    Workload { shape: Shape::Pairs, qos: QoS::AtLeastOnce },
    Workload { shape: Shape::DurablePairs, qos: QoS::AtLeastOnce },
    Workload { shape: Shape::FanOut, qos: QoS::AtLeastOnce },
];

/// The resource usage of one architecture, with one sample per round.
#[derive(Default)]
struct ArchitectureCost {
    /// CPU time of all nodes per delivery, in microseconds, by workload.
    cpu_us: [Vec<f64>; WORKLOADS.len()],
    /// Resident memory of the largest node at the end of each workload, in bytes.
    resident: Vec<f64>,
}

/// Measures all architectures in turn, and returns a Markdown table.
pub(crate) fn run(options: &Options, runtime: &LocalRuntime) -> Result<String, Failure> {
    let wanted = |name: &str| options.only.as_deref().is_none_or(|only| name.contains(only));
    let all = ArchitectureOption::ALL.into_iter().filter(|(name, _)| wanted(name));
    let mut costs: Vec<_> =
        all.map(|(name, architecture)| (name, architecture, ArchitectureCost::default())).collect();
    for round in 0..options.rounds {
        for (place, workload) in WORKLOADS.into_iter().enumerate() {
            for (name, architecture, cost) in &mut costs {
                eprintln!("round {}: {}, {name}", round + 1, workload.name());
                let nodes = start(name, *architecture)?;
                let measured = runtime.block_on(measure(&nodes, workload, options.deliveries));
                let (cpu_us, resident) =
                    measured.map_err(|error| failed(&format!("run {} on {name}", workload.name()), error))?;
                cost.cpu_us[place].push(cpu_us);
                cost.resident.push(resident);
            }
        }
    }
    Ok(table(options, costs))
}

/// Returns the CPU time of all nodes per delivery in microseconds, and the memory of the largest
/// node.
async fn measure(nodes: &[Running], workload: Workload, deliveries: u64) -> Result<(f64, f64), Failure> {
    let (first, last) = (nodes[0].door(), nodes[nodes.len() - 1].door());
    let cpu = || nodes.iter().map(|node| probe::cpu(node.process())).sum::<Result<Duration, Failure>>();
    let failed = |error| failed("have it serve", error);
    drop(connect_when_ready(first).await.map_err(failed)?);
    drop(connect_when_ready(last).await.map_err(failed)?);
    let load = Load::prepare(first, last, workload).await.map_err(failed)?;
    wait_for_propagation(first, last).await.map_err(failed)?;
    let before = cpu()?;
    let delivered = load.run(deliveries).await.map_err(failed)?;
    let used = cpu()?.saturating_sub(before);
    let mut resident = 0;
    for node in nodes {
        resident = resident.max(probe::resident(node.process())?);
    }
    Ok((used.as_secs_f64() * 1e6 / delivered as f64, resident as f64))
}

/// Connects a client, retrying until the node accepts it.
pub(crate) async fn connect_when_ready(door: &Endpoint) -> io::Result<BenchClient> {
    let attempts = async {
        loop {
            match BenchClient::connect(door, "ready".to_owned(), true).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(AGAIN).await,
            }
        }
    };
    timeout(READY_MAX, attempts).await.map_err(|_| io::Error::other("no client is let in"))
}

/// Waits until a message published at `first` reaches a new subscriber at `last`. By then, the
/// earlier subscriptions have propagated too.
pub(crate) async fn wait_for_propagation(first: &Endpoint, last: &Endpoint) -> io::Result<()> {
    let mut subscriber = BenchClient::connect(last, "hears".to_owned(), true).await?;
    subscriber.subscribe("ready", QoS::AtMostOnce).await?;
    let mut publisher = BenchClient::connect(first, "says".to_owned(), true).await?;
    let mut packets = Vec::new();
    let attempts = async {
        while packets.is_empty() {
            publisher.queue(&Packet::Publish(Publish::new("ready", "")));
            publisher.send().await?;
            if let Ok(received) = timeout(AGAIN, subscriber.receive(&mut packets)).await {
                received?;
            }
        }
        Ok(())
    };
    timeout(READY_MAX, attempts).await.map_err(|_| io::Error::other("nodes do not hear each other"))?
}

/// Starts the nodes. The centralized architecture has only one.
pub(crate) fn start(name: &'static str, architecture: ArchitectureOption) -> Result<Vec<Running>, Failure> {
    let is_cluster = architecture != ArchitectureOption::Centralized;
    let count = if is_cluster { NODES } else { 1 };
    let addresses = free_addresses(2 * count)?;
    let (clients, members) = addresses.split_at(count);
    let mut nodes = Vec::with_capacity(count);
    for (index, address) in clients.iter().enumerate() {
        let options = match is_cluster {
            true => format!("{}architecture = \"{name}\"", cluster_table(members, index)),
            false => String::new(),
        };
        nodes.push(Running::node(name, *address, &options, new_folder()?)?);
    }
    nodes.iter_mut().try_for_each(Running::wait_until_listening)?;
    Ok(nodes)
}

fn table(options: &Options, costs: Vec<(&str, ArchitectureOption, ArchitectureCost)>) -> String {
    let Options { rounds, deliveries, .. } = options;
    let mut out = format!(
        "Made by `cargo run --release -p real-runtime --bin bench -- --architectures --rounds {rounds} --deliveries \
         {deliveries} --write docs/report/architectures.md`\n(after `cargo build --release`). Machine: {}.\n\n\
         Microseconds of CPU for each delivery, of all three nodes together, and the memory of the largest one in \
         MiB.\nPublishers are at one node, subscribers at another; messages have 64 bytes. Median of {rounds} rounds, and \
         in\nparentheses the least and the most.\n\n",
        probe::machine()
    );
    out += &row("", WORKLOADS.iter().map(|workload| workload.name()).chain(["memory".to_owned()]));
    out += &row("---", (0..=WORKLOADS.len()).map(|_| "---:".to_owned()));
    for (name, _, ArchitectureCost { mut cpu_us, mut resident }) in costs {
        cpu_us.iter_mut().chain([&mut resident]).for_each(|figures| figures.sort_by(f64::total_cmp));
        let cpu = cpu_us.iter().map(|figures| spread(figures, 1.0));
        out += &row(&format!("`{name}`"), cpu.chain([spread(&resident, f64::from(1 << 20))]));
    }
    out
}
