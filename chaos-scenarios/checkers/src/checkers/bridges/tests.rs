use super::retained::BRIDGE_RETAINED;
use super::{BRIDGE_MAPPING, BRIDGE_STATE, DEAD_LETTER_JUSTIFIED};
use crate::checkers::delivery::NO_ACKNOWLEDGED_LOSS;
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};
use crate::checkers::order::PUBLISH_ORDER;
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::history::{BridgeEvent, ClientIndex, DeadLetterAction, EventKind, MessageId, Packet, Publish};
use sim::scenario::{BridgeCommand, FaultKind};

const STATES: [&str; 2] = ["$SYS/broker/connection/site2/state", "$SYS/broker/connection/site2-remote/state"];

/// A connected bridge that forwards `up/#` as `north/up/#` with QoS 1, a client at its own site, and a
/// subscriber at the remote site.
fn sites() -> (HistoryBuilder, ClientIndex, ClientIndex) {
    let mut builder = HistoryBuilder::of_cluster();
    let [client, local, remote] = ["link", "local", "remote"].map(|name| builder.durable(name));
    builder.scenario.clients[remote.index()].nodes = vec![NodeId(3)];
    builder.scenario.fault(0, 0, FaultKind::BridgedSites { remote_nodes: 1, client, both_dial: false });
    let (outgoing, remote_prefix) = (vec!["up/#".to_owned()], "north/".to_owned());
    builder.scenario.fault(
        0,
        0,
        FaultKind::BridgeRules { outgoing, incoming: vec![], remote_prefix, qos: QOS1 },
    );
    builder.subscribes(remote, "#", QOS2);
    builder.subscribes(local, STATES[0], QOS0);
    builder.wait_ms(3_000);
    connects(&mut builder);
    (builder, local, remote)
}

fn connects(builder: &mut HistoryBuilder) {
    let event = Event::BridgeConnected { bridge: "site2".to_owned(), address: String::new() };
    builder.emits(event);
}

fn dead_letter(builder: &mut HistoryBuilder, tag: MessageId, fate: DeadLetterAction) {
    let (topic, tag, reason) = ("up/a".into(), Some(tag), String::new());
    builder.push(EventKind::Bridge(BridgeEvent::DeadLetter { topic, tag, reason, fate }));
}

/// Ends the run with one retained message, or none, at each site.
fn ends_with_retained(builder: &mut HistoryBuilder, topics: [&str; 2], payloads: [Option<String>; 2]) {
    for (site, payload) in payloads.into_iter().enumerate() {
        let messages = payload.map(|payload| (topics[site].into(), payload)).into_iter().collect();
        builder.push(EventKind::Bridge(BridgeEvent::Retained { site, messages }));
    }
    builder.ends();
}

#[test]
fn each_wrong_copy_is_found() {
    let alterations: [fn(&mut Publish); 7] = [
        |publish| publish.topic = "up/a".into(),
        |publish| publish.qos = QOS2,
        |publish| publish.qos = QOS0,
        |publish| publish.payload.clear(),
        |publish| publish.user_properties.push(("quorate-site".into(), "1".into())),
        |publish| publish.expiry_s = None,
        |publish| publish.expiry_s = Some(61),
    ];
    for alter in alterations {
        let (mut builder, local, remote) = sites();
        let publish =
            Publish { topic: "up/a".into(), qos: QOS2, id: 1, expiry_s: Some(60), ..Publish::default() };
        let tag = builder.publishes_with(local, publish);
        let mut copy = Publish { topic: "north/up/a".into(), qos: QOS1, ..builder.copy(tag, 1) };
        builder.takes_as(remote, copy.clone());
        builder.holds(&[BRIDGE_MAPPING]);
        alter(&mut copy);
        builder.got(remote, Packet::Publish(copy));
        assert_eq!(builder.violation(BRIDGE_MAPPING).client, Some(remote));
    }
}

#[test]
fn a_topic_without_a_rule_is_neither_owed_nor_allowed() {
    let (mut builder, local, remote) = sites();
    let tag = builder.says(local, "private", QOS1);
    builder.ends();
    builder.holds(&[NO_ACKNOWLEDGED_LOSS]);
    builder.takes_as(remote, Publish { topic: "north/private".into(), ..builder.copy(tag, 1) });
    assert_eq!(builder.violation(BRIDGE_MAPPING).message, Some(tag));
}

