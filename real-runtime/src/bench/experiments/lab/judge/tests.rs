use super::{Rule, moves, outstanding, violations};
use crate::experiments::lab::history::DevicePayload::{Offline, Online, Reading};
use crate::experiments::lab::history::{
    ClientIncident, DevicePayload, FaultKind, FaultPeriod, LabHistory, LinkState, RunStage, SentMessage,
};
use crate::experiments::lab::roster::{Client, LabSpec, LabWorkload, Topic, WEATHER_STATION};
use broker_core::codec::QoS;
use quorate_ledger::PresenceEvent;
use std::time::Duration;

const END: Duration = Duration::from_secs(60);
const DEADLINE: Duration = Duration::from_secs(10);
const SILENCE_LIMIT: Duration = Duration::from_secs(20);

/// This and the following constants are indexes of sessions in the history of [`failover`].
const LOGGER: usize = 0;
const WORKER: usize = 1;
const ENDED_DASHBOARD: usize = 3;
const DASHBOARD: usize = 4;
const AUDITOR: usize = 5;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn incident(client: Client, node: usize, seconds: u64) -> ClientIncident {
    ClientIncident { client, node, at: at(seconds), cause: "connection reset".to_owned() }
}

/// A correct run. The first node is down from 10 s to 30 s. Device 0 and the dashboard of its room fail over,
/// and device 1 is powered off before its last reading is acknowledged.
fn failover() -> LabHistory {
    let mut history = LabHistory::new(LabSpec { workload: LabWorkload::Basic, devices: 2, rooms: 2 });
    let message = |(topic, sent, acknowledged): (Topic, u64, Option<u64>)| SentMessage {
        topic,
        sent: at(sent),
        acknowledged: acknowledged.map(at),
    };
    let (presence, reading) = (Topic::Presence, Topic::Reading);
    let moved = [
        (presence, 1, Some(2)),
        (reading, 1, Some(2)),
        (reading, 5, Some(6)),
        (reading, 9, Some(13)),
        (presence, 12, Some(13)),
        (reading, 12, Some(13)),
        (reading, 20, Some(21)),
    ];
    history.devices[0].messages = moved.map(message).into();
    history.devices[1].messages =
        [(presence, 1, Some(2)), (reading, 1, Some(2)), (reading, 9, None)].map(message).into();
    history.running.insert(Client::Device(0), LinkState::Connected(1));
    history.power_off(1);
    history.faults.push(FaultPeriod { kind: FaultKind::Kill, node: 0, began: at(10), ended: Some(at(30)) });
    history.disconnects = vec![incident(Client::Device(0), 0, 11), incident(Client::Dashboard(0), 0, 11)];

    let mut session = |client, subscribed, received: [&[DevicePayload]; 2]| {
        let index = history.begin_session(client);
        history.sessions[index].subscribed = Some(at(subscribed));
        history.sessions[index].received = received.map(Vec::from).into();
        history.running.insert(client, LinkState::Connected(1));
    };
    let before = [Online(0), Reading(1), Reading(2), Reading(3)];
    let after = [Offline, Reading(2), Reading(3), Online(4), Reading(5), Reading(6)];
    session(Client::Logger, 0, [&[&before[..], &after].concat(), &[Online(0), Reading(1), Offline]]);
    session(Client::Worker(0), 0, [&[Reading(1), Reading(3), Reading(6)], &[]]);
    session(Client::Worker(1), 0, [&[Reading(2), Reading(5)], &[Reading(1)]]);
    session(Client::Dashboard(0), 0, [&before[..3], &[Online(0)]]);
    session(Client::Dashboard(0), 14, [&[Online(4), Reading(5), Reading(6)], &[Online(0), Offline]]);
    session(Client::Auditor(0), 50, [&[Online(4), Reading(6)], &[Offline, Reading(2)]]);
    history.sessions[ENDED_DASHBOARD].has_ended = true;
    history
}

/// The rules that [`failover`] violates after `change`.
fn violated(change: impl FnOnce(&mut LabHistory)) -> Vec<Rule> {
    let mut history = failover();
    change(&mut history);
    rules(&history)
}

fn rules(history: &LabHistory) -> Vec<Rule> {
    let mut findings = outstanding(history, END).findings;
    findings.extend(&violations(history, END, DEADLINE, SILENCE_LIMIT));
    let mut rules: Vec<Rule> = findings.cases().map(|(rule, ..)| rule).collect();
    rules.dedup();
    rules
}

fn without(session: usize, device: usize, lost: DevicePayload) -> Vec<Rule> {
    violated(|history| history.sessions[session].received[device].retain(|payload| *payload != lost))
}

