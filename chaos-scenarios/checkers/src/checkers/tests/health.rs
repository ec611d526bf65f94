use crate::checkers::health::HEALTH_ACCURATE;
use crate::checkers::history_builder::HistoryBuilder;
use crate::checkers::timing::status::DEGRADATION_REPORTED;
use broker_core::FeatureLevel;
use broker_core::event::{DropReason, Event};
use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, IdentityMismatch, Member};
use broker_core::view::health::{GroupState, Health, HealthProblem};
use sim::history::{ConnAck, DownReason, EventKind, Packet, QoS};
use sim::scenario::FaultKind;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LEADER: NodeId = NODES[0];

/// The health report of a node that is linked to `linked`, and names the same leader for all groups.
fn report(node: NodeId, linked: &[NodeId], leader: Option<NodeId>) -> Health {
    let metadata = ClusterMetadata::bootstrap(1, 3, NODES.map(|node| (node, Member::plain(node, ""))).into());
    let mut health = Health::from_links(node, &metadata, |peer| linked.contains(&peer));
    for group in &mut health.groups {
        (group.leader, group.state) = (leader, leader.map_or(GroupState::NoLeader, |_| GroupState::Led));
    }
    health
}

fn reports(builder: &mut HistoryBuilder, health: Health) {
    builder.push(EventKind::Health(Box::new(health)));
}

/// Three linked nodes, which all report that the first one leads.
fn healthy() -> HistoryBuilder {
    let mut builder = HistoryBuilder::of_cluster();
    for node in NODES {
        builder.push(EventKind::Cluster { node, level: FeatureLevel::NEWEST, members: NODES.to_vec() });
        for peer in NODES.into_iter().filter(|peer| *peer != node) {
            builder.push(EventKind::PeerUp { node, peer });
        }
        reports(&mut builder, report(node, &NODES, Some(LEADER)));
    }
    for group in report(LEADER, &NODES, None).groups {
        builder
            .push(EventKind::Broker { node: LEADER, event: Event::Leading { shard: group.group, term: 1 } });
    }
    builder
}

fn after_ms(mut builder: HistoryBuilder, ms: u64) -> HistoryBuilder {
    builder.wait_ms(ms);
    builder.push(EventKind::End { restless: Vec::new() });
    builder
}

#[test]
fn true_reports_hold() {
    after_ms(healthy(), 60_000).holds(&[HEALTH_ACCURATE]);
}

#[test]
fn a_leader_that_stepped_down_may_be_reported_only_briefly() {
    let stepped_down = || {
        let mut builder = healthy();
        reports(&mut builder, report(LEADER, &NODES, None));
        builder
    };
    after_ms(stepped_down(), 3_900).holds(&[HEALTH_ACCURATE]);
    let what = after_ms(stepped_down(), 4_100).violation(HEALTH_ACCURATE).what;
    assert_eq!(
        what,
        "node 2 reported that node 1 led group 0, but among itself and its linked peers, nobody did"
    );
}

#[test]
fn a_dead_node_that_is_still_reported_or_counted_is_found() {
    for (is_reported, expected) in
        [(true, "reported links to"), (false, "reported a tolerance of Some((1, 1))")]
    {
        let mut builder = healthy();
        builder.push(EventKind::NodeDown { node: NODES[2], why: DownReason::Killed });
        if !is_reported {
            let mut health = report(LEADER, &NODES, Some(LEADER));
            health.reachable.remove(&NODES[2]);
            reports(&mut builder, health);
        }
        assert!(after_ms(builder, 5_000).violation(HEALTH_ACCURATE).what.contains(expected));
    }
}

#[test]
fn a_refused_node_that_reports_no_problem_is_found() {
    let mut builder = healthy();
    let event = Event::IdentityRejected { peer: LEADER, why: IdentityMismatch::OtherFolder };
    builder.push(EventKind::Broker { node: NODES[2], event });
    assert!(after_ms(builder, 5_000).violation(HEALTH_ACCURATE).what.contains("no problem"));
}

