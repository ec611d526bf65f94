//! Starts a cluster, and waits until it serves clients.

use super::brokers::{BrokerProcess, LOG_ERRORS, cluster_table, free_addresses, quorate, temp_dir};
use super::failed;
use super::fixed_load::{Case, Load};
use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS};
use quorate_common::config::ArchitectureOption;
use quorate_common::error::Failure;
use quorate_loadgen::{BenchClient, Endpoint};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

const NODES: usize = 3;
/// Timeout for the nodes to accept clients, and for subscriptions to propagate between them.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay between retries.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Connects a client, retrying until the node accepts it.
pub(super) async fn connect_when_ready(endpoint: &Endpoint) -> io::Result<BenchClient> {
    let attempts = async {
        loop {
            match BenchClient::connect(endpoint, "ready".to_owned(), true).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    };
    timeout(READY_TIMEOUT, attempts)
        .await
        .map_err(|_| io::Error::other("timed out waiting for the node to accept a client"))
}

/// Waits until each of `nodes` has accepted a client.
pub(super) async fn wait_until_ready(nodes: &[BrokerProcess]) -> Result<(), Failure> {
    for node in nodes {
        let probe = async { connect_when_ready(node.endpoint()).await?.disconnect().await };
        probe.await.map_err(|error| {
            failed("start the nodes", format!("{error}; its log:\n{}", node.log().unwrap_or_default()))
        })?;
    }
    Ok(())
}

/// Waits until a message published at `first` reaches a new subscriber at `last`. By then, the
/// earlier subscriptions have propagated too.
async fn wait_for_propagation(first: &Endpoint, last: &Endpoint) -> io::Result<()> {
    let mut subscriber = BenchClient::connect(last, "probe-subscriber".to_owned(), true).await?;
    subscriber.subscribe("ready", QoS::AtMostOnce).await?;
    let mut publisher = BenchClient::connect(first, "probe-publisher".to_owned(), true).await?;
    let mut packets = Vec::new();
    let attempts = async {
        while packets.is_empty() {
            publisher.queue(&Packet::Publish(Publish::new("ready", "")));
            publisher.send().await?;
            if let Ok(received) = timeout(RETRY_DELAY, subscriber.receive(&mut packets)).await {
                received?;
            }
        }
        Ok(())
    };
    timeout(READY_TIMEOUT, attempts)
        .await
        .map_err(|_| io::Error::other("timed out waiting for a message to pass between the nodes"))?
}

/// Starts the nodes. The centralized architecture has only one.
pub(super) fn start(
    name: &'static str,
    architecture: ArchitectureOption,
) -> Result<Vec<BrokerProcess>, Failure> {
    start_with(name, name, if architecture == ArchitectureOption::Centralized { 1 } else { NODES }, "")
}

/// Starts a standalone node or a cluster, with default settings except for the TOML `options`.
pub(super) fn start_nodes(count: usize, options: &str) -> Result<Vec<BrokerProcess>, Failure> {
    start_with("quorate", "ownership", count, options)
}

/// Like [`start_nodes`], with the name of the processes and the architecture of the cluster.
pub(super) fn start_with(
    name: &'static str,
    architecture: &str,
    count: usize,
    options: &str,
) -> Result<Vec<BrokerProcess>, Failure> {
    start_program(&quorate()?, name, architecture, count, options)
}

/// Like [`start_with`], with the executable `program`.
pub(super) fn start_program(
    program: &Path,
    name: &'static str,
    architecture: &str,
    count: usize,
    options: &str,
) -> Result<Vec<BrokerProcess>, Failure> {
    let addresses = free_addresses(2 * count)?;
    let (clients, members) = addresses.split_at(count);
    let mut nodes = Vec::with_capacity(count);
    for (index, address) in clients.iter().enumerate() {
        let cluster = if count > 1 {
            format!("{}architecture = \"{architecture}\"\n", cluster_table(members, index))
        } else {
            String::new()
        };
        let options = format!("{options}{cluster}");
        nodes.push(BrokerProcess::node_of(program, name, *address, LOG_ERRORS, &options, temp_dir()?)?);
    }
    nodes.iter_mut().try_for_each(BrokerProcess::wait_until_listening)?;
    Ok(nodes)
}

/// Connects the publishers of `case` to the first node and its subscribers to the last, and waits
/// until the subscriptions are in effect.
pub(super) async fn prepare_load(nodes: &[BrokerProcess], case: Case) -> io::Result<Load> {
    let (first, last) = (nodes[0].endpoint(), nodes[nodes.len() - 1].endpoint());
    drop(connect_when_ready(first).await?);
    drop(connect_when_ready(last).await?);
    let load = Load::prepare(first, last, case).await?;
    wait_for_propagation(first, last).await?;
    Ok(load)
}
