//! Tests that the checkers accept a refusal while its cause holds, and report it as a violation if the cause
//! is absent or has ended.

mod leases;
mod reports;
mod takeovers;

use crate::checkers::Checker;
use crate::checkers::causes::{CLOSE_JUSTIFIED, NACK_JUSTIFIED, NODE_FAILURE_JUSTIFIED, REFUSAL_JUSTIFIED};
use crate::checkers::delivery::NO_SILENT_DROP;
use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};
use broker_core::event::{DropReason, Event};
use broker_core::ids::{NodeId, ShardId};
use broker_core::limits::Limits;
use broker_core::time::Instant;
use sim::history::{
    Ack, AckReasons, ClientIndex, ClosedBy, ConnAck, Connect, Disconnect, DownReason, EventKind, Packet,
    Publish, Subscription, Unsubscribe, Version,
};
use sim::scenario::{AccessList, ClientSpec, FaultKind, Threshold};

const NODE: NodeId = NodeId(1);

/// Marks `run` as simulated, starts its node, and lets 30 s pass so that startup excuses no refusal.
fn started(mut run: HistoryBuilder) -> HistoryBuilder {
    run.scenario.phases.safety_ms = 100_000;
    run.push(EventKind::ExactTiming);
    run.starts();
    run.wait_ms(30_000);
    run
}

fn single_node(limits: Limits) -> HistoryBuilder {
    let mut run = started(HistoryBuilder::new());
    run.scenario.topology.nodes[0].limits = limits;
    run
}

fn cluster() -> HistoryBuilder {
    started(HistoryBuilder::of_cluster())
}

fn holds(run: &HistoryBuilder, checker: Checker) -> bool {
    run.verdict(checker).violation().is_none()
}

fn refuse_connect(run: &mut HistoryBuilder, version: Version, reason: u8) {
    let client = run.scenario.client(ClientSpec::durable("refused", version));
    run.call(client, run.connect_of(client));
    run.got(client, Packet::ConnAck(ConnAck::bare(reason)));
    run.closes(client, ClosedBy::Broker);
}

fn answer_publish(run: &mut HistoryBuilder, client: ClientIndex, retain: bool, reason: u8) {
    run.publishes_with(client, Publish { topic: "t".into(), qos: QOS1, id: 1, retain, ..Publish::default() });
    run.got(client, Packet::PubAck(Ack { id: 1, reason }));
}

fn answer_subscribe(run: &mut HistoryBuilder, client: ClientIndex, reason: u8) {
    run.asks(client, Subscription::plain("t", QOS2), None);
    run.got(client, Packet::SubAck(AckReasons { id: 900, reasons: vec![reason] }));
}

#[test]
fn no_reason_code_is_justified_on_a_healthy_broker() {
    for new_run in [|| single_node(Limits::default()), cluster] {
        for reason in 0x80..=0xA2 {
            let mut run = new_run();
            refuse_connect(&mut run, Version::V5, reason);
            let client = run.durable("client");
            answer_publish(&mut run, client, true, reason);
            run.gets_disconnect(client, reason);
            assert_eq!(
                [REFUSAL_JUSTIFIED, NACK_JUSTIFIED, CLOSE_JUSTIFIED].map(|checker| holds(&run, checker)),
                [false; 3],
                "{reason:#x}"
            );
            let mut run = new_run();
            let client = run.durable("client");
            answer_subscribe(&mut run, client, reason);
            assert!(!holds(&run, NACK_JUSTIFIED), "{reason:#x}");
        }
    }
}

#[test]
fn a_closed_connection_does_not_count_against_the_limit() {
    for (version, reason) in [(Version::V5, 0x97), (Version::V311, 0x88)] {
        for has_left in [false, true] {
            let mut run = single_node(Limits { connections_max: 1, ..Limits::default() });
            let first = run.clean("first");
            if has_left {
                run.leaves(first, 0);
            }
            run.wait_ms(1_000);
            refuse_connect(&mut run, version, reason);
            assert_eq!(holds(&run, REFUSAL_JUSTIFIED), !has_left);
        }
    }
}

