//! Checks a run of the lab experiment, using only the history that its clients recorded.
//!
//! [`outstanding`] lists the acknowledgements, deliveries and device states that are missing but may still
//! arrive. The outcome [ledger] decides the last two. [`violations`] lists the violated requirements that no
//! later event can repair.
//!
//! # Requirements
//!
//! The run fails unless all of these hold. The outcome ledger decides the first three, after each phase and while
//! a single node is killed, hung or frozen:
//!
//! - An acknowledged message reaches each session and group that it is owed to, at both sites. QoS 0 counts as
//!   acknowledged once any subscriber has it. It is owed unless it was published before a subscriber's or the
//!   bridge's connection broke, or within 1.5 s after that. The same holds for QoS 2 in a group whose clean
//!   member ends. For a killed or frozen node, that time counts from the fault.
//! - Each dead device is shown as offline, and each connected one as online: at the loggers, the dashboards and
//!   in `$SYS`, and at the end in the retained messages and by the silence alerts.
//! - Each device that keeps trying is connected.
//! - The loggers receive QoS 1 and 2 in order, a dashboard sees no gap, and nobody is left with an outdated
//!   reading. No silence alert fires for a device that publishes.
//! - No durable session is lost, and no client of a healthy node is disconnected.
//! - No publish waits more than 10 s (`--deadline`) for its acknowledgement. For a moved device that counts from
//!   the fault; from leaving a frozen node; and after the power cut from its login, because the
//!   shared password cache is then empty.
//! - `quorate health` reports the hung disk.

mod findings;
mod ledger;
mod outages;
#[cfg(test)]
mod tests;

pub(super) use findings::{LabViolations, Rule};
pub(super) use outages::{moves, waits};

use super::history::{ClientIncident, DevicePayload, LabHistory, LinkState, SubscriberSession};
use super::roster::{Client, DeviceKind, Topic};
use broker_core::codec::QoS;
use outages::DeviceFailover;
use quorate_ledger::{ArrivalOrder, FinalSessionState, SequenceTracker};
use std::time::Duration;

const TOPICS: [Topic; 2] = [Topic::Presence, Topic::Reading];

/// The result of [`outstanding`].
pub(super) struct OutstandingDeliveries {
    pub(super) findings: LabViolations,
    /// The amounts that the ledger has judged and excepted.
    pub(super) summary: String,
}

/// The outstanding results of the messages that were first sent up to `cutoff`.
pub(super) fn outstanding(history: &LabHistory, cutoff: Duration) -> OutstandingDeliveries {
    let mut findings = LabViolations::default();
    let balance = ledger::check_readings(history, cutoff, &mut findings);
    let views = ledger::check_devices(history, cutoff, &mut findings);
    check_subscribed(history, &mut findings);
    for device in 0..history.devices.len() {
        check_acknowledged(history, device, cutoff, &mut findings);
    }
    // A member gets only a share of the messages, and QoS 0 may be lost in flight.
    let is_complete = |client: Client| !client.is_member() && client.subscription_qos() != QoS::AtMostOnce;
    for session in &history.sessions {
        if is_complete(session.client) && ledger::fate(history, session) == FinalSessionState::Connected {
            for source in sources(history, session) {
                check_current(history, session, source, cutoff, &mut findings);
            }
        }
    }
    let mut summary = format!("the ledger has judged {} deliveries and {views} device states", balance.owed);
    for (exception, count) in balance.excepted {
        summary += &format!("\n  {count} deliveries are not owed: {}", exception.text());
    }
    OutstandingDeliveries { findings, summary }
}

