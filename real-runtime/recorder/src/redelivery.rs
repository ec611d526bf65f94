//! Tells Quorate's redeliveries from new readings with equal content.
//!
//! Each shard cycles through its own range of packet identifiers, and a resend keeps its identifier and
//! arrival time (`docs/internals/deliver.md`). So it suffices to remember the last delivery with each
//! identifier. A doubtful message counts as new, because a repeat is better than a loss.

use broker_core::ids::PacketId;
use xxhash_rust::xxh64::xxh64;

/// The size of the space of packet identifiers.
pub(crate) const IDENTIFIERS: usize = 1 << 16;
/// This many later deliveries in one range indicate that its identifiers have wrapped around. The smallest
/// range has 1,008 identifiers, and with the default window, a shard resends at most its last 528 messages.
const WRAP_DELIVERIES: usize = 1_000;

/// The identity of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryKey {
    id: u16,
    arrived_ms: i64,
    content_hash: u64,
}

impl DeliveryKey {
    pub(crate) const ENCODED_BYTES: usize = 18;

    pub(crate) fn new(id: PacketId, arrived_ms: i64, content: &[&[u8]]) -> Self {
        let content_hash = content.iter().fold(0, |seed, part| xxh64(part, seed));
        DeliveryKey { id: id.get(), arrived_ms, content_hash }
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.to_le_bytes());
        out.extend_from_slice(&self.arrived_ms.to_le_bytes());
        out.extend_from_slice(&self.content_hash.to_le_bytes());
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, rest) = bytes.split_first_chunk()?;
        let (arrived_ms, rest) = rest.split_first_chunk()?;
        Some(DeliveryKey {
            id: u16::from_le_bytes(*id),
            arrived_ms: i64::from_le_bytes(*arrived_ms),
            content_hash: u64::from_le_bytes(*rest.first_chunk()?),
        })
    }
}

/// The last stored delivery with each packet identifier.
pub(crate) struct RedeliveryFilter {
    /// Indexed by the identifier. The number gives the order of insertion.
    last: Vec<Option<(u64, DeliveryKey)>>,
    inserted: u64,
}

impl RedeliveryFilter {
    pub(crate) fn new() -> Self {
        RedeliveryFilter { last: vec![None; IDENTIFIERS], inserted: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.inserted == 0
    }

    pub(crate) fn insert(&mut self, delivery: DeliveryKey) {
        self.inserted += 1;
        self.last[usize::from(delivery.id)] = Some((self.inserted, delivery));
    }

    /// Whether `delivery`, which has the DUP flag, is stored already.
    pub(crate) fn contains(&self, delivery: DeliveryKey) -> bool {
        let index = usize::from(delivery.id);
        let Some((order, _)) = self.last[index].filter(|(_, last)| *last == delivery) else { return false };
        // A burst of equal messages can use an identifier twice within one millisecond. The rest of the range
        // was then stored in between, with that same time.
        let if_later = |slot: &Option<(u64, DeliveryKey)>| slot.filter(|(other, _)| *other > order);
        let below = self.last[..index].iter().rev().map_while(if_later);
        let above = self.last[index + 1..].iter().map_while(if_later);
        let mut burst = below.chain(above).filter(|(_, other)| other.arrived_ms == delivery.arrived_ms);
        burst.nth(WRAP_DELIVERIES).is_none()
    }

    /// Inserts encoded deliveries.
    pub(crate) fn replay(&mut self, log: &[u8]) {
        for delivery in log.chunks(DeliveryKey::ENCODED_BYTES).filter_map(DeliveryKey::decode) {
            self.insert(delivery);
        }
    }

    /// The shortest log that restores this state.
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        let mut deliveries: Vec<_> = self.last.iter().flatten().collect();
        deliveries.sort_by_key(|(order, _)| *order);
        let mut log = Vec::new();
        deliveries.into_iter().for_each(|(_, delivery)| delivery.encode(&mut log));
        log
    }
}