#[test]
fn a_correct_failover_passes_and_is_timed_from_the_fault() {
    assert_eq!(violated(|_| {}), []);
    assert_eq!(moves(&failover(), END).map(|moved| moved.outage).collect::<Vec<_>>(), [at(3)]);
}

#[test]
fn a_lost_message_fails_for_each_kind_of_subscriber() {
    assert_eq!(without(LOGGER, 0, Reading(3)), [Rule::Delivered]);
    assert_eq!(without(LOGGER, 0, Online(0)), [Rule::Delivered]);
    assert_eq!(without(WORKER, 0, Reading(6)), [Rule::Delivered]);
    assert_eq!(without(DASHBOARD, 0, Reading(6)), [Rule::Delivered, Rule::CurrentState]);
    assert_eq!(without(ENDED_DASHBOARD, 0, Reading(1)), [Rule::NoGap]);
}

#[test]
fn messages_after_the_cutoff_are_not_owed_yet() {
    let mut history = failover();
    history.sessions[LOGGER].received[0].pop();
    assert!(outstanding(&history, at(19)).findings.is_empty());
    let findings = outstanding(&history, at(20)).findings.to_string();
    assert!(
        findings.contains("deliveries: 1\n    logger, published with QoS 1: 1; the first: 'logger' never"),
        "{findings}"
    );
}

#[test]
fn a_missing_or_outdated_retained_message_fails() {
    assert_eq!(without(DASHBOARD, 0, Online(4)), [Rule::DeviceState]);
    assert_eq!(without(AUDITOR, 1, Reading(2)), [Rule::CurrentState]);
    for outdated in [Online(0), Reading(5)] {
        assert_eq!(violated(|it| it.sessions[AUDITOR].received[0].push(outdated)), [Rule::CurrentState]);
    }
}

#[test]
fn a_missing_or_late_will_fails() {
    for session in [LOGGER, DASHBOARD, AUDITOR] {
        assert_eq!(without(session, 1, Offline), [Rule::DeviceState]);
        assert_eq!(violated(|it| it.sessions[session].received[0].push(Offline)), [Rule::DeviceState]);
    }
}

#[test]
fn reordered_readings_fail() {
    assert_eq!(violated(|history| history.sessions[LOGGER].received[0].swap(1, 2)), [Rule::Ordered]);
}

#[test]
fn a_disconnect_fails_unless_its_node_is_faulty_at_that_time() {
    for (node, seconds) in [(1, 11), (0, 9), (0, 31)] {
        let rules = violated(|history| history.disconnects.push(incident(Client::Logger, node, seconds)));
        assert_eq!(rules, [Rule::HealthyNodeKeepsClients], "node {node} at {seconds} s");
    }
}

#[test]
fn a_slow_move_or_acknowledgement_fails() {
    let acknowledged = |number: usize, time: Option<u64>| {
        violated(|history| history.devices[0].messages[number].acknowledged = time.map(at))
    };
    assert_eq!(acknowledged(5, Some(20)), []);
    assert_eq!(acknowledged(5, Some(21)), [Rule::MovedInTime]);
    assert_eq!(acknowledged(6, Some(31)), [Rule::AcknowledgedInTime]);
    assert_eq!(acknowledged(5, None), [Rule::Acknowledged, Rule::AcknowledgedInTime, Rule::MovedInTime]);
}

#[test]
fn a_client_that_does_not_return_fails() {
    assert_eq!(
        violated(|it| it.running.extend([(Client::Device(0), LinkState::Trying(at(11)))])),
        [Rule::Connected]
    );
    assert_eq!(violated(|history| history.sessions[DASHBOARD].subscribed = None), [Rule::Connected]);
    assert_eq!(violated(|it| it.errors.push(incident(Client::Logger, 0, 11))), [Rule::NoClientError]);
}

#[test]
fn the_deadline_counts_from_leaving_a_frozen_node_and_from_the_login_after_a_power_cut() {
    // The device loses its connection at 11 s, and has its CONNACK at 12 s.
    for (kind, limit) in [(FaultKind::Kill, 20), (FaultKind::Freeze, 21), (FaultKind::PowerCut, 22)] {
        for (time, expected) in [(limit, &[][..]), (limit + 1, &[Rule::MovedInTime])] {
            let mut rules = violated(|history| {
                history.faults[0].kind = kind;
                history.devices[0].messages[5].acknowledged = Some(at(time));
            });
            rules.retain(|rule| *rule != Rule::AcknowledgedInTime);
            assert_eq!(rules, expected, "{kind:?}, acknowledged at {time} s");
        }
    }
}