#[test]
fn an_ended_session_does_not_count_against_the_limit() {
    for is_durable in [false, true] {
        let mut run = single_node(Limits { sessions_max: 1, ..Limits::default() });
        let first = if is_durable { run.durable("first") } else { run.clean("first") };
        run.leaves(first, 0);
        run.wait_ms(3_000);
        refuse_connect(&mut run, Version::V5, 0x97);
        assert_eq!(holds(&run, REFUSAL_JUSTIFIED), is_durable);
    }
}

#[test]
fn a_drain_justifies_redirects_only_until_it_has_ended() {
    for (after_ms, is_justified) in [(1_000, true), (4_000, false)] {
        let mut run = cluster();
        run.fault(FaultKind::Drain { node: NODE }, 1_000);
        run.wait_ms(after_ms);
        refuse_connect(&mut run, Version::V5, 0x9C);
        assert_eq!(holds(&run, REFUSAL_JUSTIFIED), is_justified);
    }
}

#[test]
fn a_full_disk_justifies_refusals_only_until_it_has_space() {
    for (after_ms, is_justified) in [(1_000, true), (4_000, false)] {
        let mut run = single_node(Limits::default());
        let client = run.durable("client");
        run.push(EventKind::DiskSpace { node: NODE, bytes: 0 });
        run.fault(FaultKind::DiskFull { node: NODE }, 1_000);
        run.wait_ms(after_ms);
        answer_publish(&mut run, client, false, 0x97);
        run.emits(Event::DiskFull);
        assert_eq!([holds(&run, NACK_JUSTIFIED), holds(&run, NODE_FAILURE_JUSTIFIED)], [is_justified; 2]);
    }
}

#[test]
fn a_full_disk_justifies_no_refusal_while_the_preallocated_space_suffices() {
    for (bytes, is_justified) in [(100, true), (100_000, false)] {
        let mut run = single_node(Limits::default());
        let client = run.durable("client");
        run.push(EventKind::DiskSpace { node: NODE, bytes });
        run.fault(FaultKind::DiskFull { node: NODE }, 1_000);
        answer_publish(&mut run, client, false, 0x97);
        assert_eq!(holds(&run, NACK_JUSTIFIED), is_justified);
    }
}

#[test]
fn memory_pressure_justifies_refusals_only_while_it_lasts_and_by_its_severity() {
    for (exhausted, after_ms, refuses_publish, refuses_subscription) in
        [(true, 0, true, true), (false, 0, false, true), (true, 1_000, false, false)]
    {
        let pressed = || {
            let mut run = single_node(Limits::default());
            let client = run.durable("client");
            run.fault(FaultKind::MemoryPressure { node: NODE, exhausted }, 1_000);
            run.wait_ms(after_ms);
            (run, client)
        };
        let (mut run, client) = pressed();
        answer_publish(&mut run, client, false, 0x97);
        assert_eq!(holds(&run, NACK_JUSTIFIED), refuses_publish);
        let (mut run, client) = pressed();
        answer_subscribe(&mut run, client, 0x97);
        assert_eq!(holds(&run, NACK_JUSTIFIED), refuses_subscription);
        run.gets_disconnect(client, 0x97);
        assert!(!holds(&run, CLOSE_JUSTIFIED), "the client has no backlog");
    }
}

#[test]
fn a_deleted_retained_message_does_not_count_against_the_limit() {
    for is_deleted in [false, true] {
        let mut run = single_node(Limits { retained_messages_max: 1, ..Limits::default() });
        let client = run.durable("client");
        run.retains(client, "other");
        if is_deleted {
            let delete =
                Publish { topic: "other".into(), qos: QOS1, id: 2, retain: true, ..Publish::default() };
            run.sends(client, Packet::Publish(delete));
            run.got(client, Packet::PubAck(Ack::ok(2)));
        }
        answer_publish(&mut run, client, true, 0x97);
        assert_eq!(holds(&run, NACK_JUSTIFIED), !is_deleted);
    }
}

