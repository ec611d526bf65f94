//! Compares the numbered messages that a logger was sent with those that it has stored.

use super::baseline::{SPAN_MIN, list};
use crate::checks::{Check, Results};
use crate::history::{Event, Record};
use crate::payload::Payload;
use crate::schedule::{Kind, Side};
use broker_core::codec::Packet;
use std::collections::{BTreeMap, HashMap, HashSet};

/// A numbered message that the broker has sent.
#[derive(Clone, Copy)]
struct Delivery {
    /// The history index of its first PUBLISH, or of its acknowledgement.
    index: usize,
    state: State,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    /// The broker may send the message again.
    InFlight,
    Acknowledged,
    SentWithQos0,
}

/// For each state of a missing message, its description and the remedy. `None` stands for an unsent message.
const CAUSES: [(Option<State>, &str, &str); 3] = [
    (
        Some(State::Acknowledged),
        "acknowledged",
        "commit or flush each message before acknowledging it, and do not truncate the file at a start",
    ),
    (Some(State::SentWithQos0), "sent with QoS 0", "subscribe with QoS 1, in a persistent session"),
    (
        None,
        "not queued while the client was offline",
        "use a fixed identifier, QoS 1 and a persistent session, with MQTT 5 a Session Expiry Interval",
    ),
];

/// Whether the logger should have stored any message of a finished run. If not, its file may not exist.
pub(crate) fn is_exercised(history: &[Record], payload: &Payload) -> bool {
    deliveries(history, payload).iter().flat_map(BTreeMap::values).any(|it| it.state != State::InFlight)
}

/// Judges a finished run. `listing` is the output of the user's command.
pub(crate) fn judge(history: &[Record], payload: &Payload, listing: &[u8], results: &mut Results) {
    let words = listing.split(|byte| !byte.is_ascii_digit());
    let stored: HashSet<u64> = words.filter_map(|word| str::from_utf8(word).ok()?.parse().ok()).collect();
    let mut topics = deliveries(history, payload);
    // A logger may also subscribe to topics that it never stores, such as commands.
    let is_logged = |topic: &BTreeMap<u64, Delivery>| topic.keys().any(|number| stored.contains(number));
    let has_stored = topics.iter().any(is_logged);
    topics.retain(|topic| !has_stored || is_logged(topic));
    let has_lost_queue =
        history.iter().any(|it| matches!(it.event, Event::Fault(fault) if fault.kind == Kind::LoseSession));

    let mut owed: Vec<(u64, Option<Delivery>)> = Vec::new();
    for topic in &topics {
        let last = topic.iter().rfind(|(_, it)| it.state != State::InFlight);
        let (Some(first), Some((last, _))) = (topic.keys().next(), last) else { continue };
        let messages = (*first..=*last).map(|number| (number, topic.get(&number).copied()));
        owed.extend(messages.filter(|(_, it)| it.map_or(!has_lost_queue, |it| it.state != State::InFlight)));
    }
    if owed.is_empty() {
        return;
    }
    let missing: Vec<_> = owed.iter().filter(|(number, _)| !stored.contains(number)).collect();
    let count = |state| missing.iter().filter(|(_, it)| it.map(|it| it.state) == state).count();
    let found = CAUSES.into_iter().filter(|(state, ..)| count(*state) > 0);
    let causes = list(found.clone().map(|(state, cause, _)| format!("{} {cause}", count(state))));
    let Some((causes, (.., change))) = causes.zip(found.max_by_key(|(state, ..)| count(*state))) else {
        return results.pass(Check::StoreEveryMessage);
    };
    let hint = if has_stored { "" } else { ". The command of --stored printed none of the numbers" };
    let (count, all, first) = (missing.len(), owed.len(), missing[0].0);
    let message = format!("{count} of {all} messages are not stored ({causes}); the first is {first}{hint}");
    let first = missing.iter().find_map(|(_, it)| it.map(|it| it.index));
    let evidence: Vec<usize> = first.into_iter().chain([history.len() - 1]).collect();
    results.fail_with(Check::StoreEveryMessage, &evidence, message, change);
}

/// The deliveries of each topic, by their numbers.
fn deliveries(history: &[Record], payload: &Payload) -> Vec<BTreeMap<u64, Delivery>> {
    let end = history[history.len() - 1].at;
    let (mut all, mut in_flight) = (BTreeMap::new(), HashMap::new());
    for (index, record) in history.iter().enumerate() {
        if let Event::Sent { by: Side::Broker, packet: Packet::Publish(publish), .. } = &record.event
            && let Some(number) = payload.number_in(&publish.payload)
        {
            // Only time shows that a client has processed a message with QoS 0.
            let is_done = publish.id.is_none() && record.at + SPAN_MIN * 2 <= end;
            let state = if is_done { State::SentWithQos0 } else { State::InFlight };
            all.entry(number).or_insert(Delivery { index, state });
            in_flight.extend(publish.id.map(|id| ((record.conn, id), number)));
        }
        if let Some((index, Packet::PubAck(ack) | Packet::PubComp(ack))) = record.forwarded_to_broker(history)
            && let Some(number) = in_flight.remove(&(record.conn, ack.id))
        {
            all.insert(number, Delivery { index, state: State::Acknowledged });
        }
        // A QoS 2 exchange can continue on a later connection.
        if let Some((_, Packet::PubRel(ack))) = record.forwarded_to_client(history)
            && let Some(number) = (1..=record.conn).rev().find_map(|conn| in_flight.remove(&(conn, ack.id)))
        {
            in_flight.insert((record.conn, ack.id), number);
        }
    }
    let mut topics: BTreeMap<u64, BTreeMap<u64, Delivery>> = BTreeMap::new();
    for (number, delivery) in all {
        topics.entry(number / Payload::NUMBERS_PER_TOPIC).or_default().insert(number, delivery);
    }
    topics.into_values().collect()
}
