//! Bulk data on slow links between members.

use crate::support::is_disconnect;
use quorate_testbed::prelude::*;

const MIB: usize = 1 << 20;

/// A cluster that accepts large messages, and keeps them in memory.
fn cluster(shape: ClusterSize) -> Testbed {
    Testbed::balanced(shape, |config| {
        (config.limits.packet_bytes_max, config.snapshot_log_bytes) = (16 << 20, 1 << 30);
        (config.backlog.segment_bytes, config.backlog.memory_bytes) = (64 << 20, 128 << 20);
    })
}

fn limit_all_links(bed: &mut Testbed, mbit_per_s: usize) {
    bed.network.slow_links.limit(1, [2, 3], mbit_per_s);
    bed.network.slow_links.limit(2, [3], mbit_per_s);
    bed.events.clear();
}

/// A topic in each shard of `THREE`.
fn topics() -> Vec<String> {
    let placement = Testbed::new(THREE).metadata(1).placement();
    let shard = |topic: &str| placement.topic_shard(&topic_name(topic));
    let topic = |wanted| (0..).map(|number| format!("{number}/data")).find(|topic| shard(topic).0 == wanted);
    (0..THREE.shards).filter_map(topic).collect()
}

fn picture(topic: &str, bytes: usize) -> Packet {
    with_qos(Publish::new(topic, vec![7_u8; bytes]), QOS1, 1)
}

/// Waits for the next packet, and calls `meanwhile` after each second.
fn wait(bed: &mut Testbed, conn: ConnId, seconds: usize, meanwhile: impl Fn(&mut Testbed)) -> Packet {
    for _ in 0..seconds {
        if let Some(packet) = bed.next(conn) {
            return packet;
        }
        meanwhile(bed);
    }
    panic!("no packet within {seconds} s: {:?}", bed.events)
}

fn assert_undisturbed(bed: &Testbed) {
    let disturbs = |event: &Event| {
        matches!(event, Event::Disconnected { .. } | Event::Leading { .. } | Event::PeerFrameRefused { .. })
    };
    assert_eq!(bed.events.iter().find(|reported| disturbs(&reported.event)), None);
}

#[test]
fn large_message_crosses_each_link_once_and_other_shards_are_served_meanwhile() {
    let topics = topics();
    for (mbit_per_s, bytes) in [(10, 4 * MIB), (10, 16 * MIB - 100), (2, 3 * MIB)] {
        let mut bed = cluster(THREE);
        let gateway = bed.leaders(1)[0] % 3 + 1;
        let archive = bed.subscriber_at(gateway, durable("archive"), &topics[0]);
        let [camera, sensor] = ["camera", "sensor"].map(|name| bed.connect_at(gateway, durable(name)));
        limit_all_links(&mut bed, mbit_per_s);
        bed.send(camera, picture(&topics[0], bytes));
        let read_sensor = |bed: &mut Testbed| {
            for topic in &topics[1..] {
                bed.publish(sensor, retained(topic, "21.5"));
            }
        };
        let seconds_per_hop = bytes / (mbit_per_s * 125_000) + 1;
        assert!(matches!(wait(&mut bed, camera, 2 * seconds_per_hop, read_sensor), Packet::PubAck(_)));
        let delivery = wait(&mut bed, archive, seconds_per_hop + 1, read_sensor);
        assert!(matches!(delivery, Packet::Publish(publish) if publish.payload.len() == bytes));
        bed.advance(Duration::from_secs(10));
        assert_undisturbed(&bed);
        assert_eq!(
            bed.network.slow_links.carried_bytes() / bytes,
            4,
            "the payload crosses links four times: to the leader, two followers and a gateway"
        );
    }
}

#[test]
fn first_request_to_a_shard_may_take_longer_than_a_lease() {
    for topic in topics() {
        let mut bed = cluster(THREE);
        let camera = bed.connect_at(1, durable("camera"));
        limit_all_links(&mut bed, 1);
        bed.send(camera, picture(&topic, 3 * MIB / 2));
        assert!(matches!(wait(&mut bed, camera, 30, |_| {}), Packet::PubAck(_)));
        assert_undisturbed(&bed);
    }
}

#[test]
fn large_messages_for_a_clean_session_do_not_time_out() {
    let mut bed = cluster(ClusterSize::cluster(3, 1, 3));
    let gateway = bed.leaders(1)[0] % 3 + 1;
    let [camera, screen] = ["camera", "screen"].map(|name| bed.connect_at(gateway, clean(name)));
    bed.subscribe(screen, "picture");
    bed.publish(camera, message("status", "on"));
    limit_all_links(&mut bed, 2);
    bed.send(camera, picture("picture", MIB));
    assert!(matches!(wait(&mut bed, screen, 15, |_| {}), Packet::Publish(_)));
    bed.advance(Duration::from_secs(20));
    assert_undisturbed(&bed);
    assert_eq!(bed.network.slow_links.carried_bytes() / MIB, 4);
}