#[test]
fn a_replacement_does_not_count_against_the_retained_limit() {
    let mut run = single_node(Limits { retained_messages_max: 1, ..Limits::default() });
    let client = run.durable("client");
    run.retains(client, "t");
    // A retained message on a second topic is a valid cause: it may be stored although it is not
    // acknowledged.
    run.publishes_with(client, Publish { topic: "other".into(), retain: true, ..Publish::default() });
    answer_publish(&mut run, client, true, 0x97);
    assert!(!holds(&run, NACK_JUSTIFIED));
}

#[test]
fn a_removed_subscription_does_not_count_against_the_limit() {
    for is_removed in [false, true] {
        let mut run = single_node(Limits { subscriptions_max: 1, ..Limits::default() });
        let client = run.durable("client");
        run.subscribes(client, "other", QOS1);
        if is_removed {
            run.unsubscribes(client, "other");
        }
        answer_subscribe(&mut run, client, 0x97);
        assert_eq!(holds(&run, NACK_JUSTIFIED), !is_removed);
    }
}

#[test]
fn a_replaced_access_list_denies_nothing() {
    for is_replaced in [false, true] {
        let mut run = single_node(Limits::default());
        let list =
            |ms, otherwise| AccessList { from: Instant::from_millis(ms), rules: Vec::new(), otherwise };
        run.scenario.acl = vec![list(0, false), list(10_000, is_replaced)];
        let client = run.durable("client");
        answer_publish(&mut run, client, false, 0x87);
        let message = run.publishes(client, "t", QOS0, 0);
        run.drops(client, message, DropReason::NotAuthorized);
        assert_eq!([holds(&run, NACK_JUSTIFIED), holds(&run, NO_SILENT_DROP)], [!is_replaced; 2]);
    }
}

#[test]
fn a_subscription_is_granted_the_requested_qos() {
    for granted in 0..=2 {
        let mut run = single_node(Limits::default());
        let client = run.durable("client");
        answer_subscribe(&mut run, client, granted);
        assert_eq!(holds(&run, NACK_JUSTIFIED), granted == 2);
    }
}

#[test]
fn an_existing_subscription_is_not_reported_as_missing() {
    for filter in ["t", "other"] {
        let subscribed = || {
            let mut run = single_node(Limits::default());
            let client = run.durable("client");
            run.subscribes(client, filter, QOS1);
            (run, client)
        };
        let (mut run, client) = subscribed();
        answer_publish(&mut run, client, false, 0x10);
        run.ends();
        assert_eq!(holds(&run, NACK_JUSTIFIED), filter != "t");
        let (mut run, client) = subscribed();
        run.sends(client, Packet::Unsubscribe(Unsubscribe { id: 5, filters: vec!["t".into()] }));
        run.got(client, Packet::UnsubAck(AckReasons { id: 5, reasons: vec![0x11] }));
        assert_eq!(holds(&run, NACK_JUSTIFIED), filter != "t");
    }
}

#[test]
fn a_packet_identifier_is_known_until_its_first_pubrel() {
    for was_released in [false, true] {
        let mut run = single_node(Limits::default());
        let client = run.durable("client");
        run.publishes(client, "t", QOS2, 3);
        run.got(client, Packet::PubRec(Ack::ok(3)));
        if was_released {
            run.sends(client, Packet::PubRel(Ack::ok(3)));
        }
        run.closes(client, ClosedBy::Client);
        run.join(client);
        run.sends(client, Packet::PubRel(Ack::ok(3)));
        run.got(client, Packet::PubComp(Ack { id: 3, reason: 0x92 }));
        assert_eq!(holds(&run, NACK_JUSTIFIED), was_released);
    }
}

