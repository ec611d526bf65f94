//! Tests the timing checkers on histories of a cluster with three nodes and one shard.

use super::presence::NO_STALE_WILL;
use super::{deliveries, elections, packet_order, requests, timers};
use crate::checkers::causes::CLOSE_JUSTIFIED;
use crate::checkers::history_builder::{HistoryBuilder, QOS1};
use crate::checkers::{Checker, Verdict};
use crate::model::Model;
use crate::model::availability::{RENEWAL_INTERVAL, coalesce};
use broker_core::FeatureLevel;
use broker_core::event::{Event, SessionEnd};
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::{
    AckReasons, ClientIndex, ClosedBy, ConnAck, Connect, DownReason, EventKind, MessageId, Packet, Publish,
    Subscription, Unsubscribe, Will,
};
use sim::scenario::{ClientSpec, FaultKind, Scenario};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// A cluster that node 2 has led for ten seconds. Clients connect to node 1.
fn cluster() -> HistoryBuilder {
    let mut run = HistoryBuilder::new();
    run.scenario = Scenario::cluster("timing", 0, 3, 1, 3);
    run.push(EventKind::Health(Box::default()));
    for node in NODES {
        run.push(EventKind::NodeUp { node });
        for peer in NODES.into_iter().filter(|peer| *peer != node) {
            run.push(EventKind::PeerUp { node, peer });
        }
    }
    run.wait_ms(1_000);
    elect(&mut run, 2, 1);
    run.wait_ms(10_000);
    run
}

fn emit(run: &mut HistoryBuilder, node: u32, event: Event) {
    run.push(EventKind::Broker { node: NodeId(node), event });
}

fn elect(run: &mut HistoryBuilder, node: u32, term: u64) {
    emit(run, node, Event::Leading { shard: ShardId(0), term });
}

fn kill(run: &mut HistoryBuilder, node: u32) {
    run.push(EventKind::NodeDown { node: NodeId(node), why: DownReason::Killed });
}

/// Starts a fault that lasts until the end of the run.
fn inject(run: &mut HistoryBuilder, kind: FaultKind) {
    let fault = run.scenario.fault(0, 0, kind);
    run.push(EventKind::FaultStarted { fault });
}

/// Ends the run, and returns whether it violates the invariant of `checker`.
fn violates(mut run: HistoryBuilder, checker: &Checker) -> bool {
    run.push(EventKind::Healed);
    let check = |run: &HistoryBuilder| run.verdict(*checker);
    assert_eq!(check(&run), Verdict::Holds, "runs outside the simulator must not be checked");
    run.push(EventKind::ExactTiming);
    check(&run).violation().is_some()
}

/// A connected client with a session expiry and a will delay of 3 s.
fn timed_client(run: &mut HistoryBuilder) -> ClientIndex {
    let client = run.scenario.client(ClientSpec::durable("alice", sim::history::Version::V5));
    let will = Some(run.will(client, "will", 3).1);
    run.join_as(client, Connect { session_expiry_s: 3, will, ..run.connect_of(client) }, false);
    run.wait_ms(1_000);
    client
}

fn fire_timers(run: &mut HistoryBuilder) {
    emit(run, 2, Event::WillSent { client_id: "alice".into() });
    emit(run, 2, Event::SessionEnded { client_id: "alice".into(), why: SessionEnd::Expired });
}

#[test]
fn an_election_is_due_only_while_a_majority_is_connected() {
    for (has_majority, outage_ms, is_late) in
        [(true, 3_000, false), (true, 4_000, true), (false, 16_000, false)]
    {
        let mut run = cluster();
        kill(&mut run, 2);
        if !has_majority {
            inject(&mut run, FaultKind::PeerBlock { from: NodeId(1), to: NodeId(3) });
        }
        run.wait_ms(outage_ms);
        elect(&mut run, 3, 2);
        assert_eq!(violates(run, &elections::ELECTED_IN_TIME), is_late, "{has_majority} {outage_ms}");
    }
}

