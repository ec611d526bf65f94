//! Tells the retained messages that another broker sends again from newly published ones.
//!
//! A bridge needs the RETAIN flag of new messages too, so MQTT gives it no way to tell them from the copies
//! that a SUBSCRIBE fetches. But a fetch yields at most one copy for each topic, and the copies follow each
//! other without a pause. So the *first* retained message on each topic counts as the copy, until the other
//! broker pauses. If that message was new, the real copy follows it and counts as new instead.
//!
//! A mosquitto that connects to this site queues a further copy for each attempt to connect. For it, the
//! repetitions of that first message count as copies too.

use crate::base::time::{Duration, Instant};
use crate::codec::packet::Publish;
use crate::topic::TopicFilter;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use xxhash_rust::xxh64::xxh64;

/// The pause that ends the burst of copies, and the longest burst.
const BURST_PAUSE: Duration = Duration::from_secs(2);
const BURST_MAX: Duration = Duration::from_secs(60);

/// The same for copies that a bad link or a long backlog has delayed.
const FETCH_PAUSE: Duration = Duration::from_secs(30);
const FETCH_MAX: Duration = Duration::from_secs(600);

/// Bounds the memory of one fetch. Further topics count as new.
const TOPICS_MAX: usize = 1 << 20;

/// When a presumed copy has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    InBurst,
    Late,
}

/// The fetches of one connection whose copies may still arrive.
#[derive(Debug, Default)]
pub(crate) struct CopyDetector {
    fetches: Vec<Fetch>,
    /// The last time at which the other broker was certainly still sending.
    active_at: Instant,
    /// Whether the other broker's next message may be waiting for an acknowledgement.
    is_flow_controlled: bool,
    expects_repetitions: bool,
}

#[derive(Debug)]
struct Fetch {
    filter: TopicFilter,
    since: Instant,
    arrival: Arrival,
    /// The hashes of the topics that have had a retained message, each with the hash of its first payload.
    seen: BTreeMap<u64, u64>,
}

impl CopyDetector {
    /// A detector for a broker that may send each copy several times.
    pub(crate) fn with_repetitions() -> Self {
        CopyDetector { expects_repetitions: true, ..CopyDetector::default() }
    }

    /// Records that the other broker is about to send its retained messages for `filter`.
    pub(crate) fn expect(&mut self, filter: &TopicFilter, now: Instant) {
        self.expire(now);
        self.fetches.retain(|fetch| fetch.filter != *filter);
        let (filter, seen) = (filter.clone(), BTreeMap::new());
        self.fetches.push(Fetch { filter, since: now, arrival: Arrival::InBurst, seen });
        (self.active_at, self.is_flow_controlled) = (now, true);
    }

    /// Records a SUBACK, or the acknowledgement of a message. The wait for it was no pause.
    pub(crate) fn on_answer(&mut self, now: Instant) {
        if self.is_flow_controlled {
            self.active_at = now;
        }
    }

    /// Returns `None` for a new message. `is_pipelined` tells whether an earlier packet is unanswered.
    pub(crate) fn on_publish(
        &mut self,
        topic: &str,
        publish: &Publish,
        is_pipelined: bool,
        now: Instant,
    ) -> Option<Arrival> {
        if is_pipelined {
            self.active_at = now;
        }
        self.expire(now);
        let (mut arrival, mut is_first) = (None, false);
        for fetch in self.fetches.iter_mut().filter(|it| publish.retain && it.filter.matches_text(topic)) {
            let payload = xxh64(&publish.payload, 0);
            match fetch.seen.entry(xxh64(topic.as_bytes(), 0)) {
                Entry::Vacant(entry) => {
                    entry.insert(payload);
                    (arrival, is_first) = (Some(fetch.arrival), true);
                    break;
                }
                Entry::Occupied(first) if self.expects_repetitions && *first.get() == payload => {
                    arrival = (fetch.arrival == Arrival::InBurst).then_some(Arrival::InBurst);
                }
                Entry::Occupied(_) => {}
            }
        }
        // A repetition alone does not prolong the burst, because a live sensor may report a constant value.
        self.is_flow_controlled = is_pipelined || is_first;
        self.on_answer(now);
        // A deletion is never stored, so it is no copy.
        arrival.filter(|_| !publish.payload.is_empty())
    }

    fn expire(&mut self, now: Instant) {
        let pause = now.saturating_since(self.active_at);
        self.fetches.retain_mut(|fetch| {
            let age = now.saturating_since(fetch.since);
            if pause >= BURST_PAUSE || age >= BURST_MAX {
                fetch.arrival = Arrival::Late;
            }
            pause < FETCH_PAUSE && age < FETCH_MAX && fetch.seen.len() < TOPICS_MAX
        });
    }
}