#[test]
fn a_negative_pubrel_requires_an_unsolicited_pubrec() {
    for id in [3, 4] {
        let mut run = single_node(Limits::default());
        let client = run.durable("client");
        let message = run.says(client, "t", QOS2);
        run.hears(client, message, 3);
        run.sends(client, Packet::PubRec(Ack::ok(id)));
        run.got(client, Packet::PubRel(Ack { id, reason: 0x92 }));
        assert_eq!(holds(&run, NACK_JUSTIFIED), id != 3);
    }
}

#[test]
fn an_answered_publish_does_not_count_against_receive_maximum() {
    for is_answered in [false, true] {
        let mut run = single_node(Limits { receive_max: 1, ..Limits::default() });
        let client = run.durable("client");
        run.publishes(client, "t", QOS2, 1);
        if is_answered {
            run.got(client, Packet::PubRec(Ack { id: 1, reason: 0x87 }));
        }
        run.publishes(client, "t", QOS1, 2);
        run.gets_disconnect(client, 0x93);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), !is_answered);
    }
}

#[test]
fn a_close_in_mqtt_3_needs_a_cause_too() {
    for (silent_ms, is_justified) in [(3_000, true), (2_000, false)] {
        let mut run = single_node(Limits::default());
        let client = run.scenario.client(ClientSpec::clean("client", Version::V311));
        run.join_as(client, Connect { keep_alive_s: 2, ..run.connect_of(client) }, false);
        run.wait_ms(2_000);
        run.sends(client, Packet::PingReq);
        run.wait_ms(silent_ms);
        run.closes(client, ClosedBy::Broker);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_justified);
    }
}

#[test]
fn only_a_later_connect_takes_a_session_over() {
    let mut run = single_node(Limits::default());
    let client = run.durable("client");
    let old = run.conn(client);
    run.join(client);
    run.got_on(client, old, Packet::Disconnect(Disconnect { reason: 0x8E, session_expiry_s: None }));
    assert!(holds(&run, CLOSE_JUSTIFIED));
    run.gets_disconnect(client, 0x8E);
    assert!(!holds(&run, CLOSE_JUSTIFIED));
}

#[test]
fn an_abandoned_connect_explains_a_takeover_only_if_it_could_reach_a_leader() {
    for is_linked in [true, false] {
        let mut run = cluster();
        for shard in run.scenario.leaders().into_keys() {
            run.emits(Event::LeaderKnown { shard, leader: NodeId(2), term: 2 });
        }
        if !is_linked {
            run.push(EventKind::PeerDown { node: NODE, peer: NodeId(2) });
        }
        let client = run.scenario.client(ClientSpec::durable("client", Version::V5));
        let conn = run.call(client, run.connect_of(client));
        run.closes(client, ClosedBy::Client);
        run.emits(Event::Disconnected { conn, client_id: None, code: 0x80, why: String::new() });
        run.join(client);
        run.gets_disconnect(client, 0x8E);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_linked);
    }
}

#[test]
fn an_acknowledged_resend_does_not_explain_a_close() {
    for (reason, is_justified) in [(0x97, true), (0, false)] {
        let mut run = single_node(Limits::default());
        let client = run.durable("client");
        let publish = Publish { topic: "t".into(), qos: QOS2, ..Publish::default() };
        run.publishes_with(client, Publish { id: 1, dup: true, ..publish.clone() });
        run.fault(FaultKind::DiskFull { node: NODE }, 100);
        run.got(client, Packet::PubRec(Ack { id: 1, reason }));
        run.wait_ms(5_000);
        run.publishes_with(client, Publish { id: 2, ..publish });
        run.gets_disconnect(client, 0x89);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_justified);
    }
}

#[test]
fn one_failed_sync_explains_one_exit() {
    let mut run = single_node(Limits::default());
    run.fault(FaultKind::FailSync { node: NODE }, 100);
    for is_justified in [true, false] {
        run.goes_down(DownReason::DiskFailed("sync failed".to_owned()), &[]);
        run.starts();
        assert_eq!(holds(&run, NODE_FAILURE_JUSTIFIED), is_justified);
    }
}

