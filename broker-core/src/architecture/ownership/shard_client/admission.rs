//! Refuses publishes at the gateway when the replicas of their shard lack disk space.
//!
//! A request cannot be refused later: requests to a shard are applied in order, so one publish that
//! does not fit would block the connects and acknowledgements behind it.

use crate::architecture::disk_quota::{ENTRY_BYTES, deletes_retained};
use crate::base::ids::{ConnId, NodeId, PacketId, ShardId};
use crate::base::time::Instant;
use crate::message::Message;
use crate::replication::Receipt;
use std::collections::BTreeMap;

/// The disk space limits of the shards, and the sizes of in-flight publishes.
#[derive(Debug, Default)]
pub(in crate::architecture::ownership) struct Admission {
    /// The nodes whose disks are full. From the given time on, the gateway refuses publishes to the
    /// shards that the node leads.
    pub(in crate::architecture::ownership) full_leaders: BTreeMap<NodeId, Instant>,
    /// For each shard with limited space: whether it is full, and the maximum bytes of unanswered
    /// publishes.
    pub(in crate::architecture::ownership) limits: BTreeMap<ShardId, (bool, u64)>,
    /// The sizes of unanswered publishes. They are tracked only while there are limits.
    in_flight: BTreeMap<ConnId, BTreeMap<PacketId, u64>>,
    in_flight_bytes: u64,
}

impl Admission {
    /// Whether a publish that has to be stored in `shard` is refused.
    pub(super) fn refuses(
        &self,
        shard: ShardId,
        leader: Option<NodeId>,
        message: &Message,
        now: Instant,
    ) -> bool {
        let (is_full, credit_bytes) = self.limits.get(&shard).copied().unwrap_or((false, u64::MAX));
        let leader_full_from = leader.and_then(|leader| self.full_leaders.get(&leader));
        let is_full = is_full || leader_full_from.is_some_and(|from| *from <= now);
        (is_full && !deletes_retained(message)) || self.in_flight_bytes + bytes_of(message) > credit_bytes
    }

    /// Counts an accepted publish as in flight.
    pub(super) fn on_accepted(&mut self, receipt: &Receipt, message: &Message) {
        if let Some(id) = receipt.publish_id().filter(|_| !self.limits.is_empty()) {
            *self.in_flight.entry(receipt.conn()).or_default().entry(id).or_default() += bytes_of(message);
            self.in_flight_bytes += bytes_of(message);
        }
    }

    /// Releases the in-flight bytes of an answered publish.
    pub(super) fn on_answered(&mut self, receipt: &Receipt) {
        let Some(publishes) = self.in_flight.get_mut(&receipt.conn()) else { return };
        self.in_flight_bytes -= receipt.publish_id().and_then(|id| publishes.remove(&id)).unwrap_or(0);
        if publishes.is_empty() {
            self.in_flight.remove(&receipt.conn());
        }
    }

    /// Checks that only connections with unanswered publishes count against the disk space limits.
    pub(super) fn audit(&self, has_unanswered: impl Fn(ConnId) -> bool) -> Result<(), String> {
        let open = self.in_flight.iter().filter(|(conn, _)| has_unanswered(**conn));
        let (counted, bytes) =
            (self.in_flight_bytes, open.flat_map(|(_, sizes)| sizes.values()).sum::<u64>());
        if counted == bytes {
            return Ok(());
        }
        Err(format!(
            "miscounts the bytes that await disk space; {bytes} are unanswered, but the counter is {counted}"
        ))
    }

    /// Releases the in-flight bytes of a closed connection.
    pub(super) fn on_closed(&mut self, conn: ConnId) {
        self.in_flight_bytes -= self.in_flight.remove(&conn).map_or(0, |sizes| sizes.values().sum::<u64>());
    }
}

fn bytes_of(message: &Message) -> u64 {
    message.size() + ENTRY_BYTES
}
