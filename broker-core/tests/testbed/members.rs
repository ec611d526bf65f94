//! The disks, health and membership of a testbed's nodes.

use super::Testbed;
use broker_core::ids::{ConnId, NodeId};
use broker_core::membership::{Change, Directory};
use broker_core::time::{Duration, Instant};
use broker_core::view::health::Health;
use broker_core::wal::DiskSpace;
use broker_core::{Broker, Input};

impl Testbed {
    /// Reports `bytes` of free disk space to all nodes.
    pub(crate) fn set_free_space(&mut self, bytes: u64) {
        self.nodes
            .values_mut()
            .for_each(|(node, _)| node.set_room(self.now, DiskSpace { bytes, reserve: 0 }));
        self.advance(Duration::from_secs(1));
    }

    /// The number of segment files for which a node raises an alert.
    pub(crate) fn damaged_files(&mut self, node: u32) -> usize {
        let (node, _) = self.nodes.get_mut(&NodeId(node)).expect("the node is running");
        node.segment_port().expect("a broker has a port").damaged_files
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn directory(&self, node: u32) -> &Directory {
        self.nodes[&NodeId(node)].0.directory().expect("a member")
    }

    /// The shard key of a member.
    pub(crate) fn key_levels(&self, node: u32) -> u8 {
        self.nodes[&NodeId(node)].0.directory().expect("a member").placement().key_levels()
    }

    /// Reports `bytes` of free disk space to one node.
    pub(crate) fn set_free_space_of(&mut self, node: u32, bytes: u64) {
        let (node, _) = self.nodes.get_mut(&NodeId(node)).expect("the node is running");
        node.set_room(self.now, DiskSpace { bytes, reserve: 0 });
        self.advance(Duration::from_secs(1));
    }

    /// Reports `bytes` of free disk space to one node, of which 64 KiB are reserved.
    pub(crate) fn set_space_with_reserve(&mut self, node: u32, bytes: u64) {
        let (node, _) = self.nodes.get_mut(&NodeId(node)).expect("the node is running");
        node.set_room(self.now, DiskSpace { bytes, reserve: 64 << 10 });
        self.advance(Duration::from_secs(1));
    }

    pub(crate) fn health(&self, node: u32) -> Health {
        self.nodes[&NodeId(node)].0.view().and_then(|view| view.health()).expect("a health report")
    }

    /// The leader of each shard, as `node` knows it.
    pub(crate) fn leaders(&self, node: u32) -> Vec<u32> {
        self.health(node).shards().map(|shard| shard.leader.expect("the shard has a leader").0).collect()
    }

    /// The number of messages, and of subscriptions, in the hub queues of all replicas of `node`.
    pub(crate) fn hub_totals(&self, node: u32) -> (u64, u32) {
        let states = self.nodes[&NodeId(node)].0.shard_states();
        let hubs =
            || states.iter().flat_map(|state| state.gateways().filter_map(|gateway| state.hub(gateway)));
        let subscriptions = hubs().flat_map(|hub| hub.subscriber_counts()).map(|(_, count)| count);
        (hubs().map(|hub| hub.backlog().0).sum(), subscriptions.sum())
    }

    pub(crate) fn request_change(&mut self, change: Change) {
        self.input(NodeId(1), Input::ChangeMembers { request: self.now.as_millis(), change });
        self.settle();
    }

    /// Requests a change at node 1, and waits until every group has reached its assignment.
    pub(crate) fn change_members(&mut self, change: Change) {
        self.request_change(change);
        self.advance(Duration::from_secs(30));
        let directory = self.nodes[&NodeId(1)].0.directory().expect("a member");
        assert!(directory.assignments().values().all(|assignment| assignment.settled), "{directory:?}");
    }

    /// Breaks all links of `node`.
    pub(crate) fn isolate(&mut self, node: u32) {
        self.isolated = Some(NodeId(node));
        self.report_links(NodeId(node), |peer| Input::PeerDown { peer });
    }

    /// Restores the links of the isolated node, if there is one.
    pub(crate) fn rejoin(&mut self) {
        if let Some(node) = self.isolated.take() {
            self.report_links(node, |peer| Input::PeerUp { peer });
        }
    }

    fn report_links(&mut self, node: NodeId, input: fn(NodeId) -> Input) {
        for peer in self.nodes.keys().copied().filter(|peer| *peer != node).collect::<Vec<_>>() {
            self.input(node, input(peer));
            self.input(peer, input(node));
        }
    }

    /// The time since the testbed was created.
    pub(crate) fn uptime(&self) -> Duration {
        Duration::from_nanos(self.now.as_nanos())
    }

    /// Closes connections at once, and lets `time` pass before any frame travels between the nodes.
    pub(crate) fn hang_up_together(&mut self, conns: &[ConnId], time: Duration) {
        conns.iter().for_each(|&conn| self.input(self.received[&conn].0, Input::ClientClosed { conn }));
        self.now = self.now + time;
    }

    pub(super) fn complete_slow_writes(&mut self) {
        let synced = self.unsynced.extract_if(.., |(node, start, _)| {
            self.sync_time.get(&node.0).is_none_or(|time| *start + *time <= self.now)
        });
        for (node, _, write) in synced.collect::<Vec<_>>() {
            self.input(node, Input::Persisted { write });
        }
    }
}