#[test]
fn a_break_counts_from_the_fault_only_if_the_connection_was_open_then() {
    let mut history = failover();
    let detected_ms =
        |history: &LabHistory, node, from, to| history.detection_time(node, &(at(from)..at(to))).as_millis();
    assert_eq!(detected_ms(&history, Some(0), 1, 25), 11_500);
    assert_eq!(detected_ms(&history, None, 1, 25), 11_500);
    assert_eq!(detected_ms(&history, Some(1), 1, 25), 26_500);
    assert_eq!(detected_ms(&history, Some(0), 20, 25), 26_500);
    history.faults[0].kind = FaultKind::HungDisk;
    assert_eq!(detected_ms(&history, Some(0), 1, 25), 26_500);
}

#[test]
fn findings_that_are_known_are_not_reported_again() {
    let mut history = failover();
    history.sessions[LOGGER].received[1].pop();
    let known = outstanding(&history, END).findings;
    history.sessions[AUDITOR].received[1].remove(0);
    let new = outstanding(&history, END).findings.without(&known);
    let expected = "device 'device-1' has died, but the retained state at auditor-0 does not show it";
    assert_eq!(new.log(), format!("wrong device states: {expected}\n"));
}

/// A run of the full workload in which `device` has published one reading at 20 s. Only the logger has
/// received it, and not the `others`, whose sessions follow the logger's.
fn one_reading(device: usize, others: &[Client]) -> LabHistory {
    let mut history = LabHistory::new(LabSpec::new(LabWorkload::Full, 30));
    let acknowledged = (history.roster.qos(device, Topic::Reading) != QoS::AtMostOnce).then_some(at(20));
    history.devices[device].messages.push(SentMessage { topic: Topic::Reading, sent: at(20), acknowledged });
    for &client in [Client::Logger].iter().chain(others) {
        let session = history.begin_session(client);
        history.sessions[session].subscribed = Some(at(0));
    }
    history.sessions[LOGGER].received[device].push(Reading(0));
    history
}

const QOS2_DEVICE: usize = 2;
const QOS0_DEVICE: usize = 4;
const SLEEPER: Client = Client::Device(6);

#[test]
fn queued_qos0_is_owed_from_the_detection_of_the_last_break() {
    for client in [Client::Recorder(0), Client::DurableMember(QoS::AtMostOnce, 0), Client::RemoteLogger] {
        let mut history = one_reading(QOS0_DEVICE, &[client]);
        history.sessions[1].last_break = Some(at(19));
        assert_eq!(rules(&history), [Rule::Delivered], "{client}");
        history.bridge_break = Some(at(20));
        assert_eq!(rules(&history).is_empty(), client == Client::RemoteLogger, "{client}");
        history.sessions[1].last_break = Some(at(20));
        assert_eq!(rules(&history), [], "{client}");
    }
}

#[test]
fn a_failed_member_does_not_excuse_later_readings_of_its_group() {
    let qos = QoS::ExactlyOnce;
    let mut history = one_reading(QOS2_DEVICE, &[Client::CleanMember(qos, 0), Client::DurableMember(qos, 1)]);
    (history.sessions[1].has_ended, history.sessions[1].last_break) = (true, Some(at(19)));
    assert_eq!(rules(&history), [Rule::Delivered]);
    history.sessions[1].received[QOS2_DEVICE].push(Reading(0));
    assert_eq!(rules(&history), []);
}

#[test]
fn a_sleeping_device_is_owed_its_queue_once_it_stays_awake() {
    let mut history = one_reading(WEATHER_STATION, &[SLEEPER]);
    assert_eq!(rules(&history), []);
    history.stage = RunStage::Healed;
    assert_eq!(rules(&history), [Rule::Delivered, Rule::CurrentState]);
}

#[test]
fn a_dead_device_needs_its_disconnected_event_and_its_silence_alert() {
    let mut history = one_reading(0, &[]);
    history.power_off(0);
    history.sessions[LOGGER].received[0].push(Offline);
    history.devices[0].events.push(PresenceEvent { connected_at: 1, is_disconnected: false });
    assert_eq!(rules(&history), [Rule::DeviceState]);
    history.devices[0].events.push(PresenceEvent { connected_at: 1, is_disconnected: true });
    assert_eq!(rules(&history), []);
    history.stage = RunStage::Healed;
    assert_eq!(rules(&history), [Rule::DeviceState]);
    (history.devices[0].is_reported_silent, history.devices[0].alerts) = (true, vec![at(40)]);
    assert_eq!(rules(&history), []);
    history.devices[0].alerts = vec![at(25)];
    assert_eq!(rules(&history), [Rule::NoFalseAlert]);
}
