//! Checks a run of the lab experiment, using only the history that its clients recorded.
//!
//! [`outstanding`] lists the acknowledgements and deliveries that are missing but may still arrive.
//! [`violations`] lists the violated requirements that no later event can repair.

use super::history::{Client, History, Incident, Payload, Session, Topic};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// A requirement of the lab.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    Connected,
    Acknowledged,
    Delivered,
    CurrentState,
    Ordered,
    HealthyNodeKeepsClients,
    AcknowledgedInTime,
    MovedInTime,
    NoClientError,
}

/// For each violated rule, the number of cases and a description of the first.
#[derive(Debug, Default)]
pub(super) struct Findings(BTreeMap<Rule, (usize, String)>);

/// A failover of a device: it lost its connection to a faulty node, and has to reconnect.
pub(super) struct Move<'a> {
    pub(super) disconnect: &'a Incident,
    /// The time from the start of the fault to the PUBACK of the first reading on a new connection.
    pub(super) outage: Duration,
}

/// The outstanding deliveries of the messages that were first sent up to `cutoff`.
pub(super) fn outstanding(history: &History, cutoff: Duration) -> Findings {
    let mut findings = Findings::default();
    check_connected(history, &mut findings);
    for device in 0..history.devices.len() {
        check_publisher(history, device, cutoff, &mut findings);
        for session in history.sessions.iter().filter(|session| !is_worker(session)) {
            for topic in [Topic::Presence, Topic::Reading] {
                if history.matches(session.client, device, topic) {
                    check_deliveries(history, session, (device, topic), cutoff, &mut findings);
                    check_state(history, session, (device, topic), cutoff, &mut findings);
                }
            }
        }
    }
    findings
}

/// The violations up to `now` that no later event can repair.
pub(super) fn violations(history: &History, now: Duration, deadline: Duration) -> Findings {
    let mut findings = Findings::default();
    for error in &history.errors {
        findings.add(Rule::NoClientError, || error.to_string());
    }
    for disconnect in healthy_disconnects(history) {
        findings.add(Rule::HealthyNodeKeepsClients, || disconnect.to_string());
    }
    for Move { disconnect, outage } in moves(history, now).filter(|moved| moved.outage > deadline) {
        findings.add(Rule::MovedInTime, || format!("{outage:.1?} for {disconnect}"));
    }
    for device in 0..history.devices.len() {
        for (sent, wait) in waits(history, device, now).filter(|(_, wait)| *wait > deadline) {
            let client = Client::Device(device);
            findings.add(Rule::AcknowledgedInTime, || format!("{wait:.1?} for {client}, from {sent:.1?}"));
        }
        // Check the order only at the logger, whose session is durable. A clean session can begin between a
        // message and the resend of an earlier one, and then sees them out of order.
        for session in history.sessions.iter().filter(|session| session.client == Client::Logger) {
            check_order(session, device, &mut findings);
        }
    }
    findings
}

/// The connections that were lost while their node was healthy.
pub(super) fn healthy_disconnects(history: &History) -> impl Iterator<Item = &Incident> {
    history.disconnects.iter().filter(|disconnect| history.fault_at(disconnect).is_none())
}

/// The failovers of all devices. The outage of an unfinished failover lasts until `now`.
pub(super) fn moves(history: &History, now: Duration) -> impl Iterator<Item = Move<'_>> {
    history.disconnects.iter().filter_map(move |disconnect| {
        let Client::Device(device) = disconnect.client else { return None };
        let (device, fault) = (&history.devices[device], history.fault_at(disconnect)?);
        let mut later = device.messages.iter().filter(|message| message.sent > disconnect.at);
        let published = later.find(|message| message.topic == Topic::Reading).and_then(|it| it.acknowledged);
        let until = published.or((!device.is_powered_off).then_some(now))?;
        Some(Move { disconnect, outage: until - fault.began })
    })
}

/// For each message of `device`, the time of its first transmission and its wait for PUBACK.
pub(super) fn waits(
    history: &History,
    device: usize,
    now: Duration,
) -> impl Iterator<Item = (Duration, Duration)> {
    let device = &history.devices[device];
    device.messages.iter().filter_map(move |message| {
        let until = message.acknowledged.or((!device.is_powered_off).then_some(now))?;
        Some((message.sent, until - message.sent))
    })
}

fn is_worker(session: &Session) -> bool {
    matches!(session.client, Client::Worker(_))
}

fn check_connected(history: &History, findings: &mut Findings) {
    for (&client, node) in &history.running {
        let is_subscribed = |session: &Session| {
            session.client == client && session.subscribed.is_some() && !session.has_ended
        };
        let is_ready = match client {
            Client::Device(_) => true,
            _ => history.sessions.iter().any(is_subscribed),
        };
        if node.is_none() || !is_ready {
            let failure = || history.failed_connects.iter().rfind(|failure| failure.client == client);
            findings.add(Rule::Connected, || failure().map_or(client.to_string(), Incident::to_string));
        }
    }
}

