//! Counts the work inside packets, frames and log records, for the CPU model.

use broker_core::internal::architecture::federated;
use broker_core::internal::inspect::MemberRecord;
use broker_core::internal::replication::local;
use broker_core::membership::META;
use broker_core::wal::WalRecord;

/// The body of each MQTT packet that begins in `bytes`, which starts at a packet boundary. The last may be
/// incomplete.
pub(crate) fn packets(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (_, rest) = std::mem::take(&mut bytes).split_first()?;
        let Some(last) = rest.iter().take(4).position(|byte| byte & 0x80 == 0) else { return Some(bytes) };
        let (digits, rest) = rest.split_at(last + 1);
        let length = digits.iter().rev().fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
        let body;
        (body, bytes) = rest.split_at(length.min(rest.len()));
        Some(body)
    })
}

/// The number of MQTT packets that begin in `bytes`, which starts at a packet boundary.
pub(super) fn packet_count(bytes: &[u8]) -> f64 {
    packets(bytes).count() as f64
}

/// The number of MQTT packets in a frame. Only the frames of federated nodes have any.
pub(super) fn forwarded_count(frame: &[u8]) -> f64 {
    federated::describe_frame(frame).map_or(0.0, |(_, packets)| packet_count(packets))
}

/// The number of session queues whose progress a WAL record stores.
pub(super) fn queue_count(record: &WalRecord) -> f64 {
    // Raft's own entries are not entries of a shard.
    let of_entry = |bytes: &[u8]| local::decode_entry(bytes).map_or(0, |entry| entry.op.progress().count());
    let count: usize = match MemberRecord::decode(record) {
        Ok(MemberRecord::Update { group, entries, .. }) if group != META => {
            entries.iter().map(|entry| of_entry(&entry.data)).sum()
        }
        Ok(_) => 0,
        // A record of an unreplicated node is a single entry.
        Err(_) => of_entry(&record.body),
    };
    count as f64
}
