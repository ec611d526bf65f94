//! Bulk data on slow links between members.

use crate::testbed::{Shape, THREE, Testbed, durable, id, message};
use broker_core::TopicName;
use broker_core::codec::packet::{Connect, Publish, QoS};
use broker_core::codec::{Packet, Version};
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::membership::Placement;
use broker_core::time::Duration;

const MIB: usize = 1 << 20;

/// A cluster with its preferred leaders.
fn lab(shape: Shape) -> Testbed {
    let mut lab = Testbed::stopped(shape);
    (lab.limits.packet_bytes_max, lab.snapshot_log_bytes) = (16 << 20, 1 << 30);
    (lab.backlog.segment_bytes, lab.backlog.memory_bytes) = (64 << 20, 128 << 20);
    settled(lab)
}

fn settled(lab: Testbed) -> Testbed {
    let mut lab = lab.started();
    lab.advance(Duration::from_secs(20));
    lab
}

fn limit_all_links(lab: &mut Testbed, mbit_per_s: usize) {
    lab.links.limit(1, [2, 3], mbit_per_s);
    lab.links.limit(2, [3], mbit_per_s);
    lab.events.clear();
}

/// A topic in each shard of `THREE`.
fn topics() -> Vec<String> {
    let placement = Placement::new(THREE.1).with_key_levels(Testbed::new(THREE).key_levels(1));
    let shard = |topic: &str| placement.topic_shard(&TopicName::parse(topic.into()).expect("a topic name"));
    let topic = |wanted| (0..).map(|number| format!("{number}/data")).find(|topic| shard(topic).0 == wanted);
    (0..THREE.1).filter_map(topic).collect()
}

fn picture(topic: &str, bytes: usize, number: u16) -> Packet {
    let publish = Publish::new(topic, vec![7_u8; bytes]);
    Packet::Publish(Publish { qos: QoS::AtLeastOnce, id: Some(id(number)), ..publish })
}

/// Waits for the next packet, and calls `meanwhile` after each second.
fn wait(lab: &mut Testbed, conn: ConnId, seconds: usize, meanwhile: impl Fn(&mut Testbed)) -> Packet {
    for _ in 0..seconds {
        if let Some(packet) = lab.next(conn) {
            return packet;
        }
        meanwhile(lab);
    }
    panic!("no packet within {seconds} s: {:?}", lab.events)
}

fn assert_undisturbed(lab: &Testbed) {
    let disturbs = |event: &&Event| {
        matches!(event, Event::Disconnected { .. } | Event::Leading { .. } | Event::PeerFrameRefused { .. })
    };
    assert_eq!(lab.events.iter().find(disturbs), None);
}

#[test]
fn large_message_crosses_each_link_once_and_other_shards_are_served_meanwhile() {
    let topics = topics();
    for (mbit_per_s, bytes) in [(10, 4 * MIB), (10, 16 * MIB - 100), (2, 3 * MIB)] {
        let mut lab = lab(THREE);
        let gateway = lab.leaders(1)[0] % 3 + 1;
        let archive = lab.connect_at(gateway, durable("archive")).0;
        lab.subscribe(archive, &topics[0]);
        let [camera, sensor] = ["camera", "sensor"].map(|name| lab.connect_at(gateway, durable(name)).0);
        limit_all_links(&mut lab, mbit_per_s);
        lab.send(camera, picture(&topics[0], bytes, 1));
        let read_sensor = |lab: &mut Testbed| {
            for topic in &topics[1..] {
                lab.publish(sensor, Publish { retain: true, ..message(topic, "21.5") });
            }
        };
        let seconds_per_hop = bytes / (mbit_per_s * 125_000) + 1;
        assert!(matches!(wait(&mut lab, camera, 2 * seconds_per_hop, read_sensor), Packet::PubAck(_)));
        let delivery = wait(&mut lab, archive, seconds_per_hop + 1, read_sensor);
        assert!(matches!(delivery, Packet::Publish(publish) if publish.payload.len() == bytes));
        lab.advance(Duration::from_secs(10));
        assert_undisturbed(&lab);
        assert_eq!(lab.links.carried_bytes() / bytes, 4, "a request, two appends and a push");
    }
}

#[test]
fn first_request_to_a_shard_may_take_longer_than_a_lease() {
    for topic in topics() {
        let mut lab = lab(THREE);
        let camera = lab.connect_at(1, durable("camera")).0;
        limit_all_links(&mut lab, 1);
        lab.send(camera, picture(&topic, 3 * MIB / 2, 1));
        assert!(matches!(wait(&mut lab, camera, 30, |_| {}), Packet::PubAck(_)));
        assert_undisturbed(&lab);
    }
}

