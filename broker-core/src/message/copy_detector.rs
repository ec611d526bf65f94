//! Tells the retained messages that another broker sends again from newly published ones.
//!
//! A bridge needs the RETAIN flag of new messages too, so MQTT gives it no way to tell them from the copies
//! that a SUBSCRIBE fetches. But a fetch yields at most one copy for each topic, and the copies follow each
//! other without a pause. So the *first* retained message on each topic counts as the copy, until the other
//! broker pauses. If that message was new, the real copy follows it and counts as new instead.
//!
//! A mosquitto that connects to this site queues a further copy for each attempt to connect. For it, the
//! repetitions of that first message count as copies too.
//!
//! If the other broker has a backlog, the real copy follows that backlog, and repeats its last payload. Such a
//! [`RepeatedRetained`] is kept out of recordings: once for each topic of a fetch, and any number of times
//! for a connecting mosquitto.

use crate::base::time::{Duration, Instant};
use crate::codec::packet::Publish;
use crate::message::marks::RepeatedRetained;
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
pub(crate) enum RetainedCopyTiming {
    InBurst,
    Late,
    /// In the burst, after an equal message.
    Repeated(RepeatedRetained),
}

/// The fetches of one connection whose copies may still arrive.
#[derive(Debug, Default)]
pub(crate) struct RetainedCopyDetector {
    fetches: Vec<RetainedFetch>,
    /// The last time at which the other broker was certainly still sending.
    active_at: Instant,
    /// Whether the other broker's next message may be waiting for an acknowledgement.
    is_flow_controlled: bool,
    expects_repetitions: bool,
}

#[derive(Debug)]
struct RetainedFetch {
    filter: TopicFilter,
    since: Instant,
    arrival: RetainedCopyTiming,
    /// The topics that have had a retained message, by their hashes.
    seen: BTreeMap<u64, PayloadHashes>,
}

/// The hashes of a topic's retained payloads during one fetch.
#[derive(Debug)]
struct PayloadHashes {
    first: u64,
    latest: u64,
    /// How a repetition of `latest` is marked. `None` if no further copy is expected.
    repetition: Option<RepeatedRetained>,
}

impl PayloadHashes {
    /// Records the next payload, and returns its mark if it repeats the previous one.
    fn advance(&mut self, payload: u64, expects_repetitions: bool) -> Option<RepeatedRetained> {
        if std::mem::replace(&mut self.latest, payload) != payload {
            self.repetition = self.repetition.and(Some(RepeatedRetained::OfLater));
            return None;
        }
        if expects_repetitions { self.repetition } else { self.repetition.take() }
    }
}

impl RetainedCopyDetector {
    /// A detector for a broker that may send each copy several times.
    pub(crate) fn with_repetitions() -> Self {
        RetainedCopyDetector { expects_repetitions: true, ..RetainedCopyDetector::default() }
    }

    /// Records that the other broker is about to send its retained messages for `filter`.
    pub(crate) fn expect(&mut self, filter: &TopicFilter, now: Instant) {
        self.expire(now);
        self.fetches.retain(|fetch| fetch.filter != *filter);
        let (filter, seen) = (filter.clone(), BTreeMap::new());
        self.fetches.push(RetainedFetch { filter, since: now, arrival: RetainedCopyTiming::InBurst, seen });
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
    ) -> Option<RetainedCopyTiming> {
        if is_pipelined {
            self.active_at = now;
        }
        self.expire(now);
        let (mut arrival, mut is_first) = (None, false);
        for fetch in self.fetches.iter_mut().filter(|it| publish.retain && it.filter.matches_text(topic)) {
            let payload = xxh64(&publish.payload, 0);
            match fetch.seen.entry(xxh64(topic.as_bytes(), 0)) {
                Entry::Vacant(entry) => {
                    entry.insert(PayloadHashes {
                        first: payload,
                        latest: payload,
                        repetition: Some(RepeatedRetained::OfFirst),
                    });
                    (arrival, is_first) = (Some(fetch.arrival), true);
                    break;
                }
                Entry::Occupied(mut seen) if fetch.arrival == RetainedCopyTiming::InBurst => {
                    let repetition = seen.get_mut().advance(payload, self.expects_repetitions);
                    arrival = match self.expects_repetitions && seen.get().first == payload {
                        true => Some(RetainedCopyTiming::InBurst),
                        false => repetition.map(RetainedCopyTiming::Repeated).or(arrival),
                    };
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
                fetch.arrival = RetainedCopyTiming::Late;
            }
            pause < FETCH_PAUSE && age < FETCH_MAX && fetch.seen.len() < TOPICS_MAX
        });
    }
}
