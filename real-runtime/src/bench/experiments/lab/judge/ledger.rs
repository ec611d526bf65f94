//! Enters the lab's history into the outcome ledger, which decides losses and wrong device states.

use super::findings::{LabViolations, Rule};
use crate::experiments::lab::history::{DevicePayload, LabHistory, LinkState, RunStage, SubscriberSession};
use crate::experiments::lab::roster::{Client, DeviceKind, Topic};
use quorate_ledger::{
    DeliveryLedger, DeliveryTotals, DeviceState, FinalSessionState, PresenceLedger, Reading, SubscriberLog,
    Subscription,
};
use std::time::Duration;

/// Adds the missing deliveries of the messages that were first sent up to `cutoff`.
pub(super) fn check_readings(
    history: &LabHistory,
    cutoff: Duration,
    findings: &mut LabViolations,
) -> DeliveryTotals {
    let (roster, mut readings) = (history.roster, DeliveryLedger::default());
    // The indexes of each device's messages in the ledger.
    let mut indexes = Vec::new();
    for (device, publisher) in history.devices.iter().enumerate() {
        let first = readings.published.len();
        for message in publisher.messages.iter().take_while(|message| message.sent <= cutoff) {
            let sites = 0..=usize::from(roster.is_full());
            readings.published.push(Reading {
                publisher: Client::Device(device).to_string(),
                topics: sites.map(|site| (site, roster.topic(device, message.topic))).collect(),
                qos: roster.qos(device, message.topic) as u8,
                queues_qos0: roster.is_full(),
                sent_at: message.sent,
                is_acknowledged: message.acknowledged.is_some(),
                ..Reading::default()
            });
        }
        indexes.push(first..readings.published.len());
    }
    // A session that has ended matters only for its group.
    for session in history.sessions.iter().filter(|it| !it.has_ended || it.client.is_member()) {
        let received = session.received.iter().zip(&indexes).flat_map(|(payloads, indexes)| {
            payloads.iter().filter_map(|payload| indexes.clone().nth(payload.number()?))
        });
        readings.consumers.push(SubscriberLog { received: received.collect(), ..consumer(history, session) });
    }
    let balance = readings.balance();
    for loss in &balance.losses {
        let receiver = loss.group.as_ref().unwrap_or(&readings.consumers[loss.consumer].name);
        let subject = format!("{receiver}, published with QoS {}", readings.published[loss.reading].qos);
        findings.add_for(Rule::Delivered, subject, readings.describe(loss));
    }
    balance
}

/// Adds the devices that cannot connect, and the views that show a wrong state. Returns the number of
/// entries in views that were judged.
pub(super) fn check_devices(history: &LabHistory, cutoff: Duration, findings: &mut LabViolations) -> usize {
    let (roster, mut devices) = (history.roster, PresenceLedger::default());
    let listeners =
        history.sessions.iter().filter(|session| fate(history, session) == FinalSessionState::Connected);
    let listeners: Vec<_> = listeners.map(|session| (session, view(session.client))).collect();
    for (number, device) in history.devices.iter().enumerate() {
        let Some(state) = state(history, number, cutoff) else { continue };
        let (client, name) = (Client::Device(number), Client::Device(number).to_string());
        devices.set_state(&name, state);
        for (session, view) in &listeners {
            if roster.matches(session.client, number, Topic::Presence) {
                let last = session.received[number].iter().rfind(|it| it.topic() == Topic::Presence);
                devices.show(&name, view, last.map(|payload| *payload != DevicePayload::Offline));
            }
        }
        if roster.is_full() {
            let view = ["`$SYS`", "`$SYS` at the second site"][roster.site(client)];
            devices.show(&name, view, None);
            device.events.iter().for_each(|event| devices.on_event(&name, view, *event));
        }
        if history.stage == RunStage::Healed && roster.room_of(number) < roster.watched_rooms() {
            devices.show(&name, "the silence rule", Some(!device.is_reported_silent));
        }
    }
    for misreport in devices.misreports() {
        match &misreport.view {
            Some((view, _)) => {
                let devices = if misreport.state == DeviceState::Dead { "dead" } else { "connected" };
                findings.add_for(
                    Rule::DeviceState,
                    format!("{view}, {devices} devices"),
                    misreport.to_string(),
                );
            }
            None => {
                let mut failures = history.failed_connects.iter();
                let last = failures.rfind(|failure| failure.client.to_string() == misreport.device);
                let cause = last.map_or(String::new(), |failure| format!(" ({failure})"));
                findings.add(Rule::Connected, format!("{misreport}{cause}"));
            }
        }
    }
    devices.judged_views()
}

/// Whether the session has ended, may still hold messages, or must have delivered them.
pub(super) fn fate(history: &LabHistory, session: &SubscriberSession) -> FinalSessionState {
    let is_absent = match history.roster.is(session.client, DeviceKind::Sleeper) {
        true => history.stage == RunStage::Faults,
        false => history.running.get(&session.client) == Some(&LinkState::Absent),
    };
    match (session.has_ended, is_absent) {
        (true, _) => FinalSessionState::Ended,
        (false, true) => FinalSessionState::Pending,
        (false, false) => FinalSessionState::Connected,
    }
}

fn consumer(history: &LabHistory, session: &SubscriberSession) -> SubscriberLog {
    let (roster, client) = (history.roster, session.client);
    let subscription = |filter| Subscription {
        filter,
        qos: client.subscription_qos() as u8,
        granted_at: session.subscribed,
        ..Subscription::default()
    };
    let site = roster.site(client);
    SubscriberLog {
        name: client.to_string(),
        site,
        is_durable: client.is_durable(),
        fate: fate(history, session),
        subscriptions: roster.filters(client).into_iter().map(subscription).collect(),
        // QoS 0 crosses the bridge only towards the second site.
        last_break: session.last_break.max(history.bridge_break.filter(|_| site > 0)),
        ..SubscriberLog::default()
    }
}

/// The true state of `device`. One that has not started or that may be asleep has none.
fn state(history: &LabHistory, device: usize, cutoff: Duration) -> Option<DeviceState> {
    if history.devices[device].is_powered_off {
        return Some(DeviceState::Dead);
    }
    let may_sleep = history.roster.kind(device) == DeviceKind::Sleeper && history.stage == RunStage::Faults;
    match *history.running.get(&Client::Device(device))? {
        LinkState::Trying(since) if since <= cutoff => Some(DeviceState::Trying),
        _ if may_sleep => None,
        LinkState::Connected(_) => Some(DeviceState::Connected),
        LinkState::Trying(_) | LinkState::Absent => Some(DeviceState::Trying),
    }
}

fn view(client: Client) -> String {
    match client {
        Client::Auditor(_) => format!("the retained state at {client}"),
        _ => client.to_string(),
    }
}
