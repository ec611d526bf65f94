//! Starts a cluster, and waits until it serves clients.

use super::brokers::{Brokers, LOG_ERRORS};
use super::fixed_load::{Case, Load};
use super::retry::retry;
use super::{failed, failure};
use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS};
use quorate_common::config::ArchitectureOption;
use quorate_common::error::Failure;
use quorate_loadgen::{BenchClient, Endpoint};
use std::io;
use std::time::Duration;
use tokio::time::timeout;

const NODES: usize = 3;
/// Timeout for the nodes to accept clients, and for subscriptions to propagate between them.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay between retries.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Connects a client, retrying until the node accepts it.
pub(super) async fn connect_when_ready(endpoint: &Endpoint) -> io::Result<BenchClient> {
    let attempt = async || BenchClient::connect(endpoint, "ready".to_owned(), true).await;
    let connected = timeout(READY_TIMEOUT, retry(Duration::MAX, RETRY_DELAY, attempt)).await;
    connected.map_err(|_| io::Error::other("timed out waiting for the node to accept a client"))?
}

/// Waits until each of `nodes` has accepted a client.
pub(super) async fn wait_until_ready(nodes: &Brokers) -> Result<(), Failure> {
    for (node, endpoint) in nodes.iter().zip(&nodes.endpoints) {
        let probe = async { connect_when_ready(endpoint).await?.disconnect().await };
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
pub(super) fn start(architecture: ArchitectureOption) -> Result<Brokers, Failure> {
    start_with(
        architecture.name(),
        if architecture == ArchitectureOption::Centralized { 1 } else { NODES },
        "",
    )
}

/// Starts a standalone node or a cluster, with default settings except for the TOML `options`.
pub(super) fn start_nodes(count: usize, options: &str) -> Result<Brokers, Failure> {
    Brokers::quorate(None)?.start_nodes(count, options)
}

/// Like [`start_nodes`], with the architecture of the cluster.
pub(super) fn start_with(architecture: &str, count: usize, options: &str) -> Result<Brokers, Failure> {
    let nodes = Brokers::quorate(None)?.with_nodes(count, &format!("{LOG_ERRORS}{options}"))?;
    if count > 1 {
        let option = format!("architecture = '{architecture}'\n");
        nodes.iter().try_for_each(|node| node.configure(&option)).map_err(failure)?;
    }
    nodes.start()
}

/// Like [`start_nodes`], and waits until all nodes accept clients. A cluster first gets the time `settle` to
/// balance its leaders.
pub(super) async fn start_settled(count: usize, settle: Duration, options: &str) -> Result<Brokers, Failure> {
    let nodes = start_nodes(count, options)?;
    if count > 1 {
        tokio::time::sleep(settle).await;
    }
    wait_until_ready(&nodes).await.map(|()| nodes)
}

/// Connects the publishers of `case` to the first node and its subscribers to the last, and waits
/// until the subscriptions are in effect.
pub(super) async fn prepare_load(nodes: &Brokers, case: Case) -> io::Result<Load> {
    let first = nodes.endpoint();
    let last = &nodes.endpoints[nodes.len() - 1];
    drop(connect_when_ready(first).await?);
    drop(connect_when_ready(last).await?);
    let load = Load::prepare(first, last, case).await?;
    wait_for_propagation(first, last).await?;
    Ok(load)
}