#[test]
fn a_stalled_disk_without_a_fault_is_found() {
    let (mut builder, mut health) = (healthy(), report(LEADER, &NODES, Some(LEADER)));
    let mut problem = HealthProblem::default();
    (problem.node, problem.kind) = (NODES[2], "disk_stalled".to_owned());
    health.problems.push(problem);
    reports(&mut builder, health);
    let what = after_ms(builder, 5_000).violation(HEALTH_ACCURATE).what;
    assert_eq!(what, "node 1 reported `disk_stalled` for node 3 without a cause");
}

/// A simulated cluster, long after its start. If `is_green` is false, a node then reports a full disk.
fn settled(is_green: bool) -> HistoryBuilder {
    let (mut builder, mut health) = (healthy(), report(LEADER, &NODES, Some(LEADER)));
    builder.push(EventKind::ExactTiming);
    for node in NODES {
        builder.push(EventKind::NodeUp { node });
    }
    builder.wait_ms(20_000);
    health.full_disks.extend((!is_green).then_some(LEADER));
    reports(&mut builder, health);
    builder
}

#[test]
fn a_lasting_stall_under_a_green_status_is_found() {
    let stalled = |is_green, ms| {
        let mut builder = settled(is_green);
        let sensor = builder.durable("sensor");
        builder.join(sensor);
        builder.publishes(sensor, "lab/1", QoS::AtLeastOnce, 1);
        builder.fault(FaultKind::Isolate { node: LEADER }, ms);
        after_ms(builder, 0)
    };
    stalled(true, 9_000).holds(&[DEGRADATION_REPORTED]);
    stalled(false, 11_000).holds(&[DEGRADATION_REPORTED]);
    assert!(
        stalled(true, 11_000)
            .violation(DEGRADATION_REPORTED)
            .what
            .starts_with("PUBLISH 1 to node 1 was unanswered")
    );
}

#[test]
fn repeated_refusals_under_a_green_status_are_found() {
    let refused = |is_green, code, attempts| {
        let mut builder = settled(is_green);
        let sensor = builder.durable("sensor");
        for _ in 0..attempts {
            builder.call(sensor, builder.connect_of(sensor));
            builder.got(sensor, Packet::ConnAck(ConnAck::bare(code)));
            builder.wait_ms(1_000);
        }
        builder
    };
    refused(true, 0x97, 3).holds(&[DEGRADATION_REPORTED]);
    refused(true, 0x87, 6).holds(&[DEGRADATION_REPORTED]);
    refused(false, 0x97, 6).holds(&[DEGRADATION_REPORTED]);
    assert!(refused(true, 0x97, 6).violation(DEGRADATION_REPORTED).what.contains("was refused with 0x97"));
}

#[test]
fn a_drop_under_a_green_status_is_found() {
    let dropped = |reason| {
        let mut builder = settled(true);
        let (sensor, logger) = (builder.durable("sensor"), builder.durable("logger"));
        builder.join(sensor);
        let tag = builder.says(sensor, "lab/1", QoS::AtLeastOnce);
        builder.drops(logger, tag, reason);
        after_ms(builder, 5_000)
    };
    dropped(DropReason::Expired).holds(&[DEGRADATION_REPORTED]);
    assert!(
        dropped(DropReason::QueueFull)
            .violation(DEGRADATION_REPORTED)
            .what
            .starts_with("a message was dropped")
    );
}

#[test]
fn a_warning_in_a_quiet_period_is_found() {
    after_ms(settled(true), 60_000).holds(&[DEGRADATION_REPORTED]);
    after_ms(settled(false), 9_000).holds(&[DEGRADATION_REPORTED]);
    assert!(
        after_ms(settled(false), 11_000)
            .violation(DEGRADATION_REPORTED)
            .what
            .starts_with("node 1 was not green")
    );
}
