//! Follows a client's messages: the gaps in their sequence numbers, and their acknowledgements.

use super::activity::ClientActivity;
use super::baseline::list;
use crate::history::{Event, Record, quote};
use crate::schedule::{FaultKind, Side};
use broker_core::codec::Packet;
use broker_core::codec::packet::Publish;
use broker_core::ids::PacketId;
use bytes::Bytes;
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct ReadingChecker {
    /// The field with the sequence number.
    field: Option<String>,
    topics: BTreeMap<String, ReadingSequence>,
    /// The packet identifier and history index of each topic's last message, until it is acknowledged.
    unacknowledged: BTreeMap<String, (PacketId, usize)>,
    pub(super) has_acknowledgement: bool,
    /// Describes the first reading with which a sequence began again.
    reset: Option<String>,
}

/// A violation, and its remedy.
type ReadingLoss = (String, &'static str);

#[derive(Default)]
struct ReadingSequence {
    /// The lowest number that the client has sent.
    start: Option<u64>,
    /// The payload with that number, and its packet identifier until it is acknowledged.
    first: Option<(Bytes, Option<PacketId>)>,
    /// The numbers that have reached the broker, or that the client had to discard.
    arrived: BTreeSet<u64>,
    /// The other numbers that the client has sent with QoS 1 or 2.
    in_flight: BTreeSet<u64>,
    has_qos_0: bool,
    /// The highest number that the client has sent, as it was written and after [`Self::unwrapped`].
    highest_written: u64,
    highest: u64,
}

impl ReadingSequence {
    /// Continues the numbers of an 8-bit or 16-bit counter beyond its overflow. The first overflow must follow the
    /// counter's highest value and fill no gap, because it could otherwise be a duplicate or a late reading.
    fn unwrapped(&self, number: u64) -> u64 {
        let Some(range) = [1 << 8, 1 << 16].into_iter().find(|it| self.highest_written.max(number) < *it)
        else {
            return number;
        };
        let fills_gap = self.start <= Some(number) && !self.arrived.contains(&number);
        let step_max = match (self.highest + 1).cmp(&range) {
            Ordering::Greater => range / 2,
            Ordering::Equal if !fills_gap => range / 16,
            _ => return number,
        };
        number + (self.highest + step_max).saturating_sub(number) / range * range
    }
}

impl ReadingChecker {
    pub(super) fn new(field: Option<String>) -> Self {
        ReadingChecker { field, ..ReadingChecker::default() }
    }

    pub(super) fn has_numbers(&self) -> bool {
        !self.topics.is_empty()
    }

    /// Whether enough readings have arrived for a gap to show.
    pub(super) fn has_series(&self) -> bool {
        self.topics.values().map(|it| it.arrived.len()).sum::<usize>() > 1
    }

    /// The history index of a message that is the last of its topic, and has no acknowledgement.
    pub(super) fn unacknowledged(&self) -> Option<usize> {
        self.unacknowledged.values().map(|(_, index)| *index).min()
    }

    /// Follows the last record of `history`.
    pub(super) fn observe(&mut self, history: &[Record], activity: &ClientActivity) {
        let index = history.len() - 1;
        let record = &history[index];
        match &record.event {
            Event::Sent { by: Side::Client, packet: Packet::Publish(publish), .. } => {
                let Some(topic) = activity.topic_of(record.conn, publish) else { return };
                self.unacknowledged.extend(publish.id.map(|id| (topic.to_owned(), (id, index))));
                self.on_sent(topic, publish);
            }
            // The client must discard the messages of a lost session. [MQTT-3.2.2-5]
            Event::Fault(fault) if fault.kind == FaultKind::LoseSession => {
                self.topics.values_mut().for_each(|it| it.arrived.append(&mut it.in_flight));
            }
            Event::Restarted => self.topics.values_mut().for_each(|it| it.first = None),
            _ => {}
        }
        if let Some((_, Packet::Publish(publish))) = record.forwarded_to_broker(history)
            && let Some(number) = self.number(publish)
            && let Some(sequence) =
                activity.topic_of(record.conn, publish).and_then(|it| self.topics.get_mut(it))
        {
            let number = sequence.unwrapped(number);
            sequence.in_flight.remove(&number);
            sequence.arrived.insert(number);
        }
        if let Some((_, Packet::PubAck(ack) | Packet::PubRec(ack))) = record.forwarded_to_client(history) {
            self.has_acknowledgement = true;
            self.unacknowledged.retain(|_, (id, _)| *id != ack.id);
            for (_, awaited) in self.topics.values_mut().filter_map(|it| it.first.as_mut()) {
                awaited.take_if(|id| *id == ack.id);
            }
        }
    }

    fn number(&self, publish: &Publish) -> Option<u64> {
        sequence_number(self.field.as_ref()?, &publish.payload)
    }

    fn on_sent(&mut self, topic: &str, publish: &Publish) {
        let Some(number) = self.number(publish) else { return };
        let sequence = self.topics.entry(topic.to_owned()).or_default();
        sequence.highest_written = sequence.highest_written.max(number);
        let number = sequence.unwrapped(number);
        sequence.highest = sequence.highest.max(number);
        sequence.has_qos_0 |= publish.id.is_none();
        sequence.in_flight.extend(publish.id.map(|_| number));
        if sequence.start.is_none_or(|start| number < start) {
            (sequence.start, sequence.first) = (Some(number), Some((publish.payload.clone(), publish.id)));
        } else if sequence.start == Some(number)
            && sequence.arrived.len() > 1
            && matches!(&sequence.first, Some((payload, None)) if *payload != publish.payload)
        {
            self.reset.get_or_insert_with(|| {
                format!("the numbers of {} began again at {number}, which hides gaps", quote(topic))
            });
        }
    }

    pub(super) fn reset(&self) -> Option<ReadingLoss> {
        Some((self.reset.clone()?, "use one counter, which continues after a reconnect or a restart"))
    }

    /// Describes the missing numbers of the first topic that has any.
    pub(super) fn gaps(&self) -> Option<ReadingLoss> {
        let all: BTreeSet<u64> = self.topics.values().flat_map(|it| &it.arrived).copied().collect();
        // If no number occurs twice, the topics may share one counter.
        let is_shared = all.len() == self.topics.values().map(|it| it.arrived.len()).sum::<usize>();
        self.topics.iter().find_map(|(topic, sequence)| {
            let (start, last) = (sequence.start?, *sequence.arrived.last()?);
            let arrived = if is_shared { &all } else { &sequence.arrived };
            // A status topic may quote another topic's number, so a sequence needs two numbers in a row.
            let (mut next, mut gaps, mut is_counting) = (start, Vec::new(), self.topics.len() == 1);
            for number in arrived.range(start..).copied().take_while(|it| *it <= last) {
                gaps.extend((number > next).then(|| (next, number - 1)));
                is_counting |= number == next && number > start;
                next = number.saturating_add(1);
            }
            let missing: u64 = gaps.iter().map(|(from, to)| to - from + 1).sum();
            let ranges = gaps
                .iter()
                .map(|(from, to)| if from == to { from.to_string() } else { format!("{from} to {to}") });
            let ranges = list(ranges).filter(|_| is_counting)?;
            let was_sent = |(from, to): &(u64, u64)| sequence.in_flight.range(from..=to).next().is_some();
            let change = if sequence.has_qos_0 {
                "publish with QoS 1 in a persistent session, and keep each reading until it is acknowledged"
            } else if gaps.iter().any(was_sent) {
                "a reading was sent, but neither acknowledged nor sent again. Use a persistent session and one \
                 client object, or check the result of each publish and retry"
            } else {
                "these readings were never sent. Queue the readings while disconnected, check the result of each \
                 publish, and keep each reading until it is acknowledged"
            };
            let (all, topic) = (next - start, quote(topic));
            Some((format!("{missing} of {all} readings of {topic} never reached the broker: {ranges}"), change))
        })
    }
}

/// The value of `field`: a path in JSON such as `meta.seq`, the name in `seq=7`, or a column from 1.
pub(crate) fn sequence_number(field: &str, payload: &[u8]) -> Option<u64> {
    let text = str::from_utf8(payload).ok()?;
    if let Ok(json @ Value::Object(_)) = serde_json::from_str(text) {
        let value = field.split('.').try_fold(&json, |value, key| value.get(key))?;
        return value.as_u64().or_else(|| value.as_str()?.parse().ok());
    }
    let mut columns = text.split([',', ';', ' ', '\t', '\r', '\n', '[', ']']).filter(|it| !it.is_empty());
    let value = match field.parse::<usize>() {
        Ok(column) => columns.nth(column.checked_sub(1)?),
        Err(_) => columns.find_map(|it| it.strip_prefix(field)?.strip_prefix('=')),
    };
    // InfluxDB's line protocol marks an integer with `i`.
    value?.trim_end_matches('i').parse().ok()
}
