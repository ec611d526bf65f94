//! Connects a node's bridges to its event-loop turn and to the driver.

use super::Node;
use crate::api::{Broker, Output};
use crate::bridge::Bridges;
use crate::bridge::config::BridgeConfig;
use crate::bridge::members::MemberReport;
use crate::bridge::port::{ConfiguredBridge, SocketCommand, SocketEvent, SocketId};
use crate::bridge::status::BridgeStatus;
use crate::ids::{ConnId, NodeId};
use crate::wal::DataDirId;

/// The driver's access to the bridges of a node.
pub struct BridgeHandle<'n>(&'n mut Node);

impl<'n> BridgeHandle<'n> {
    /// The port of `broker`, if it is a [`Node`].
    pub fn of(broker: &'n mut dyn Broker) -> Option<Self> {
        broker.inspect_mut()?.downcast_mut().map(BridgeHandle)
    }

    /// Sets the bridges, before the first event-loop turn. Each bridge's key is its index in `bridges`. Call
    /// this even without bridges, because other sites identify a standalone node by its data directory ID,
    /// `data`.
    pub fn configure(self, bridges: Vec<BridgeConfig>, data: DataDirId) {
        self.0.bridges = Bridges::new(data.0);
        let entry = |(key, config)| ConfiguredBridge { key, config, may_differ: false };
        self.0.bridges.reconfigure(bridges.into_iter().enumerate().map(entry).collect());
        if self.0.routing.metadata().is_none() {
            self.0.gateway.admission.set_site(data.0);
        }
    }

    /// The random ID of the cluster, once it is known, or of a standalone or federated node's data directory.
    pub fn site_id(self) -> Option<u64> {
        self.0.update_site();
        self.0.gateway.admission.site_id()
    }

    /// Replaces all bridges in the next [`Broker::drain`]. A bridge with its former name and key is
    /// undisturbed. With a new key it reconnects, and keeps its queue and counters. A bridge that `entries`
    /// lack stops, and its session remains.
    pub fn reconfigure(&mut self, entries: Vec<ConfiguredBridge>) {
        self.0.bridges.reconfigure(entries);
    }

    /// This node's answer to a poll for the bridge `name`.
    pub fn report(&self, name: &str) -> MemberReport {
        self.0.bridges.report(self.0.id, &*self.0.routing, name)
    }

    /// Takes the answers of the members that responded to one poll, including this node. Without polls, only
    /// the replicas of the session's shard run a bridge.
    pub fn on_poll(&mut self, name: &str, reports: Vec<(NodeId, MemberReport)>) {
        self.0.bridges.on_poll(name, reports);
    }

    /// Queues an event for the next [`Broker::drain`].
    pub fn push(&mut self, socket: SocketId, event: SocketEvent) {
        self.0.bridges.push_event(socket, event);
    }

    /// Takes the commands for the sockets. Call this after each [`Broker::drain`].
    pub fn take_commands(self) -> Vec<(SocketId, SocketCommand)> {
        self.0.bridges.take_commands()
    }

    /// Whether every bridge's session has its outgoing subscriptions, as far as this node's replicas show.
    /// Also true while the node waits for a restore.
    pub fn are_subscribed(&self) -> bool {
        self.0.gateway.admission.restore_refusal(false).is_some()
            || self.0.bridges.are_subscribed(&*self.0.routing)
    }
}

/// The bridges as `broker` sees them, by name. The cost grows with the number of sessions.
pub fn statuses(broker: &dyn Broker) -> Vec<BridgeStatus> {
    let node = broker.inspect().and_then(|node| node.downcast_ref::<Node>());
    node.map(|node| node.bridges.statuses(&*node.routing)).unwrap_or_default()
}

impl Node {
    /// Refuses `conn` if it is another site's bridge and this site's identity, needed for loop detection, is
    /// not known yet.
    pub(super) fn check_remote_bridge(&mut self, conn: ConnId) {
        self.update_site();
        if !self.bridges.is_empty() || self.routing.metadata().is_some() {
            self.gateway.refuse_bridge_without_site(conn);
        }
    }

    /// Gives the gateway the cluster's identity, which a new member learns after it has started.
    fn update_site(&mut self) {
        if let Some(id) = self.routing.admin().cluster_number() {
            self.gateway.admission.set_site(id);
        }
    }

    /// Runs the bridges on the gateway's `outputs`. Returns true if that gave the gateway or the shards new
    /// work.
    pub(super) fn advance_bridges(&mut self, outputs: &mut Vec<Output>) -> bool {
        self.update_site();
        self.dispatch_responses();
        self.bridges.advance(self.id, &mut self.gateway, &mut *self.routing, outputs)
    }
}