#[test]
fn large_messages_skip_the_log_once_the_links_have_proved_fast() {
    for (mbit_per_s, is_logged) in [(1_000, false), (10, true)] {
        let mut bed = cluster(ClusterSize::cluster(3, 1, 3));
        let gateway = bed.leaders(1)[0] % 3 + 1;
        let [camera, screen] = ["camera", "screen"].map(|name| bed.connect_at(gateway, clean(name)));
        bed.subscribe(screen, "picture");
        limit_all_links(&mut bed, mbit_per_s);
        let logged = [(); 2].map(|()| {
            let before = bed.work.record_bytes;
            bed.send(camera, picture("picture", 2 * MIB));
            assert!(matches!(wait(&mut bed, screen, 15, |_| {}), Packet::Publish(_)));
            bed.advance(Duration::from_secs(20));
            bed.work.record_bytes - before > MIB as u64
        });
        assert_eq!(logged, [true, is_logged], "{mbit_per_s} Mbit/s");
        assert_undisturbed(&bed);
    }
}

#[test]
fn takeover_closes_the_old_connection_ahead_of_a_large_push() {
    let mut bed = cluster(ClusterSize::cluster(3, 1, 3));
    let leader = bed.leaders(1)[0];
    let gateway = leader % 3 + 1;
    let old = bed.subscriber_at(gateway, durable("archive"), "picture");
    let camera = bed.connect_at(leader, durable("camera"));
    bed.network.slow_links.limit(leader, [gateway], 1);
    bed.publish(camera, Publish::new("picture", vec![7_u8; 2 * MIB]));
    let new = bed.send_connect(leader, durable("archive"));
    assert!(matches!(wait(&mut bed, new, 2, |_| {}), Packet::ConnAck(_)));
    assert!(matches!(wait(&mut bed, old, 2, |_| {}), Packet::Disconnect(_)));
}

#[test]
fn restarted_member_gets_entries_snapshots_and_segments_once() {
    for (kept_entries_max, segment_bytes, mib) in [(1_000, 64 << 20, 4), (2, 64 << 20, 5), (2, 1 << 20, 5)] {
        let mut bed = Testbed::balanced(ClusterSize::cluster(3, 1, 3), |config| {
            (config.groups.kept_entries_max, config.snapshot_log_bytes) = (kept_entries_max, 1 << 30);
            (config.backlog.segment_bytes, config.backlog.memory_bytes) = (segment_bytes, 2 * segment_bytes);
        });
        let leader = bed.leaders(1)[0];
        let (absent, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        bed.add_absent_subscriber("archive", "picture");
        let camera = bed.connect_at(leader, durable("camera"));
        // A leader keeps log entries for a lagging follower only while they are smaller than a snapshot.
        bed.publish(camera, Publish::new("picture", vec![7_u8; MIB - 100]));
        bed.kill(absent);
        for _ in 0..8 {
            bed.publish(camera, Publish::new("picture", vec![7_u8; MIB / 2]));
        }
        bed.network.slow_links.limit(absent, [leader, other], 2);
        bed.start(absent);
        bed.advance(Duration::from_secs(40));
        let carried = bed.network.slow_links.carried_bytes();
        assert!(
            (4 * MIB..mib * MIB + MIB / 4).contains(&carried),
            "{carried} with {kept_entries_max} entries"
        );
        // The next commit needs the restarted member.
        bed.kill(other);
        bed.publish(camera, message("picture", "small"));
    }
}

#[test]
fn member_whose_links_cannot_carry_the_load_stops_leading_is_reported_and_returns() {
    let (topics, mut bed) = (topics(), cluster(THREE));
    let preferred = bed.leaders(1);
    let (slow, healthy) = (preferred[0], preferred[0] % 3 + 1);
    bed.add_absent_subscriber("archive", "#");
    let cameras: Vec<ConnId> = topics.iter().map(|topic| bed.connect_at(healthy, durable(topic))).collect();
    let sensor = bed.connect_at(slow, durable("sensor"));
    bed.network.slow_links.limit(slow, [healthy, healthy % 3 + 1], 1);
    bed.events.clear();
    bed.send_together(cameras.iter().zip(&topics).map(|(conn, topic)| (*conn, picture(topic, MIB))));
    bed.advance(Duration::from_secs(10));
    for node in 1..=3 {
        let health = bed.health(node);
        assert!(health.problems.iter().map(|problem| problem.node.0).eq([slow]), "{health:?}");
        assert!(!bed.leaders(node).contains(&slow));
    }
    for (camera, topic) in cameras.into_iter().zip(&topics) {
        assert!(matches!(bed.next(camera), Some(Packet::PubAck(_))));
        bed.publish(camera, message(topic, "small"));
    }
    bed.advance(Duration::from_secs(90));
    assert_eq!((bed.leaders(1), bed.health(slow).why_unready()), (preferred, None));
    bed.publish(sensor, message(&topics[0], "21.5"));
    assert!(!bed.has_event(is_disconnect));
}
