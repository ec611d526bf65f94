//! Helpers for tests of elections and recovery: a cluster without files, and queries of its events.

use broker_core::membership::ShardMap;
use broker_core::time::WallTime;
use quorate_testbed::NodeEvent;
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;

pub(crate) const SHARDS: u16 = 8;
/// The type of a Raft frame.
pub(crate) const RAFT: u8 = 0;

/// A cluster in which no founder is running yet.
pub(crate) fn stopped(founders: u32, seed: u64) -> Testbed {
    let config = Config::minimal(ClusterSize::cluster(founders, SHARDS, 3));
    Testbed::stopped(Config { seed, wall_at_zero: WallTime::default(), ..config })
}

/// A running cluster before its first tick.
pub(crate) fn started(founders: u32, seed: u64) -> Testbed {
    let mut bed = stopped(founders, seed);
    (1..=founders).for_each(|node| bed.start(node));
    bed.settle();
    bed
}

/// Sends the CONNECT of the MQTT 3.1.1 client "c". No time passes.
pub(crate) fn connect(bed: &mut Testbed, node: u32) -> ConnId {
    bed.send_connect(node, v3(clean("c")))
}

/// A QoS 1 PUBLISH to a topic of `shard`. With `retain`, it needs a Raft log entry.
pub(crate) fn publish_to(shard: ShardId, retain: bool) -> Packet {
    let placement = ShardMap::new(SHARDS);
    let mut topics = ('a'..='z').flat_map(|one| ('a'..='z').map(move |other| format!("{one}{other}")));
    let topic = topics.find(|topic| placement.topic_shard(&topic_name(topic)) == shard);
    with_qos(Publish { retain, ..message(&topic.expect("each shard has a topic"), "x") }, QOS1, 1)
}

/// The number of PUBACKs that a client has received.
pub(crate) fn pubacks(bed: &Testbed, conn: ConnId) -> usize {
    bed.inbox(conn).iter().filter(|packet| matches!(packet, Packet::PubAck(_))).count()
}

/// The reason codes of the CONNACKs that a client has received.
pub(crate) fn connacks(bed: &Testbed, conn: ConnId) -> Vec<ReasonCode> {
    let reason = |packet: &Packet| if let Packet::ConnAck(ack) = packet { Some(ack.reason) } else { None };
    bed.inbox(conn).iter().filter_map(reason).collect()
}

/// Whether a node has become leader, or has begun to transfer leadership.
pub(crate) fn is_leadership_change(event: &Event) -> bool {
    matches!(event, Event::Leading { .. } | Event::HandingOver { .. })
}

pub(crate) fn is_disconnect(event: &Event) -> bool {
    matches!(event, Event::Disconnected { .. })
}

/// The most recent election of each group.
pub(crate) fn elections(bed: &Testbed) -> BTreeMap<ShardId, &NodeEvent> {
    let events = bed.events.iter().filter_map(|reported| match reported.event {
        Event::Leading { shard, .. } => Some((shard, reported)),
        _ => None,
    });
    events.collect()
}

/// The winner of the most recent election of each group.
pub(crate) fn leaders(bed: &Testbed) -> BTreeMap<ShardId, u32> {
    elections(bed).into_iter().map(|(shard, election)| (shard, election.node)).collect()
}