#[test]
fn a_node_in_a_healthy_majority_keeps_its_lease_whatever_the_leader_suffers() {
    let slow_disk = |node| FaultKind::SlowSync { node: NodeId(node), extra_ms: 30_000 };
    let block = |from, to| FaultKind::PeerBlock { from: NodeId(from), to: NodeId(to) };
    for (fault, is_justified) in [
        (slow_disk(2), false),
        (slow_disk(1), true),
        (FaultKind::Isolate { node: NodeId(2) }, false),
        // The gateway still reaches the leader, which has a quorum.
        (block(2, 3), false),
    ] {
        let mut run = cluster();
        run.push(EventKind::ExactTiming);
        let client = run.durable("alice");
        run.wait_ms(5_000);
        inject(&mut run, fault.clone());
        run.wait_ms(18_000);
        run.gets_disconnect(client, 0x89);
        run.push(EventKind::Healed);
        assert_eq!(run.verdict(CLOSE_JUSTIFIED).violation().is_none(), is_justified, "{fault:?}");
    }
}

#[test]
fn a_leaving_member_suspends_the_election_deadline_only_after_its_removal() {
    for is_removed in [false, true] {
        let mut run = cluster();
        inject(&mut run, FaultKind::Leave { node: NodeId(3) });
        if is_removed {
            let (level, members) = (FeatureLevel::NEWEST, NODES[..2].to_vec());
            run.push(EventKind::Cluster { node: NodeId(1), level, members });
        }
        run.wait_ms(1_000);
        kill(&mut run, 2);
        run.wait_ms(4_000);
        elect(&mut run, 1, 2);
        assert_eq!(violates(run, &elections::ELECTED_IN_TIME), !is_removed);
    }
}

#[test]
fn a_leader_is_deposed_only_without_a_majority_or_by_a_transfer() {
    for (isolated, transfers, is_violation) in [(3, false, true), (3, true, false), (2, false, false)] {
        let mut run = cluster();
        run.fault(FaultKind::Isolate { node: NodeId(isolated) }, 2_000);
        if transfers {
            emit(&mut run, 2, Event::HandingOver { shard: ShardId(0), to: NodeId(1) });
        }
        run.wait_ms(1_000);
        elect(&mut run, 1, 2);
        assert_eq!(violates(run, &elections::STABLE_LEADER), is_violation, "{isolated} {transfers}");
    }
}

#[test]
fn a_membership_change_excuses_only_the_deposition_of_a_removed_leader() {
    for removed in [2, 3] {
        let mut run = cluster();
        run.fault(FaultKind::SetReplicas { replicas: 3 }, 100);
        run.wait_ms(10_000);
        elect(&mut run, 1, 2);
        emit(&mut run, removed, Event::ReplicaGivenUp { shard: ShardId(0) });
        assert_eq!(violates(run, &elections::STABLE_LEADER), removed == 3);
    }
}

#[test]
fn only_a_fault_on_the_path_of_a_request_excuses_its_delay() {
    let slow_disk = |node| FaultKind::SlowSync { node: NodeId(node), extra_ms: 900 };
    let block = |from, to| FaultKind::PeerBlock { from: NodeId(from), to: NodeId(to) };
    for (fault, wait_ms, is_late) in [
        (slow_disk(3), 100, false),
        (slow_disk(3), 900, true),
        (slow_disk(2), 900, false),
        (block(2, 3), 900, true),
        (block(2, 1), 900, false),
    ] {
        let mut run = cluster();
        let alice = run.durable("alice");
        inject(&mut run, fault.clone());
        let message = run.publishes(alice, "t", QOS1, 7);
        run.wait_ms(wait_ms);
        run.acknowledged(alice, message);
        assert_eq!(violates(run, &requests::SERVED_IN_TIME), is_late, "{fault:?} {wait_ms}");
    }
}

#[test]
fn a_connect_waits_only_for_the_backlog_of_the_previous_connection() {
    for (backlog, wait_ms, is_late) in [(100, 10, false), (100, 2_000, true), (2, 10, true)] {
        let mut run = cluster();
        let alice = run.durable("alice");
        let conn = run.conn(alice);
        for id in 1..=backlog {
            run.sends(alice, Packet::Unsubscribe(Unsubscribe { id, filters: vec!["t".into()] }));
        }
        run.leaves(alice, 0);
        run.call(alice, run.connect_of(alice));
        run.wait_ms(1_800);
        emit(&mut run, 1, Event::Disconnected { conn, client_id: None, code: 0, why: String::new() });
        run.wait_ms(wait_ms);
        run.got(alice, Packet::ConnAck(ConnAck { session_present: true, ..ConnAck::bare(0) }));
        assert_eq!(violates(run, &requests::SERVED_IN_TIME), is_late, "{backlog} {wait_ms}");
    }
}

