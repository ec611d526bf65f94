//! Refusals and closes that depend on the cluster's feature level.

use super::{CLOSE_JUSTIFIED, NACK_JUSTIFIED, NODE, QOS2, cluster, disconnect, holds};
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::history::{Ack, ClosedBy, EventKind, Packet};

#[test]
fn a_resend_releases_its_packet_identifier_only_at_level_1() {
    for level in [FeatureLevel::FIRST, FeatureLevel::NEWEST] {
        let mut run = cluster();
        run.push(EventKind::Cluster { node: NODE, level, members: vec![NODE] });
        let client = run.durable("client");
        let message = run.publishes(client, "t", QOS2, 3);
        run.closes(client, ClosedBy::Client);
        run.join(client);
        run.republishes(client, message);
        run.got(client, Packet::PubRec(Ack::ok(3)));
        run.sends(client, Packet::PubRel(Ack::ok(3)));
        run.got(client, Packet::PubComp(Ack { id: 3, reason: 0x92 }));
        assert_eq!(holds(&run, NACK_JUSTIFIED), level == FeatureLevel::FIRST);
    }
}

#[test]
fn a_connection_is_taken_over_by_its_own_query_only_below_level_3_and_after_a_reelection() {
    let (old, new) = (FeatureLevel::OWNED_SESSIONS, FeatureLevel::NEWEST);
    for (level, next_leader, is_justified) in [(old, 2, true), (old, 3, false), (new, 2, false)] {
        let mut run = cluster();
        run.push(EventKind::Cluster { node: NODE, level, members: vec![NODE] });
        for shard in run.scenario.leaders().into_keys() {
            let event = Event::LeaderKnown { shard, leader: NodeId(2), term: 2 };
            run.push(EventKind::Broker { node: NODE, event });
        }
        let client = run.durable("client");
        for shard in run.scenario.leaders().into_keys() {
            run.push(EventKind::Broker {
                node: NodeId(next_leader),
                event: Event::Leading { shard, term: 4 },
            });
        }
        disconnect(&mut run, client, 0x8E);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_justified, "{level:?} {next_leader}");
    }
}