#[test]
fn only_the_damaged_node_refuses_its_disk_or_fences_itself() {
    let refused = EventKind::NodeRefused { node: NODE, why: "bad checksum".to_owned() };
    let fenced = EventKind::Broker { node: NODE, event: Event::EmptyMemberFenced { by: NodeId(3) } };
    for kind in [refused, fenced] {
        for damaged in [NODE, NodeId(2)] {
            let mut run = cluster();
            run.fault(FaultKind::BitRot { node: damaged, bits: 1 }, 100);
            run.push(kind.clone());
            assert_eq!(holds(&run, NODE_FAILURE_JUSTIFIED), damaged == NODE);
        }
    }
}

#[test]
fn an_election_needs_a_recent_fault() {
    for (after_ms, is_justified) in [(2_000, true), (20_000, false)] {
        let mut run = cluster();
        run.fault(FaultKind::Isolate { node: NodeId(2) }, 100);
        run.wait_ms(after_ms);
        run.emits(Event::Leading { shard: ShardId(0), term: 5 });
        assert_eq!(holds(&run, NODE_FAILURE_JUSTIFIED), is_justified);
    }
}

#[test]
fn an_acknowledged_message_does_not_count_against_the_queue_limit() {
    for is_acknowledged in [false, true] {
        let mut run = single_node(Limits { queue_messages_max: 1, ..Limits::default() });
        let (publisher, subscriber) = (run.durable("publisher"), run.durable("subscriber"));
        run.subscribes(subscriber, "t", QOS1);
        let first = run.says(publisher, "t", QOS1);
        run.hears(subscriber, first, 1);
        if is_acknowledged {
            run.sends(subscriber, Packet::PubAck(Ack::ok(1)));
        }
        run.wait_ms(1_000);
        let second = run.says(publisher, "t", QOS1);
        run.drops(subscriber, second, DropReason::QueueFull);
        assert_eq!(holds(&run, NO_SILENT_DROP), !is_acknowledged);
    }
}

#[test]
fn the_disk_budget_stops_no_empty_queue() {
    for is_empty in [false, true] {
        let mut run = single_node(Limits { queue_bytes_max: 200, ..Limits::default() });
        let margin = FaultKind::LowThreshold { threshold: Threshold::BacklogMarginBytes, value: 4 << 20 };
        run.scenario.fault(0, 0, margin);
        run.push(EventKind::DiskSpace { node: NODE, bytes: 1_000 });
        let (publisher, subscriber) = (run.durable("publisher"), run.durable("subscriber"));
        run.subscribes(subscriber, "t", QOS1);
        let first = run.says(publisher, "t", QOS1);
        run.hears(subscriber, first, 1);
        if is_empty {
            run.sends(subscriber, Packet::PubAck(Ack::ok(1)));
        }
        run.wait_ms(3_000);
        let second = run.says(publisher, "t", QOS1);
        run.drops(subscriber, second, DropReason::QueueFull);
        assert_eq!(holds(&run, NO_SILENT_DROP), !is_empty);
    }
}

#[test]
fn the_disk_budget_stops_a_short_queue_only_if_little_space_is_left() {
    for (bytes, is_justified) in [(1_000, true), (4 << 20, false)] {
        let mut run = single_node(Limits { queue_bytes_max: 500, ..Limits::default() });
        let margin = FaultKind::LowThreshold { threshold: Threshold::BacklogMarginBytes, value: 4 << 20 };
        run.scenario.fault(0, 0, margin);
        run.push(EventKind::DiskSpace { node: NODE, bytes });
        let (publisher, subscriber) = (run.durable("publisher"), run.durable("subscriber"));
        run.subscribes(subscriber, "t", QOS1);
        let first = run.says(publisher, "t", QOS1);
        run.hears(subscriber, first, 1);
        let second = run.says(publisher, "t", QOS1);
        run.drops(subscriber, second, DropReason::QueueFull);
        assert_eq!(holds(&run, NO_SILENT_DROP), is_justified);
    }
}