#[test]
fn a_request_is_due_soon_after_the_election() {
    for (wait_ms, is_late) in [(50, false), (1_500, true)] {
        let mut run = cluster();
        let alice = run.durable("alice");
        kill(&mut run, 2);
        let message = run.publishes(alice, "t", QOS1, 7);
        run.wait_ms(2_000);
        elect(&mut run, 3, 2);
        run.wait_ms(wait_ms);
        run.acknowledged(alice, message);
        assert_eq!(violates(run, &requests::SERVED_IN_TIME), is_late, "{wait_ms}");
    }
}

#[test]
fn a_message_is_due_at_a_subscriber_that_has_no_open_exchange() {
    for (is_busy, arrives) in [(false, false), (false, true), (true, true)] {
        let mut run = cluster();
        let (alice, bob) = (run.durable("alice"), run.clean("bob"));
        run.subscribes(bob, "t", QOS1);
        kill(&mut run, 3);
        if is_busy {
            let earlier = run.says(alice, "t", QOS1);
            run.hears(bob, earlier, 1);
        }
        let message = run.says(alice, "t", QOS1);
        run.wait_ms(1_000);
        if arrives {
            run.takes(bob, message, 2);
        }
        run.closes(bob, ClosedBy::Client);
        assert_eq!(violates(run, &deliveries::DELIVERED_IN_TIME), !is_busy, "{is_busy} {arrives}");
    }
}

#[test]
fn backlog_of_a_group_is_due_at_a_new_member_unless_another_can_hold_it() {
    for (is_absent, arrives, is_late) in [(true, false, true), (true, true, false), (false, false, false)] {
        let mut run = cluster();
        let (alice, bob) = run.publisher_and_subscriber("$share/g/t", QOS1);
        if is_absent {
            run.closes(bob, ClosedBy::Client);
        }
        run.wait_ms(5_000);
        let message = run.says(alice, "t", QOS1);
        let carol = run.durable("carol");
        run.subscribes(carol, "$share/g/t", QOS1);
        if arrives {
            run.takes(carol, message, 1);
        }
        if !is_absent {
            run.closes(bob, ClosedBy::Client);
        }
        run.wait_ms(5_000);
        run.join(bob);
        if !arrives {
            run.takes(bob, message, 1);
        }
        assert_eq!(violates(run, &deliveries::DELIVERED_IN_TIME), is_late, "{is_absent} {arrives}");
    }
}

#[test]
fn timers_count_from_the_close_or_from_the_end_of_the_lease() {
    for checker in [&timers::WILL_ON_TIME, &timers::EXPIRES_ON_TIME] {
        for (is_gateway_lost, wait_ms, is_wrong) in [
            (false, 2_500, true),
            (false, 3_100, false),
            (false, 4_500, true),
            (true, 2_500, true),
            (true, 13_100, false),
            (true, 14_500, true),
        ] {
            let mut run = cluster();
            let alice = timed_client(&mut run);
            match is_gateway_lost {
                true => run.goes_down(DownReason::Killed, &[alice]),
                false => run.closes(alice, ClosedBy::Client),
            }
            run.wait_ms(wait_ms);
            fire_timers(&mut run);
            assert_eq!(violates(run, checker), is_wrong, "{} {is_gateway_lost} {wait_ms}", checker.name);
        }
    }
}

