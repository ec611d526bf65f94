use super::{Rule, moves, outstanding, violations};
use crate::experiments::lab::history::Payload::{Offline, Online, Reading};
use crate::experiments::lab::history::{Client, Fault, History, Incident, Message, Payload, Topic};
use std::time::Duration;

const END: Duration = Duration::from_secs(60);
const DEADLINE: Duration = Duration::from_secs(10);

/// This and the following constants are indexes of sessions in the history of [`failover`].
const LOGGER: usize = 0;
const WORKER: usize = 1;
const ENDED_DASHBOARD: usize = 3;
const DASHBOARD: usize = 4;
const AUDITOR: usize = 5;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn incident(client: Client, node: usize, seconds: u64) -> Incident {
    Incident { client, node, at: at(seconds), cause: "connection reset".to_owned() }
}

/// A correct run. The first node is down from 10 s to 30 s. Device 0 and the dashboard of its room fail over,
/// and device 1 is powered off before its last reading is acknowledged.
fn failover() -> History {
    let mut history = History::new(2, 2);
    let message = |(topic, sent, acknowledged): (Topic, u64, Option<u64>)| Message {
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
    history.running.insert(Client::Device(0), Some(1));
    history.power_off(1);
    history.faults.push(Fault { node: 0, began: at(10), ended: Some(at(30)) });
    history.disconnects = vec![incident(Client::Device(0), 0, 11), incident(Client::Dashboard(0), 0, 11)];

    let mut session = |client, subscribed, received: [&[Payload]; 2]| {
        let index = history.begin_session(client);
        history.sessions[index].subscribed = Some(at(subscribed));
        history.sessions[index].received = received.map(Vec::from).into();
        history.running.insert(client, Some(1));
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
fn violated(change: impl FnOnce(&mut History)) -> Vec<Rule> {
    let mut history = failover();
    change(&mut history);
    outstanding(&history, END)
        .0
        .into_keys()
        .chain(violations(&history, END, DEADLINE).0.into_keys())
        .collect()
}

fn without(session: usize, device: usize, lost: Payload) -> Vec<Rule> {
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
    assert_eq!(without(ENDED_DASHBOARD, 0, Reading(1)), [Rule::Delivered]);
}

#[test]
fn messages_after_the_cutoff_are_not_owed_yet() {
    let mut history = failover();
    history.sessions[LOGGER].received[0].pop();
    assert!(outstanding(&history, at(19)).is_empty());
    let findings = outstanding(&history, at(20)).to_string();
    assert!(
        findings.contains("deliveries: 1; the first: logger lacks `reading 6` of device-0"),
        "{findings}"
    );
}

#[test]
fn a_missing_or_outdated_retained_message_fails() {
    assert_eq!(without(DASHBOARD, 0, Online(4)), [Rule::CurrentState]);
    assert_eq!(without(AUDITOR, 1, Reading(2)), [Rule::CurrentState]);
    for outdated in [Online(0), Reading(5)] {
        assert_eq!(violated(|it| it.sessions[AUDITOR].received[0].push(outdated)), [Rule::CurrentState]);
    }
}

#[test]
fn a_missing_or_late_will_fails() {
    for session in [LOGGER, DASHBOARD, AUDITOR] {
        assert_eq!(without(session, 1, Offline), [Rule::CurrentState]);
        assert_eq!(violated(|it| it.sessions[session].received[0].push(Offline)), [Rule::CurrentState]);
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
    assert_eq!(violated(|it| it.running.extend([(Client::Device(0), None)])), [Rule::Connected]);
    assert_eq!(violated(|history| history.sessions[DASHBOARD].subscribed = None), [Rule::Connected]);
    assert_eq!(violated(|it| it.errors.push(incident(Client::Logger, 0, 11))), [Rule::NoClientError]);
}
