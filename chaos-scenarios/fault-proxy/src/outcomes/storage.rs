//! Compares the numbered messages that a logger was sent with those that it has stored.

use super::baseline::{SPAN_MIN, list};
use super::remedies;
use crate::checks::{Check, Results};
use crate::history::{Event, Record};
use crate::payload::{Payload, UNEXPECTED};
use crate::schedule::{FaultKind, Side};
use broker_core::codec::Packet;
use quorate_common::noun::counted;
use std::collections::{BTreeMap, HashMap};

/// A numbered message that the broker has sent.
#[derive(Clone, Copy)]
struct NumberedDelivery {
    /// The history index of its first PUBLISH, or of its acknowledgement.
    index: usize,
    state: DeliveryState,
    /// The number of times that the broker has sent it.
    copies: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum DeliveryState {
    /// The broker may send the message again, or the message had the unexpected payload.
    InFlight,
    Acknowledged,
    SentWithQos0,
}

/// The description of each state of a missing message. `None` stands for an unsent message.
const CAUSES: [(Option<DeliveryState>, &str); 3] = [
    (Some(DeliveryState::Acknowledged), "acknowledged"),
    (Some(DeliveryState::SentWithQos0), "sent with QoS 0"),
    (None, "not queued while the client was offline"),
];

const ACKNOWLEDGED_EARLY: &str = "commit or flush each message before acknowledging it, with Paho before on_message \
    returns. If the program does that, its library acknowledges earlier. aiomqtt always does, so use Paho's \
    on_message or manual_ack instead";
const LOST_AT_RESTART: &str = "nothing from before the last restart is stored. Append to the file instead of \
    replacing it, and commit or flush each message before acknowledging it";
/// Fewer numbers with surplus rows may be those of a summary line, such as the last stored number.
const SURPLUS_MIN: usize = 3;

/// Whether the logger should have stored any message of a finished run. If not, its file may not exist.
pub(crate) fn is_exercised(history: &[Record], payload: &Payload) -> bool {
    deliveries(history, payload)
        .iter()
        .flat_map(BTreeMap::values)
        .any(|it| it.state != DeliveryState::InFlight)
}

/// Judges a finished run. `listing` is the output of the user's command.
pub(crate) fn judge(history: &[Record], payload: &Payload, listing: &[u8], results: &mut Results) {
    let mut stored: HashMap<u64, u64> = HashMap::new();
    let words = listing.split(|byte| !byte.is_ascii_digit());
    for number in words.filter_map(|word| str::from_utf8(word).ok()?.parse().ok()) {
        *stored.entry(number).or_default() += 1;
    }
    let mut topics = deliveries(history, payload);
    judge_duplicates(history, &topics, &stored, results);
    // A logger may also subscribe to topics that it never stores, such as commands.
    let is_logged =
        |topic: &BTreeMap<u64, NumberedDelivery>| topic.keys().any(|number| stored.contains_key(number));
    let has_stored = topics.iter().any(is_logged);
    topics.retain(|topic| !has_stored || is_logged(topic));
    let has_lost_queue = history
        .iter()
        .any(|it| matches!(it.event, Event::Fault(fault) if fault.kind == FaultKind::LoseSession));

    let mut owed: Vec<(u64, Option<NumberedDelivery>)> = Vec::new();
    for topic in &topics {
        let last = topic.iter().rfind(|(_, it)| it.state != DeliveryState::InFlight);
        let (Some(first), Some((last, _))) = (topic.keys().next(), last) else { continue };
        let messages = (*first..=*last).map(|number| (number, topic.get(&number).copied()));
        owed.extend(
            messages.filter(|(_, it)| it.map_or(!has_lost_queue, |it| it.state != DeliveryState::InFlight)),
        );
    }
    if owed.is_empty() {
        return;
    }
    let missing: Vec<_> = owed.iter().filter(|(number, _)| !stored.contains_key(number)).collect();
    let count = |state| missing.iter().filter(|(_, it)| it.map(|it| it.state) == state).count();
    let found = CAUSES.into_iter().filter(|(state, ..)| count(*state) > 0);
    let causes = list(found.clone().map(|(state, cause)| format!("{} {cause}", count(state))));
    let Some((causes, (state, _))) = causes.zip(found.max_by_key(|(state, ..)| count(*state))) else {
        return results.pass(Check::StoreEveryMessage);
    };
    let restart = history.iter().rposition(|it| matches!(it.event, Event::Restarted)).unwrap_or(0);
    let earlier = Vec::from_iter(owed.iter().filter(|(_, it)| it.is_some_and(|it| it.index < restart)));
    let is_lost_at_restart =
        earlier.len() >= SURPLUS_MIN && earlier.iter().all(|(number, _)| !stored.contains_key(number));
    let change = match state {
        Some(DeliveryState::Acknowledged) if is_lost_at_restart => LOST_AT_RESTART.to_owned(),
        Some(DeliveryState::Acknowledged) => ACKNOWLEDGED_EARLY.to_owned(),
        _ => remedies::keep_session(history, remedies::subscribes_with_qos_0(history)),
    };
    let hint = if has_stored { "" } else { ". The command of --stored printed none of the numbers" };
    let (count, all, first) = (missing.len(), owed.len(), missing[0].0);
    let message = format!("{count} of {all} messages are not stored ({causes}); the first is {first}{hint}");
    let first = missing.iter().find_map(|(_, it)| it.map(|it| it.index));
    let evidence: Vec<usize> = first.into_iter().chain([history.len() - 1]).collect();
    results.fail_with(Check::StoreEveryMessage, &evidence, message, &change);
}

/// Fails if the logger stored messages more often than it got them. `stored` counts the occurrences of each number.
fn judge_duplicates(
    history: &[Record],
    topics: &[BTreeMap<u64, NumberedDelivery>],
    stored: &HashMap<u64, u64>,
    results: &mut Results,
) {
    let mut surplus = Vec::new();
    for topic in topics {
        let found = || topic.iter().filter_map(|(number, it)| Some((*number, *it, *stored.get(number)?)));
        // A row may show its number several times.
        let Some(per_row) = found().map(|(.., count)| count).min() else { continue };
        results.duplicate_rows += found().map(|(.., count)| count / per_row - 1).sum::<u64>();
        let rows = found().map(|(number, delivery, count)| (number, delivery, count / per_row));
        surplus.extend(rows.filter(|(_, delivery, rows)| *rows > delivery.copies));
        results.pass(Check::StoreOnce);
    }
    if let Some((number, delivery, rows)) = surplus.first().filter(|_| surplus.len() >= SURPLUS_MIN) {
        let message = format!(
            "{} messages are stored more often than the broker sent them; the first is {number}, with {rows} rows \
             for {}",
            surplus.len(),
            counted(delivery.copies, "PUBLISH packet")
        );
        results.fail(Check::StoreOnce, &[delivery.index, history.len() - 1], message);
    }
}

/// The deliveries of each topic, by their numbers.
fn deliveries(history: &[Record], payload: &Payload) -> Vec<BTreeMap<u64, NumberedDelivery>> {
    let end = history[history.len() - 1].at;
    let (mut all, mut in_flight) = (BTreeMap::<u64, NumberedDelivery>::new(), HashMap::new());
    for (index, record) in history.iter().enumerate() {
        if let Event::Sent { by: Side::Broker, packet: Packet::Publish(publish), .. } = &record.event
            && let Some(number) = payload.number_in(&publish.payload)
        {
            // Only time shows that a client has processed a message with QoS 0.
            let is_done = publish.id.is_none() && record.at + SPAN_MIN * 2 <= end;
            let state = if is_done { DeliveryState::SentWithQos0 } else { DeliveryState::InFlight };
            all.entry(number).or_insert(NumberedDelivery { index, state, copies: 0 }).copies += 1;
            in_flight.extend(publish.id.map(|id| ((record.conn, id), number)));
        }
        if let Some(Packet::Publish(publish)) = record.packet()
            && let Some(number) =
                publish.payload.strip_prefix(UNEXPECTED).and_then(|it| payload.number_in(it))
        {
            all.insert(number, NumberedDelivery { index, state: DeliveryState::InFlight, copies: 1 });
        }
        if let Some((index, Packet::PubAck(ack) | Packet::PubComp(ack))) = record.forwarded_to_broker(history)
            && let Some(number) = in_flight.remove(&(record.conn, ack.id))
        {
            all.entry(number).and_modify(|it| (it.index, it.state) = (index, DeliveryState::Acknowledged));
        }
        // A QoS 2 exchange can continue on a later connection.
        if let Some((_, Packet::PubRel(ack))) = record.forwarded_to_client(history)
            && let Some(number) = (1..=record.conn).rev().find_map(|conn| in_flight.remove(&(conn, ack.id)))
        {
            in_flight.insert((record.conn, ack.id), number);
        }
    }
    let mut topics: BTreeMap<u64, BTreeMap<u64, NumberedDelivery>> = BTreeMap::new();
    for (number, delivery) in all {
        topics.entry(number / Payload::NUMBERS_PER_TOPIC).or_default().insert(number, delivery);
    }
    topics.into_values().collect()
}
