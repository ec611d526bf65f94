use crate::checkers::tale::Tale;
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::membership::{Directory, IdentityMismatch, Member};
use broker_core::view::health::{GroupState, Health};
use sim::history::{NodeDown, What};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LEADER: NodeId = NODES[0];

/// The report of a node that is linked to `linked`, and names the same leader for all groups.
fn report(node: NodeId, linked: &[NodeId], leader: Option<NodeId>) -> Health {
    let directory = Directory::bootstrap(1, 3, NODES.map(|node| (node, Member::plain(node, ""))).into());
    let mut health = Health::from_links(node, &directory, |peer| linked.contains(&peer));
    for group in &mut health.groups {
        (group.leader, group.state) = (leader, leader.map_or(GroupState::NoLeader, |_| GroupState::Led));
    }
    health
}

fn reports(tale: &mut Tale, health: Health) {
    tale.push(What::Health(Box::new(health)));
}

/// Three linked nodes, which all report that the first one leads.
fn healthy() -> Tale {
    let mut tale = Tale::of_cluster();
    for node in NODES {
        tale.push(What::Cluster { node, level: FeatureLevel::NEWEST, members: NODES.to_vec() });
        for peer in NODES.into_iter().filter(|peer| *peer != node) {
            tale.push(What::PeerUp { node, peer });
        }
        reports(&mut tale, report(node, &NODES, Some(LEADER)));
    }
    for group in report(LEADER, &NODES, None).groups {
        tale.push(What::Broker { node: LEADER, event: Event::Leading { shard: group.group, term: 1 } });
    }
    tale
}

fn after_ms(mut tale: Tale, ms: u64) -> Tale {
    tale.wait_ms(ms);
    tale.push(What::End { restless: Vec::new() });
    tale
}

#[test]
fn true_reports_hold() {
    after_ms(healthy(), 60_000).holds(&[48]);
}

#[test]
fn a_leader_that_stepped_down_may_be_reported_only_briefly() {
    let stepped_down = || {
        let mut tale = healthy();
        reports(&mut tale, report(LEADER, &NODES, None));
        tale
    };
    after_ms(stepped_down(), 3_900).holds(&[48]);
    let what = after_ms(stepped_down(), 4_100).violation(48).what;
    assert_eq!(what, "node 2 reported that node 1 led group 0, but nobody did");
}

#[test]
fn a_dead_node_that_is_still_reported_or_counted_is_found() {
    for (is_reported, expected) in
        [(true, "reported links to"), (false, "reported a tolerance of Some((1, 1))")]
    {
        let mut tale = healthy();
        tale.push(What::NodeDown { node: NODES[2], why: NodeDown::Killed });
        if !is_reported {
            let mut health = report(LEADER, &NODES, Some(LEADER));
            health.reachable.remove(&NODES[2]);
            reports(&mut tale, health);
        }
        assert!(after_ms(tale, 5_000).violation(48).what.contains(expected));
    }
}

#[test]
fn a_refused_node_that_reports_no_problem_is_found() {
    let mut tale = healthy();
    let event = Event::TakenForStranger { peer: LEADER, why: IdentityMismatch::OtherFolder };
    tale.push(What::Broker { node: NODES[2], event });
    assert!(after_ms(tale, 5_000).violation(48).what.contains("no problem"));
}
