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
pub(crate) struct DiskSpaceAdmission {
    /// The nodes whose disks are full. From the given time on, the gateway refuses publishes to the
    /// shards that the node leads.
    pub(crate) full_leaders: BTreeMap<NodeId, Instant>,
    /// For each shard with limited space: whether it is full, and the maximum bytes of unanswered
    /// publishes.
    pub(crate) limits: BTreeMap<ShardId, (bool, u64)>,
    /// The sizes of unanswered publishes. They are tracked only while there are limits.
    in_flight: BTreeMap<ConnId, BTreeMap<PacketId, u64>>,
    in_flight_bytes: u64,
    /// The sizes of the publishes in the request streams, by shard and sequence number. A request
    /// outlives its connection, and also carries retained QoS 0, so `in_flight` misses some of them.
    queued: BTreeMap<(ShardId, u64), u64>,
    queued_bytes: u64,
}

impl DiskSpaceAdmission {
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
        let used_bytes = self.in_flight_bytes.max(self.queued_bytes);
        (is_full && !deletes_retained(message)) || used_bytes + bytes_of(message) > credit_bytes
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

    /// Counts the publish in request `sequence` to `shard`, until the request is answered or abandoned.
    pub(super) fn on_queued(&mut self, shard: ShardId, sequence: u64, bytes: u64) {
        if !self.limits.is_empty() {
            self.queued.insert((shard, sequence), bytes);
            self.queued_bytes += bytes;
        }
    }

    /// Releases the bytes of an answered request.
    pub(super) fn on_dequeued(&mut self, shard: ShardId, sequence: u64) {
        self.queued_bytes -= self.queued.remove(&(shard, sequence)).unwrap_or(0);
    }

    /// Releases the bytes of all requests to `shard`, whose stream starts again.
    pub(super) fn on_stream_restart(&mut self, shard: ShardId) {
        self.queued.retain(|(to, _), _| *to != shard);
        self.queued_bytes = self.queued.values().sum();
    }
}

/// The bytes that a publish of `message` counts towards the limit on in-flight publishes.
pub(super) fn bytes_of(message: &Message) -> u64 {
    message.size() + ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::{ConnId, DiskSpaceAdmission, Instant, Message, ShardId, bytes_of};
    use crate::codec::packet::QoS;
    use crate::topic::TopicName;

    #[test]
    fn a_queued_publish_keeps_its_credit_after_its_connection_closes() {
        let message = Message::new(
            TopicName::parse("t".into()).expect("valid"),
            vec![0; 1_000].into(),
            QoS::AtLeastOnce,
        );
        let (shard, other, bytes) = (ShardId(0), ShardId(1), bytes_of(&message));
        let mut admission = DiskSpaceAdmission {
            limits: [(shard, (false, 2 * bytes))].into(),
            ..DiskSpaceAdmission::default()
        };
        let refuses =
            |admission: &DiskSpaceAdmission| admission.refuses(shard, None, &message, Instant::ZERO);
        for sequence in 1..=2 {
            assert!(!refuses(&admission));
            admission.on_queued(shard, sequence, bytes);
            admission.on_closed(ConnId(sequence));
        }
        assert!(refuses(&admission));
        admission.on_dequeued(other, 1);
        admission.on_stream_restart(other);
        assert!(refuses(&admission), "the stream of another shard releases nothing");
        admission.on_dequeued(shard, 1);
        assert!(!refuses(&admission));
        admission.on_queued(shard, 3, bytes);
        assert!(refuses(&admission));
        admission.on_stream_restart(shard);
        assert!(!refuses(&admission));
    }
}