#[test]
fn an_abandoned_connect_ends_a_will_delay_only_while_its_node_holds_pipelined_packets() {
    for (is_pipelined, is_held) in [(true, true), (true, false), (false, true)] {
        let mut run = cluster();
        let earlier = run.scenario.client(ClientSpec::durable("alice", sim::history::Version::V5));
        let conn = run.call(earlier, Connect { clean_start: true, ..run.connect_of(earlier) });
        match is_pipelined {
            true => run.leaves(earlier, 0),
            false => run.closes(earlier, ClosedBy::Client),
        }
        if !is_held {
            emit(&mut run, 1, Event::Disconnected { conn, client_id: None, code: 0, why: String::new() });
        }
        run.wait_ms(1_000);
        let alice = timed_client(&mut run);
        run.closes(alice, ClosedBy::Client);
        run.wait_ms(500);
        emit(&mut run, 2, Event::WillSent { client_id: "alice".into() });
        let is_excused = is_pipelined && is_held;
        assert_eq!(violates(run, &timers::WILL_ON_TIME), !is_excused, "{is_pipelined} {is_held}");
    }
}

#[test]
fn a_paused_gateway_is_dropped_after_its_lease() {
    let mut run = cluster();
    timed_client(&mut run);
    run.fault(FaultKind::Pause { node: NodeId(1) }, 15_000);
    assert!(violates(run, &timers::WILL_ON_TIME));
}

#[test]
fn skewed_wall_clocks_do_not_excuse_an_early_timer_after_a_failover() {
    let mut run = cluster();
    run.scenario.topology.nodes[2].wall_ms += 2_000;
    let alice = timed_client(&mut run);
    run.closes(alice, ClosedBy::Client);
    kill(&mut run, 2);
    run.wait_ms(200);
    elect(&mut run, 3, 2);
    run.wait_ms(1_000);
    emit(&mut run, 3, Event::WillSent { client_id: "alice".into() });
    assert!(violates(run, &timers::WILL_ON_TIME));
}

#[test]
fn a_clock_fault_excuses_only_the_timers_that_it_can_affect() {
    let mut run = cluster();
    run.fault(FaultKind::ClockRate { node: NodeId(2), ppm: 100_000 }, 20_000);
    run.fault(FaultKind::WallJump { node: NodeId(2), by_ms: 2_000 }, 0);
    let model = Model::new(&run.scenario, &run.history);
    let skew_ms = |from_s: u64, until_s: u64| {
        let (from, until) = (Instant::from_millis(1_000 * from_s), Instant::from_millis(1_000 * until_s));
        model.faults.clock_skew_between(from, until).as_millis()
    };
    assert_eq!([skew_ms(2, 10), skew_ms(15, 20), skew_ms(32, 40)], [0, 501, 0]);
}

#[test]
fn a_wrong_clock_at_boot_is_an_excuse_only_on_a_majority() {
    for (wrong, slack_s) in [(&NODES[..1], 10), (&NODES[..2], 7_200)] {
        let mut run = cluster();
        (1..=3).for_each(|node| {
            emit(&mut run, node, Event::LevelRisen { level: FeatureLevel::NEWEST });
        });
        run.wait_ms(7_000);
        (1..=3).for_each(|node| kill(&mut run, node));
        wrong.iter().for_each(|&node| inject(&mut run, FaultKind::WallJump { node, by_ms: 3_600_000 }));
        assert_eq!(Model::new(&run.scenario, &run.history).faults.clock_slack().as_secs(), slack_s);
    }
}

#[test]
fn outages_add_up_only_if_no_renewal_is_due_between_them() {
    let at = |s| Instant::ZERO + Duration::from_secs(s);
    let outages = vec![(at(4), at(7)), (at(0), at(3)), (at(5), at(6)), (at(9), at(10))];
    assert_eq!(coalesce(outages, RENEWAL_INTERVAL), [(at(0), at(7)), (at(9), at(10))]);
}

/// A history in which the client `device` has a retained will message, and `listener` subscribes to its
/// topic.
fn retained_will() -> (HistoryBuilder, [ClientIndex; 3], MessageId) {
    let mut run = cluster();
    run.wait_ms(3_000);
    let (listener, writer) = (run.durable("listener"), run.durable("writer"));
    run.subscribes(listener, "state", QOS1);
    let device = run.scenario.client(ClientSpec::clean("device", sim::history::Version::V5));
    let (tag, will) = run.will(device, "state", 0);
    run.join_as(
        device,
        Connect { will: Some(Will { retain: true, ..will }), ..run.connect_of(device) },
        false,
    );
    (run, [listener, writer, device], tag)
}