#[test]
fn an_earlier_clean_start_does_not_end_the_session_again() {
    for starts_again in [false, true] {
        let mut run = single_node(Limits::default());
        let (publisher, subscriber) = (run.durable("publisher"), run.durable("subscriber"));
        let clean_start = Connect { clean_start: true, ..run.connect_of(subscriber) };
        run.join_as(subscriber, clean_start.clone(), false);
        run.subscribes(subscriber, "t", QOS1);
        let message = run.says(publisher, "t", QOS1);
        if starts_again {
            run.join_as(subscriber, clean_start, false);
        }
        run.drops(subscriber, message, DropReason::SessionEnded);
        assert_eq!(holds(&run, NO_SILENT_DROP), starts_again);
    }
}

#[test]
fn a_message_that_fits_is_not_too_large_or_too_slow() {
    for reason in [DropReason::PacketTooLarge, DropReason::SlowConsumer] {
        for (bytes, is_justified) in [(10, true), (1_000, false)] {
            let mut run = single_node(Limits { outbox_bytes_max: bytes, ..Limits::default() });
            let client = run.durable("client");
            run.join_as(client, Connect { packet_bytes_max: Some(bytes), ..run.connect_of(client) }, true);
            run.subscribes(client, "t", QOS0);
            let message = run.says(client, "t", QOS0);
            run.drops(client, message, reason);
            assert_eq!(holds(&run, NO_SILENT_DROP), is_justified, "{reason:?}");
        }
    }
}

#[test]
fn each_matching_filter_adds_its_subscription_identifier_to_the_packet() {
    const LARGEST_ID: u32 = 268_435_455;
    let distinct = ["a/b", "a/+", "+/b", "+/+", "a/#", "#"];
    for (filters, id, is_justified) in
        [(distinct, LARGEST_ID, true), (distinct, 1, false), (["a/b"; 6], LARGEST_ID, false)]
    {
        let mut run = single_node(Limits::default());
        let client = run.durable("client");
        run.join_as(client, Connect { packet_bytes_max: Some(43), ..run.connect_of(client) }, true);
        for filter in filters {
            run.subscribes_with(client, Subscription::plain(filter, QOS1), Some(id));
        }
        let message = run.says(client, "a/b", QOS1);
        run.drops(client, message, DropReason::PacketTooLarge);
        assert_eq!(holds(&run, NO_SILENT_DROP), is_justified, "{filters:?} as {id}");
    }
}

#[test]
fn a_full_queue_justifies_no_drop_for_a_whole_gateway() {
    let mut run = cluster();
    run.scenario.topology.nodes.iter_mut().for_each(|node| node.limits.queue_messages_max = 3);
    let (publisher, subscriber) = (run.durable("publisher"), run.clean("subscriber"));
    let payload = run.retains(publisher, "a/b").payload(0);
    for filter in ["a/b", "a/+", "+/b", "#"] {
        run.subscribes(subscriber, filter, QOS1);
    }
    assert!(holds(&run, NO_SILENT_DROP));
    run.emits(Event::Dropped {
        client_id: None,
        topic: "a/b".into(),
        payload,
        reason: DropReason::QueueFull,
    });
    assert!(!holds(&run, NO_SILENT_DROP));
}

#[test]
fn a_resend_does_not_release_its_packet_identifier() {
    let mut run = cluster();
    let client = run.durable("client");
    let message = run.publishes(client, "t", QOS2, 3);
    run.closes(client, ClosedBy::Client);
    run.join(client);
    run.republishes(client, message);
    run.got(client, Packet::PubRec(Ack::ok(3)));
    run.sends(client, Packet::PubRel(Ack::ok(3)));
    run.got(client, Packet::PubComp(Ack { id: 3, reason: 0x92 }));
    assert!(!holds(&run, NACK_JUSTIFIED));
}
