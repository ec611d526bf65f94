//! Refusals that depend on the cluster's feature level.

use super::{NACKS, NODE, QOS2, cluster, holds};
use broker_core::FeatureLevel;
use sim::history::{Ack, Closer, Packet, What};

#[test]
fn a_resend_releases_its_packet_identifier_only_at_level_1() {
    for level in [FeatureLevel::FIRST, FeatureLevel::NEWEST] {
        let mut run = cluster();
        run.push(What::Cluster { node: NODE, level, members: vec![NODE] });
        let client = run.durable("client");
        let message = run.publishes(client, "t", QOS2, 3);
        run.closes(client, Closer::Client);
        run.join(client);
        run.republishes(client, message);
        run.got(client, Packet::PubRec(Ack::ok(3)));
        run.sends(client, Packet::PubRel(Ack::ok(3)));
        run.got(client, Packet::PubComp(Ack { id: 3, reason: 0x92 }));
        assert_eq!(holds(&run, NACKS), level == FeatureLevel::FIRST);
    }
}