#[test]
fn a_dead_letter_needs_a_cause_and_is_owed_once_it_is_resent() {
    for (is_narrowed, fate) in [(false, DeadLetterAction::Kept), (true, DeadLetterAction::Kept)] {
        let (mut builder, local, _) = sites();
        let tag = builder.says(local, "up/a", QOS1);
        if is_narrowed {
            builder.fault(FaultKind::AdministerBridges { command: BridgeCommand::Narrow }, 10);
        }
        dead_letter(&mut builder, tag, fate);
        builder.ends();
        builder.holds(&[NO_ACKNOWLEDGED_LOSS]);
        assert_eq!(builder.verdict(DEAD_LETTER_JUSTIFIED).violation().is_none(), is_narrowed);
    }
    let (mut builder, local, _) = sites();
    let tag = builder.says(local, "up/a", QOS1);
    dead_letter(&mut builder, tag, DeadLetterAction::Resent);
    builder.ends();
    assert_eq!(builder.violation(NO_ACKNOWLEDGED_LOSS).message, Some(tag));
}

#[test]
fn only_a_rejection_before_the_delivery_excuses_the_order() {
    for is_narrowed_first in [true, false] {
        let (mut builder, local, remote) = sites();
        let narrow = FaultKind::AdministerBridges { command: BridgeCommand::Narrow };
        let [first, second] = [(); 2].map(|()| builder.says(local, "up/a", QOS1));
        if is_narrowed_first {
            builder.fault(narrow.clone(), 10);
        }
        builder.wait_ms(100);
        for (tag, id) in [(second, 1), (first, 2)] {
            builder.takes_as(remote, Publish { topic: "north/up/a".into(), ..builder.copy(tag, id) });
        }
        builder.wait_ms(100);
        builder.fault(narrow, 10);
        builder.ends();
        assert_eq!(builder.verdict(PUBLISH_ORDER).violation().is_none(), is_narrowed_first);
    }
}

#[test]
fn both_sites_must_retain_the_latest_message() {
    for values in [[Some(1), Some(1)], [Some(1), Some(0)], [Some(1), None], [Some(0), Some(0)], [None, None]]
    {
        let (mut builder, local, _) = sites();
        let tags = [(); 2].map(|()| builder.retains(local, "up/a"));
        let payloads = values
            .map(|value| value.map(|index: usize| String::from_utf8_lossy(&tags[index].payload(0)).into()));
        ends_with_retained(&mut builder, ["up/a", "north/up/a"], payloads);
        let holds = builder.verdict(BRIDGE_RETAINED).violation().is_none();
        assert_eq!(holds, values == [Some(1); 2], "{values:?}");
    }
}

#[test]
fn an_expired_message_deletes_only_the_one_that_it_has_replaced() {
    for has_replaced in [true, false] {
        let (mut builder, local, remote) = sites();
        builder.push(EventKind::Cluster {
            node: NodeId(1),
            level: FeatureLevel::NEWEST,
            members: vec![NodeId(1)],
        });
        builder.wait_ms(20_000);
        let old = has_replaced.then(|| builder.retains(local, "up/a"));
        let publish = Publish { topic: "up/a".into(), qos: QOS1, id: 9, retain: true, ..Publish::default() };
        let new = builder.publishes_with(local, Publish { expiry_s: Some(1), ..publish.clone() });
        builder.acknowledged(local, new);
        builder.wait_ms(2_000);
        builder.got(remote, Packet::Publish(Publish { topic: "north/up/a".into(), ..publish }));
        let stale = old.map(|old| String::from_utf8_lossy(&old.payload(0)).into());
        ends_with_retained(&mut builder, ["up/a", "north/up/a"], [None, stale]);
        assert_eq!(builder.verdict(BRIDGE_MAPPING).violation().is_none(), has_replaced);
        assert_eq!(builder.violates(BRIDGE_RETAINED), has_replaced);
    }
}

#[test]
fn the_state_topics_follow_the_connection() {
    for (is_reported, states) in
        [(true, ["1", "1"]), (false, ["1", "1"]), (true, ["0", "1"]), (true, ["1", "0"])]
    {
        let (mut builder, local, _) = sites();
        let event =
            Event::BridgeFailed { bridge: "site2".to_owned(), address: String::new(), reason: String::new() };
        builder.emits(event);
        if is_reported {
            let state = Publish { topic: STATES[0].into(), payload: "0".into(), ..Publish::default() };
            builder.got(local, Packet::Publish(state));
        }
        connects(&mut builder);
        ends_with_retained(&mut builder, STATES, states.map(|state| Some(state.into())));
        let holds = builder.verdict(BRIDGE_STATE).violation().is_none();
        assert_eq!(holds, is_reported && states == ["1"; 2], "{is_reported} {states:?}");
    }
}
