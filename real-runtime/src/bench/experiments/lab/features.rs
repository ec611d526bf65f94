//! Turns on and queries the features of the full workload: presence events, silence rules and the bridge.

use super::clients::ClientContext;
use super::history::{DevicePayload, SentMessage};
use super::roster::{Client, REMOTE_NODE, Topic};
use crate::experiments::brokers::commands::{poll, run_until_accepted};
use broker_core::auth::Password;
use broker_core::codec::packet::Publish;
use quorate_common::error::Failure;
use quorate_loadgen::BenchClient;
use quorate_process::Cluster;
use serde_json::Value;
use std::io;

pub(super) async fn enable_presence(nodes: &Cluster) -> Result<(), Failure> {
    for node in [0, REMOTE_NODE] {
        run_until_accepted(&nodes[node], "devices presence on").await?;
    }
    Ok(())
}

pub(super) async fn watch_rooms(nodes: &Cluster, context: &ClientContext) -> Result<(), Failure> {
    let after = format!("{}s", context.silence_limit().as_secs());
    for room in 0..context.roster.watched_rooms() {
        let filter = format!("lab/room-{room}/+/{}", Topic::Reading);
        run_until_accepted(&nodes[0], &format!("topics watch {filter} --after {after}")).await?;
    }
    Ok(())
}

/// Waits until the bridge is connected, and returns the index of the node that runs it.
pub(super) async fn bridge_node(nodes: &Cluster) -> Result<usize, Failure> {
    let node = poll(&nodes[0], "bridges --json", "report a connected bridge", |output| {
        let list: Value = serde_json::from_slice(&output.stdout).ok()?;
        let bridge = Some(&list["items"][0]).filter(|bridge| bridge["state"] == "connected")?;
        usize::try_from(bridge["node"].as_u64()?).ok()?.checked_sub(1)
    });
    node.await
}

/// Publishes the current online status of `devices` again, at the second site.
///
/// After a failover, a bridge with MQTT 3.1.1 fetches the retained messages. mosquitto then returns the
/// bridge's own messages too, whereas Quorate withholds them. These copies have another publisher, so the
/// bridge fetches them as it would from mosquitto.
pub(super) async fn mirror_status(
    context: &ClientContext,
    password: Password,
    devices: &[usize],
) -> io::Result<()> {
    let connect = context.connect_packet(Client::Mirror, password);
    let mut client = BenchClient::connect_with(&context.endpoints[REMOTE_NODE], connect).await?;
    for &device in devices {
        let is_status = |message: &SentMessage| message.topic == Topic::Presence;
        let number = context.history.borrow().devices[device].messages.iter().rposition(is_status);
        let payload = DevicePayload::Online(number.expect("a connected device has published its status"));
        let publish = Publish::new(context.roster.topic(device, Topic::Presence), payload.to_string());
        client.publish(Publish { retain: true, ..publish }).await?;
    }
    client.disconnect().await
}