/// The violations up to `now` that no later event can repair. Silence alerts are due after `silence_limit`.
pub(super) fn violations(
    history: &LabHistory,
    now: Duration,
    deadline: Duration,
    silence_limit: Duration,
) -> LabViolations {
    let mut findings = LabViolations::default();
    for error in &history.errors {
        findings.add(Rule::NoClientError, error.to_string());
    }
    for disconnect in healthy_disconnects(history) {
        findings.add(Rule::HealthyNodeKeepsClients, disconnect.to_string());
    }
    check_deadline(history, now, deadline, &mut findings);
    for device in 0..history.devices.len() {
        check_alerts(history, device, silence_limit, &mut findings);
    }
    for session in &history.sessions {
        for source in sources(history, session) {
            match session.client {
                // Check the order only at the loggers, whose sessions are durable. A clean session can begin
                // between a message and the resend of an earlier one, and then sees them out of order.
                Client::Logger | Client::RemoteLogger => check_order(history, session, source, &mut findings),
                client if session.has_ended && !client.is_member() => {
                    check_gaps(history, session, source, &mut findings);
                }
                _ => {}
            }
        }
    }
    findings
}

/// The connections that were lost while their node was healthy.
pub(super) fn healthy_disconnects(history: &LabHistory) -> impl Iterator<Item = &ClientIncident> {
    history.disconnects.iter().filter(|disconnect| history.fault_at(disconnect.node, disconnect.at).is_none())
}

/// The devices and topics that match a filter of `session`.
fn sources(history: &LabHistory, session: &SubscriberSession) -> impl Iterator<Item = (usize, Topic)> {
    let all = (0..history.devices.len()).flat_map(|device| TOPICS.map(|topic| (device, topic)));
    all.filter(|(device, topic)| history.roster.matches(session.client, *device, *topic))
}

/// Checks that the clients other than devices are connected and subscribed, unless they wait for their node.
fn check_subscribed(history: &LabHistory, findings: &mut LabViolations) {
    for (&client, link) in history.running.iter().filter(|(client, _)| !matches!(client, Client::Device(_))) {
        let is_subscribed = |session: &SubscriberSession| {
            session.client == client && session.subscribed.is_some() && !session.has_ended
        };
        let is_ready = match link {
            LinkState::Trying(_) => false,
            LinkState::Connected(_) => history.sessions.iter().any(is_subscribed),
            LinkState::Absent => true,
        };
        if !is_ready {
            let failure = history.failed_connects.iter().rfind(|failure| failure.client == client);
            findings.add(Rule::Connected, failure.map_or(client.to_string(), ClientIncident::to_string));
        }
    }
}

fn check_acknowledged(history: &LabHistory, device: usize, cutoff: Duration, findings: &mut LabViolations) {
    if history.devices[device].is_powered_off {
        return;
    }
    for (number, message) in history.unacknowledged(device).filter(|(_, it)| it.sent <= cutoff) {
        let (payload, client) = (DevicePayload::new(message.topic, number), Client::Device(device));
        findings.add(Rule::Acknowledged, format!("`{payload}` of {client}"));
    }
}

/// Checks that the last message that `session` received on a topic is not outdated, which covers retained
/// messages. Whether a device is online at all is for the ledger to decide.
fn check_current(
    history: &LabHistory,
    session: &SubscriberSession,
    (device, topic): (usize, Topic),
    cutoff: Duration,
    findings: &mut LabViolations,
) {
    let publisher = &history.devices[device];
    let last = session.received[device].iter().copied().rfind(|payload| payload.topic() == topic);
    if topic == Topic::Presence
        && (publisher.is_powered_off || last.and_then(DevicePayload::number).is_none())
    {
        return;
    }
    let newest = publisher.messages.iter().rposition(|message| {
        message.topic == topic && message.sent <= cutoff && message.acknowledged.is_some()
    });
    if let Some(newest) = newest.filter(|newest| last.and_then(DevicePayload::number) < Some(*newest)) {
        let last = last.map_or("nothing".to_owned(), |last| format!("`{last}`"));
        let (client, expected, device) =
            (session.client, DevicePayload::new(topic, newest), Client::Device(device));
        let case = format!("{client} shows {last} instead of `{expected}` for {device}");
        findings.add_for(Rule::CurrentState, client.to_string(), case);
    }
}