/// Checks that the messages of `device` are acknowledged, and that the shared group has its readings.
fn check_publisher(history: &History, device: usize, cutoff: Duration, findings: &mut Findings) {
    let (client, publisher) = (Client::Device(device), &history.devices[device]);
    let workers = history.sessions.iter().filter(|session| is_worker(session));
    let shared: Vec<Payload> = workers.flat_map(|worker| &worker.received[device]).copied().collect();
    for (number, message) in publisher.messages.iter().enumerate().filter(|(_, it)| it.sent <= cutoff) {
        let payload = Payload::new(message.topic, number);
        if message.acknowledged.is_none() {
            if !publisher.is_powered_off {
                findings.add(Rule::Acknowledged, || format!("`{payload}` of {client}"));
            }
        } else if message.topic == Topic::Reading && !shared.contains(&payload) {
            findings.add(Rule::Delivered, || format!("the shared group lacks `{payload}` of {client}"));
        }
    }
}

/// Checks that `session` has the acknowledged messages that were sent after its SUBACK.
fn check_deliveries(
    history: &History,
    session: &Session,
    (device, topic): (usize, Topic),
    cutoff: Duration,
    findings: &mut Findings,
) {
    let Some(subscribed) = session.subscribed else { return };
    let received = &session.received[device];
    // A session that has ended may lack the last messages of a topic, but has no gap [MQTT-4.6.0-6].
    let owed_below = match session.has_ended {
        true => numbers(received, topic).max().unwrap_or(0),
        false => usize::MAX,
    };
    for (number, message) in history.devices[device].messages.iter().enumerate().take(owed_below) {
        let is_owed = message.topic == topic
            && message.acknowledged.is_some()
            && (subscribed..=cutoff).contains(&message.sent);
        let payload = Payload::new(topic, number);
        if is_owed && !received.contains(&payload) {
            let (client, device, sent) = (session.client, Client::Device(device), message.sent);
            findings
                .add(Rule::Delivered, || format!("{client} lacks `{payload}` of {device}, from {sent:.1?}"));
        }
    }
}

/// Checks that the last message that `session` received on a topic is the device's current state. That covers
/// retained messages and will messages, including a late will message that marks a device as offline after it
/// has reconnected.
fn check_state(
    history: &History,
    session: &Session,
    (device, topic): (usize, Topic),
    cutoff: Duration,
    findings: &mut Findings,
) {
    if session.has_ended {
        return;
    }
    let publisher = &history.devices[device];
    let last = session.received[device].iter().copied().rfind(|payload| payload.topic() == topic);
    let (expected, is_current) = if topic == Topic::Presence && publisher.is_powered_off {
        (Payload::Offline, last == Some(Payload::Offline))
    } else {
        let newest = publisher.messages.iter().rposition(|message| {
            message.topic == topic && message.sent <= cutoff && message.acknowledged.is_some()
        });
        let Some(newest) = newest else { return };
        (Payload::new(topic, newest), last.and_then(Payload::number) >= Some(newest))
    };
    if !is_current {
        findings.add(Rule::CurrentState, || {
            let last = last.map_or("nothing".to_owned(), |last| format!("`{last}`"));
            format!("{} shows {last} instead of `{expected}` for {}", session.client, Client::Device(device))
        });
    }
}

/// Checks the order of first arrivals on each topic \[MQTT-4.6.0-5\]. QoS 1 allows duplicates.
fn check_order(session: &Session, device: usize, findings: &mut Findings) {
    for topic in [Topic::Presence, Topic::Reading] {
        let mut seen = Vec::new();
        for number in numbers(&session.received[device], topic) {
            if let Err(index) = seen.binary_search(&number) {
                if index < seen.len() {
                    let (payload, device) = (Payload::new(topic, number), Client::Device(device));
                    findings.add(Rule::Ordered, || format!("`{payload}` of {device} at {}", session.client));
                }
                seen.insert(index, number);
            }
        }
    }
}

fn numbers(received: &[Payload], topic: Topic) -> impl Iterator<Item = usize> {
    received.iter().filter(move |payload| payload.topic() == topic).filter_map(|payload| payload.number())
}

impl Findings {
    fn add(&mut self, rule: Rule, describe: impl FnOnce() -> String) {
        self.0.entry(rule).or_insert_with(|| (0, describe())).0 += 1;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of cases in which `rule` is violated.
    pub(super) fn count(&self, rule: Rule) -> usize {
        self.0.get(&rule).map_or(0, |(count, _)| *count)
    }
}

/// One line for each rule, each preceded by a line break.
impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (rule, (count, first)) in &self.0 {
            let cases = match rule {
                Rule::Connected => "clients that are not connected or not subscribed",
                Rule::Acknowledged => "unacknowledged messages",
                Rule::Delivered => "missing deliveries",
                Rule::CurrentState => "outdated presence states or readings",
                Rule::Ordered => "reordered messages",
                Rule::HealthyNodeKeepsClients => "disconnects at a healthy node",
                Rule::AcknowledgedInTime => "late acknowledgements",
                Rule::MovedInTime => "moved devices that published too late",
                Rule::NoClientError => "lost sessions or unexpected packets",
            };
            write!(f, "\n  {cases}: {count}; the first: {first}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
