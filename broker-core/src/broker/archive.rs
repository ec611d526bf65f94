//! Connects a node's copy of the archive to its queue.

use super::Node;
use crate::api::Broker;
use crate::base::ids::{ARCHIVE_ID_PREFIX, ConnId, NodeId, SessionId, ShardId};
use crate::base::time::Instant;
use crate::gateway::archive::ArchiveDelivery;
use crate::topic::TopicFilter;
use std::collections::BTreeMap;

/// The client identifier of the session that feeds the copy of `node`.
pub fn session_name(node: NodeId) -> String {
    format!("{ARCHIVE_ID_PREFIX}{node}")
}

/// The driver's access to the archive's internal connection, which it otherwise treats like a client's.
pub struct ArchiveHandle<'n>(&'n mut Node);

impl<'n> ArchiveHandle<'n> {
    /// The port of `broker`, if it is a [`Node`].
    pub fn of(broker: &'n mut dyn Broker) -> Option<Self> {
        broker.inspect_mut()?.downcast_mut().map(ArchiveHandle)
    }

    /// Opens `conn` as if it had sent a CONNECT for this node's session. Returns false if the node is stopping.
    pub fn open(self, now: Instant, conn: ConnId) -> bool {
        self.0.advance_to(now);
        let is_open = self.0.gateway.open_for_archive(conn, session_name(self.0.id).into());
        self.0.settle();
        is_open
    }

    /// The session of `conn`, from its CONNACK on.
    pub fn session(self, conn: ConnId) -> Option<SessionId> {
        self.0.gateway.conns.fencing_token(conn).map(|fencing_token| fencing_token.session_id)
    }

    /// The shards in which any of `filters` can match.
    pub fn shards_of(self, filters: &[TopicFilter]) -> Vec<ShardId> {
        let placement = self.0.routing.admin().placement();
        let can_match =
            |shard: &ShardId| filters.iter().any(|it| placement.filter_shards(it).contains(*shard));
        placement.all().filter(can_match).collect()
    }

    /// Takes the new deliveries. Call this after each [`Broker::drain`].
    pub fn take_deliveries(self) -> Vec<ArchiveDelivery> {
        self.0.gateway.take_archive_deliveries()
    }

    /// Reports the total size of the messages whose PUBACKs follow.
    pub fn release(self, conn: ConnId, bytes: u64) {
        self.0.gateway.release_archive_bytes(conn, bytes);
    }

    /// The number of messages and of bytes in each of the archive's queues, over all replicas of this node.
    pub fn queues(self) -> BTreeMap<NodeId, (u64, u64)> {
        let mut totals = BTreeMap::<NodeId, (u64, u64)>::new();
        for (name, (messages, bytes)) in self.0.shard_states().into_iter().flat_map(|it| it.archive_queues())
        {
            if let Some(node) = name.strip_prefix(ARCHIVE_ID_PREFIX).and_then(|id| id.parse().ok()) {
                let total = totals.entry(NodeId(node)).or_default();
                *total = (total.0 + u64::from(messages), total.1 + bytes);
            }
        }
        totals
    }
}

/// Whether the archive can record `filter`. The broker's own topics have no arrival times.
pub fn can_record(filter: &TopicFilter) -> bool {
    filter.share().is_none()
        && !["$SYS", "$dead-letter"].contains(&filter.levels().next().unwrap_or_default())
}