fn check_deadline(history: &LabHistory, now: Duration, deadline: Duration, findings: &mut LabViolations) {
    let mut exempt_periods = vec![Vec::new(); history.devices.len()];
    for DeviceFailover { disconnect, outage, exempt } in moves(history, now) {
        if outage.saturating_sub(exempt.end - exempt.start) > deadline {
            findings.add(Rule::MovedInTime, format!("{outage:.1?} for {disconnect}"));
        }
        exempt_periods[disconnect.client.number()].push(exempt);
    }
    for (device, exempt) in exempt_periods.iter().enumerate() {
        for wait in waits(history, device, now).filter(|wait| outages::charged(wait, exempt) > deadline) {
            let (length, client, sent) = (wait.end - wait.start, Client::Device(device), wait.start);
            findings.add(Rule::AcknowledgedInTime, format!("{length:.1?} for {client}, from {sent:.1?}"));
        }
    }
}

/// Checks that no alert fired although the cluster had just acknowledged a reading. A device that a fault has
/// kept away is rightly reported, and so is one whose readings wait behind the bridge.
fn check_alerts(history: &LabHistory, number: usize, silence_limit: Duration, findings: &mut LabViolations) {
    let device = &history.devices[number];
    for &fired in device.alerts.iter().filter(|_| history.roster.kind(number) != DeviceKind::Remote) {
        let last = device.messages.iter().rfind(|message| {
            message.topic == Topic::Reading && message.acknowledged.is_some_and(|at| at < fired)
        });
        if let Some(last) = last.filter(|message| message.sent + silence_limit / 2 > fired) {
            let (client, sent) = (Client::Device(number), last.sent);
            findings
                .add(Rule::NoFalseAlert, format!("{client} at {fired:.1?}, after a reading at {sent:.1?}"));
        }
    }
}

/// Checks the order of first arrivals on a topic \[MQTT-4.6.0-5\]. QoS 1 allows duplicates. QoS 0 has no
/// order across a publisher's connections, because the publisher cannot know when a message has arrived.
fn check_order(
    history: &LabHistory,
    session: &SubscriberSession,
    (device, topic): (usize, Topic),
    findings: &mut LabViolations,
) {
    if history.roster.qos(device, topic) == QoS::AtMostOnce {
        return;
    }
    let mut sequence = SequenceTracker::default();
    for number in numbers(&session.received[device], topic) {
        if sequence.receive(number as u64) == ArrivalOrder::Late {
            let (payload, device) = (DevicePayload::new(topic, number), Client::Device(device));
            findings.add(Rule::Ordered, format!("`{payload}` of {device} at {}", session.client));
        }
    }
}

/// Checks a session that has ended. It may lack the last messages of a topic, but none between its SUBACK and
/// a message that it has received. \[MQTT-4.6.0-6\]
fn check_gaps(
    history: &LabHistory,
    session: &SubscriberSession,
    (device, topic): (usize, Topic),
    findings: &mut LabViolations,
) {
    let Some(subscribed) = session.subscribed else { return };
    let mut sequence = SequenceTracker::default();
    numbers(&session.received[device], topic).for_each(|number| _ = sequence.receive(number as u64));
    for number in sequence.missing(0..sequence.end()).flatten().map(|number| number as usize) {
        let message = history.devices[device].messages[number];
        if message.topic == topic && message.acknowledged.is_some() && message.sent >= subscribed {
            let (client, payload, sent) = (session.client, DevicePayload::new(topic, number), message.sent);
            let case = format!("{client} lacks `{payload}` of {}, from {sent:.1?}", Client::Device(device));
            findings.add_for(Rule::NoGap, client.to_string(), case);
        }
    }
}

fn numbers(received: &[DevicePayload], topic: Topic) -> impl Iterator<Item = usize> {
    received.iter().filter(move |payload| payload.topic() == topic).filter_map(|payload| payload.number())
}