#[test]
fn large_messages_for_a_clean_session_do_not_time_out() {
    let mut lab = lab(Shape(3, 1, 3));
    let gateway = lab.leaders(1)[0] % 3 + 1;
    let [camera, screen] = ["camera", "screen"].map(|name| {
        let connect = Connect { clean_start: true, keep_alive_s: 0, ..Connect::new(Version::V5, name) };
        lab.connect_at(gateway, connect).0
    });
    lab.subscribe(screen, "picture");
    lab.publish(camera, message("status", "on"));
    limit_all_links(&mut lab, 2);
    lab.send(camera, picture("picture", MIB, 1));
    assert!(matches!(wait(&mut lab, screen, 15, |_| {}), Packet::Publish(_)));
    lab.advance(Duration::from_secs(20));
    assert_undisturbed(&lab);
    assert_eq!(lab.links.carried_bytes() / MIB, 4);
}

#[test]
fn takeover_closes_the_old_connection_ahead_of_a_large_push() {
    let mut lab = lab(Shape(3, 1, 3));
    let leader = lab.leaders(1)[0];
    let gateway = leader % 3 + 1;
    let old = lab.connect_at(gateway, durable("archive")).0;
    lab.subscribe(old, "picture");
    let camera = lab.connect_at(leader, durable("camera")).0;
    lab.links.limit(leader, [gateway], 1);
    lab.publish(camera, Publish::new("picture", vec![7_u8; 2 * MIB]));
    let new = lab.open_at(leader, durable("archive"));
    assert!(matches!(wait(&mut lab, new, 2, |_| {}), Packet::ConnAck(_)));
    assert!(matches!(wait(&mut lab, old, 2, |_| {}), Packet::Disconnect(_)));
}

#[test]
fn restarted_member_gets_entries_snapshots_and_segments_once() {
    for (kept_entries_max, segment_bytes, mib) in [(1_000, 64 << 20, 4), (2, 64 << 20, 5), (2, 1 << 20, 5)] {
        let mut lab = Testbed::stopped(Shape(3, 1, 3));
        (lab.groups.kept_entries_max, lab.snapshot_log_bytes) = (kept_entries_max, 1 << 30);
        (lab.backlog.segment_bytes, lab.backlog.memory_bytes) = (segment_bytes, 2 * segment_bytes);
        let mut lab = settled(lab);
        let leader = lab.leaders(1)[0];
        let (absent, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        lab.add_absent_subscriber("archive", "picture");
        let camera = lab.connect_at(leader, durable("camera")).0;
        // A leader keeps entries only while they are smaller than a snapshot.
        lab.publish(camera, Publish::new("picture", vec![7_u8; MIB - 100]));
        let disk = lab.kill(absent);
        for _ in 0..8 {
            lab.publish(camera, Publish::new("picture", vec![7_u8; MIB / 2]));
        }
        lab.links.limit(absent, [leader, other], 2);
        lab.start(absent, disk);
        lab.advance(Duration::from_secs(40));
        let carried = lab.links.carried_bytes();
        assert!(
            (4 * MIB..mib * MIB + MIB / 4).contains(&carried),
            "{carried} with {kept_entries_max} entries"
        );
        // The next commit needs the restarted member.
        lab.kill(other);
        lab.publish(camera, message("picture", "small"));
    }
}

#[test]
fn member_whose_links_cannot_carry_the_load_stops_leading_is_reported_and_returns() {
    let (topics, mut lab) = (topics(), lab(THREE));
    let preferred = lab.leaders(1);
    let (narrow, healthy) = (preferred[0], preferred[0] % 3 + 1);
    lab.add_absent_subscriber("archive", "#");
    let cameras: Vec<ConnId> = topics.iter().map(|topic| lab.connect_at(healthy, durable(topic)).0).collect();
    let sensor = lab.connect_at(narrow, durable("sensor")).0;
    lab.links.limit(narrow, [healthy, healthy % 3 + 1], 1);
    lab.events.clear();
    lab.send_together(
        cameras.iter().zip(&topics).map(|(conn, topic)| (*conn, picture(topic, MIB, 1))).collect(),
    );
    lab.advance(Duration::from_secs(10));
    for node in 1..=3 {
        let health = lab.health(node);
        assert!(health.problems.iter().map(|problem| problem.node.0).eq([narrow]), "{health:?}");
        assert!(!lab.leaders(node).contains(&narrow));
    }
    for (camera, topic) in cameras.into_iter().zip(&topics) {
        assert!(matches!(lab.next(camera), Some(Packet::PubAck(_))));
        lab.publish(camera, message(topic, "small"));
    }
    lab.advance(Duration::from_secs(90));
    assert_eq!((lab.leaders(1), lab.health(narrow).why_unready()), (preferred, None));
    lab.publish(sensor, message(&topics[0], "21.5"));
    assert!(!lab.events.iter().any(|event| matches!(event, Event::Disconnected { .. })));
}