#[test]
fn will_must_not_follow_a_write_from_after_it_was_due() {
    for (writes_after_ms, is_violation) in [(0, false), (2_000, true)] {
        let (mut run, [listener, writer, device], will) = retained_will();
        let conn = run.conn(device);
        run.closes(device, ClosedBy::Client);
        emit(&mut run, 1, Event::Disconnected { conn, client_id: None, code: 0x80, why: String::new() });
        run.wait_ms(writes_after_ms);
        let newer = run.retains(writer, "state");
        run.takes(listener, newer, 1);
        run.takes(listener, will, 2);
        assert_eq!(violates(run, &NO_STALE_WILL), is_violation);
    }
}

#[test]
fn will_is_superseded_only_by_a_recent_write() {
    let cases = [(100, false, false), (1_000, false, true), (1_000, true, false), (20_000, true, true)];
    for (written_before_ms, has_fault, is_violation) in cases {
        let (mut run, [_, writer, device], will) = retained_will();
        run.retains(writer, "state");
        run.wait_ms(written_before_ms);
        run.says(device, "reading", QOS1);
        run.closes(device, ClosedBy::Client);
        if has_fault {
            run.fault(FaultKind::Isolate { node: NodeId(1) }, 100);
        }
        let (client_id, topic) = ("device".into(), "state".into());
        emit(&mut run, 2, Event::WillSuperseded { client_id, topic, payload: will.payload(0) });
        assert_eq!(violates(run, &NO_STALE_WILL), is_violation);
    }
}

/// A history of a cluster that has run for 2 s, and its connected client "operator".
fn with_operator() -> (HistoryBuilder, ClientIndex) {
    let mut run = cluster();
    run.wait_ms(2_000);
    let operator = run.durable("operator");
    (run, operator)
}

#[test]
fn queued_message_precedes_the_acknowledgement_unless_a_fault_affects_the_connection() {
    for (is_late, has_fault) in [(false, false), (true, false), (true, true)] {
        let (mut run, operator) = with_operator();
        let device = run.durable("device");
        run.subscribes(device, "command", QOS1);
        run.leaves(device, 0);
        let command = run.says(operator, "command", QOS1);
        run.fault(FaultKind::SlowSync { node: NODES[1], extra_ms: 100 }, 100);
        run.wait_ms(3_000);
        if has_fault {
            inject(&mut run, FaultKind::SlowSync { node: NODES[1], extra_ms: 2_000 });
        }
        run.join(device);
        if is_late {
            run.says(device, "reading", QOS1);
        }
        run.takes(device, command, 1);
        run.says(device, "reading", QOS1);
        assert_eq!(violates(run, &packet_order::PACKET_ORDER), is_late && !has_fault);
    }
}

#[test]
fn retained_message_lies_between_the_suback_and_the_next_response() {
    for position in 0..3 {
        let (mut run, operator) = with_operator();
        let (state, panel) = (run.retains(operator, "state"), run.clean("panel"));
        run.asks(panel, Subscription::plain("state", QOS1), None);
        let mut packets = vec![Packet::SubAck(AckReasons { id: 900, reasons: vec![1] }), Packet::PingResp];
        packets.insert(position, Packet::Publish(Publish { retain: true, ..run.copy(state, 1) }));
        for packet in packets {
            if matches!(packet, Packet::PingResp) {
                run.sends(panel, Packet::PingReq);
            }
            run.got(panel, packet);
        }
        assert_eq!(violates(run, &packet_order::PACKET_ORDER), position != 1, "{position}");
    }
}

#[test]
fn a_backlog_must_not_wait_for_a_timer_before_each_message() {
    for (pause_ms, is_slow) in [(5, false), (100, true)] {
        let mut run = cluster();
        let [sensor, logger] = ["sensor", "logger"].map(|name| run.durable(name));
        run.subscribes(logger, "a", QOS1);
        let backlog: Vec<MessageId> = (0..20).map(|_| run.says(sensor, "a", QOS1)).collect();
        for (tag, id) in backlog.into_iter().zip(1..) {
            run.takes(logger, tag, id);
            run.wait_ms(pause_ms);
        }
        assert_eq!(violates(run, &deliveries::DELIVERED_IN_TIME), is_slow, "{pause_ms}");
    }
}
