//! The trace of a run. It hashes every event into one number, so that two runs can be compared. On
//! request, it also keeps the events, which are needed to show the first divergence and to draw a
//! timeline.

use crate::rng::mix;
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The hash of a run's trace. Equal runs have equal hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TraceHash(pub u64);

impl fmt::Display for TraceHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// An event of the trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// The time of the event.
    pub at: Instant,
    /// The kind of event.
    pub kind: &'static str,
    /// The identifiers and quantities of the event. A node is identified by its index in the
    /// topology.
    pub numbers: Vec<u64>,
    /// The bytes that were sent or written.
    pub bytes: Vec<u8>,
    /// The hash of the trace up to here.
    pub hash: u64,
}

impl fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TraceEvent { at, kind, numbers, bytes, hash } = self;
        let micros = at.as_micros();
        write!(f, "{micros:>10}us {kind} {numbers:?} {} bytes {hash:016x}", bytes.len())
    }
}

/// Hashes events as they happen.
#[derive(Debug)]
pub(crate) struct TraceHasher {
    hash: u64,
    count: u64,
    events: Option<Vec<TraceEvent>>,
}

impl TraceHasher {
    /// An empty trace. With `keeps_events`, it keeps every event, and not only the hash.
    pub(crate) fn new(keeps_events: bool) -> Self {
        TraceHasher { hash: 0, count: 0, events: keeps_events.then(Vec::new) }
    }

    /// Hashes one event: its time, its kind, its `numbers` (identifiers and draw counts) and its
    /// bytes.
    #[inline]
    pub(crate) fn event(&mut self, at: Instant, kind: &'static str, numbers: &[u64], bytes: &[u8]) {
        self.count += 1;
        let mut hash = fold(self.hash, at.as_nanos());
        hash = fold_bytes(hash, kind.as_bytes());
        for number in numbers {
            hash = fold(hash, *number);
        }
        self.hash = fold_bytes(hash, bytes);
        if let Some(events) = &mut self.events {
            let (numbers, bytes) = (numbers.to_vec(), bytes.to_vec());
            events.push(TraceEvent { at, kind, numbers, bytes, hash: self.hash });
        }
    }

    /// The number of events so far.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The hash of all events, and the events if they were kept.
    pub(crate) fn finish(self) -> (TraceHash, Option<Vec<TraceEvent>>) {
        (TraceHash(mix(self.hash ^ self.count)), self.events)
    }
}

#[inline]
fn fold(hash: u64, word: u64) -> u64 {
    (hash.rotate_left(5) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[inline]
pub(crate) fn fold_bytes(hash: u64, bytes: &[u8]) -> u64 {
    let (words, tail) = bytes.as_chunks::<8>();
    let hash = words.iter().fold(hash, |hash, word| fold(hash, u64::from_le_bytes(*word)));
    let last = match bytes.last_chunk::<8>() {
        Some(end) if !tail.is_empty() => u64::from_le_bytes(*end) >> (64 - 8 * tail.len()),
        _ => tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    fold(fold(hash, last), bytes.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::{Instant, TraceHasher};

    fn hash_of(events: &[(u64, &'static str, &[u64], &[u8])]) -> u64 {
        let mut trace = TraceHasher::new(false);
        for (at, kind, numbers, bytes) in events {
            trace.event(Instant::from_nanos(*at), kind, numbers, bytes);
        }
        trace.finish().0.0
    }

    #[test]
    fn every_field_of_an_event_affects_the_hash() {
        let base = hash_of(&[(1, "a", &[1, 2], b"xyz")]);
        assert_eq!(base, hash_of(&[(1, "a", &[1, 2], b"xyz")]));
        for other in [
            hash_of(&[(2, "a", &[1, 2], b"xyz")]),
            hash_of(&[(1, "b", &[1, 2], b"xyz")]),
            hash_of(&[(1, "a", &[2, 1], b"xyz")]),
            hash_of(&[(1, "a", &[1, 2], b"xyz\0")]),
            hash_of(&[(1, "a", &[1, 2], b"xyz"), (1, "", &[], b"")]),
        ] {
            assert_ne!(base, other);
        }
    }
}
