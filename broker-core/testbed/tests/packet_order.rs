//! A healthy cluster orders messages and responses like a single node, and a failed shard delays them only
//! briefly.

use broker_core::membership::ShardMap;
use quorate_testbed::prelude::*;

/// A gateway, and a topic below `far/` whose leader is another node. That node leads neither the session of
/// `client_id` nor its topic below `near/`.
struct RemoteLeaderSetup {
    gateway: u32,
    remote: u32,
    client_id: String,
    near: String,
    far: String,
}

impl RemoteLeaderSetup {
    fn of(bed: &Testbed, shape: ClusterSize, gateway: u32) -> Self {
        if shape == SINGLE {
            let [client_id, near, far] = ["device", "near/0", "far/0"].map(str::to_owned);
            return RemoteLeaderSetup { gateway: 1, remote: 2, client_id, near, far };
        }
        let placement =
            ShardMap::new(shape.shards).with_key_levels(bed.metadata(gateway).placement().key_levels());
        let leaders = bed.leaders(gateway);
        let remote = *leaders.iter().find(|leader| **leader != gateway).expect("another node leads");
        let topic = |prefix: &str, is_remote: bool| {
            let is_wanted = |topic: &String| {
                let shard = placement.topic_shard(&topic_name(topic));
                (leaders[usize::from(shard.0)] == remote) == is_remote
            };
            (0..100).map(|number| format!("{prefix}/{number}")).find(is_wanted).expect("such a topic")
        };
        let is_near = |name: &String| leaders[usize::from(placement.session_shard(name).0)] != remote;
        let client_id = (0..100).map(|number| format!("device{number}")).find(is_near).expect("such a name");
        RemoteLeaderSetup { gateway, remote, client_id, near: topic("near", false), far: topic("far", true) }
    }

    fn connect(&self, bed: &mut Testbed, is_durable: bool) -> ConnId {
        bed.connect_at(
            self.gateway,
            if is_durable { durable(&self.client_id) } else { clean(&self.client_id) },
        )
    }

    fn delay(&self, bed: &mut Testbed) {
        bed.network.delayed = Some((self.remote, self.gateway));
    }

    /// Queues `count` messages for the offline client, and reconnects it while the frames from the leader of
    /// their shard are delayed.
    fn wake_with_commands(&self, bed: &mut Testbed, count: usize) -> ConnId {
        bed.add_absent_subscriber(&self.client_id, &self.far);
        let operator = bed.connect("operator", false);
        (0..count).for_each(|_| bed.publish(operator, message(&self.far, "command")));
        self.delay(bed);
        self.connect(bed, true)
    }
}

fn settled(shape: ClusterSize) -> (Testbed, RemoteLeaderSetup) {
    let mut bed = Testbed::new(shape);
    bed.advance(Duration::from_secs(15));
    let layout = RemoteLeaderSetup::of(&bed, shape, 1);
    (bed, layout)
}

fn reading(topic: &str) -> Packet {
    publish(topic, "reading", QOS1, 7)
}

/// The next `count` packets: the payload of a message, or else the type.
fn packets(bed: &mut Testbed, conn: ConnId, count: usize) -> Vec<String> {
    let describe = |packet| match packet {
        Packet::Publish(publish) => payload(&publish),
        other => format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    };
    (0..count).map_while(|_| bed.next(conn)).map(describe).collect()
}

fn assert_queue_precedes_responses(bed: &mut Testbed, layout: &RemoteLeaderSetup) {
    let device = layout.wake_with_commands(bed, 2);
    let requests = [Packet::PingReq, reading(&layout.near), subscribe(&layout.far, QOS2)];
    bed.send_together(requests.map(|packet| (device, packet)));
    bed.network.delayed = None;
    assert_eq!(packets(bed, device, 6), ["command", "command", "PingResp", "PubAck", "SubAck"]);
}

#[test]
fn queued_messages_precede_the_responses_to_a_resumed_session() {
    for shape in [SINGLE, THREE] {
        let (mut bed, layout) = settled(shape);
        assert_queue_precedes_responses(&mut bed, &layout);
    }
}

#[test]
fn queued_messages_precede_responses_after_a_failover_and_at_a_new_member() {
    let (mut bed, _) = settled(THREE);
    bed.add_member(4);
    bed.kill(2);
    bed.advance(Duration::from_secs(3));
    bed.start(2);
    bed.advance(Duration::from_secs(15));
    let layout = RemoteLeaderSetup::of(&bed, THREE, 4);
    assert_queue_precedes_responses(&mut bed, &layout);
}

#[test]
fn backlog_from_disk_precedes_the_acknowledgement_as_far_as_the_window_allows() {
    let (mut bed, layout) = settled(THREE);
    let device = layout.wake_with_commands(&mut bed, 300);
    bed.send(device, reading(&layout.near));
    bed.network.delayed = None;
    let position = packets(&mut bed, device, 300).iter().position(|packet| packet == "PubAck");
    assert_eq!(position, Some(usize::from(bed.config.limits.inflight_max)));
}

#[test]
fn unreachable_shard_delays_an_acknowledgement_by_a_second_and_a_leaderless_one_not_at_all() {
    let (mut bed, layout) = settled(THREE);
    let device = layout.wake_with_commands(&mut bed, 1);
    bed.send(device, reading(&layout.near));
    bed.advance(Duration::from_millis(300));
    assert_eq!(packets(&mut bed, device, 1), ["PubAck"]);

    let (mut bed, layout) = settled(THREE);
    bed.add_absent_subscriber(&layout.client_id, &layout.far);
    bed.kill(layout.remote);
    let before = bed.now;
    let device = layout.connect(&mut bed, true);
    bed.send(device, Packet::PingReq);
    assert_eq!((packets(&mut bed, device, 1), bed.now), (vec!["PingResp".to_owned()], before));
}

#[test]
fn held_responses_are_bounded_and_are_sent_before_the_connection_ends() {
    for pings in [1, 1_024] {
        let (mut bed, layout) = settled(THREE);
        let device = layout.wake_with_commands(&mut bed, 1);
        let before = bed.now;
        bed.send_together(vec![(device, Packet::PingReq); pings]);
        if pings == 1 {
            bed.send(device, disconnect());
        }
        assert_eq!(packets(&mut bed, device, pings), vec!["PingResp"; pings]);
        assert_eq!(bed.now, before);
    }
}

fn retain_states(bed: &mut Testbed, topics: &[&str], qos: QoS) {
    let sensor = bed.connect("sensor", false);
    topics.iter().for_each(|topic| bed.send(sensor, retain(topic, "state", qos, 1)));
}

#[test]
fn retained_messages_follow_the_suback_and_precede_later_responses() {
    for shape in [SINGLE, THREE] {
        for (is_durable, qos) in [false, true].into_iter().flat_map(|it| [(it, QOS0), (it, QOS1)]) {
            let (mut bed, layout) = settled(shape);
            retain_states(&mut bed, &[&layout.near, &layout.far], qos);
            let panel = layout.connect(&mut bed, is_durable);
            // Subscribe twice: the second time, the session already has its queues in the shards.
            for _ in 0..2 {
                layout.delay(&mut bed);
                bed.send_together([(panel, subscribe("+/+", QOS2)), (panel, reading("log"))]);
                bed.network.delayed = None;
                let expected = ["SubAck", "state", "state", "PubAck"];
                assert_eq!(packets(&mut bed, panel, 4), expected, "{shape:?} {is_durable} {qos:?}");
            }
        }
    }
}

#[test]
fn pending_suback_delays_only_matching_messages_and_only_for_a_second() {
    let (mut bed, layout) = settled(THREE);
    let (panel, sensor) = (layout.connect(&mut bed, false), bed.connect_at(1, durable("sensor")));
    let other = format!("{}/other", layout.near);
    bed.subscribe(panel, &format!("{}/#", layout.near));
    layout.delay(&mut bed);
    bed.send(panel, subscribe("+/+", QOS2));
    for topic in [&layout.near, &other] {
        bed.send(sensor, Packet::Publish(message(topic, topic)));
    }
    assert_eq!(packets(&mut bed, panel, 1), [other]);
    bed.advance(Duration::from_millis(300));
    assert_eq!(packets(&mut bed, panel, 1), [layout.near]);
}

#[test]
fn refused_subscription_does_not_delay_later_responses() {
    let mut bed = Testbed::with(THREE, |config| config.limits.subscriptions_max = 1);
    let device = bed.connect("device", false);
    bed.subscribe(device, "commands");
    bed.subscribe(device, "#");
    let before = bed.now;
    bed.send(device, Packet::PingReq);
    assert_eq!((bed.next(device), bed.now), (Some(Packet::PingResp), before));
}

#[test]
fn a_protocol_error_does_not_let_a_publish_overtake_one_that_waits_for_a_suback() {
    let (mut bed, layout) = settled(THREE);
    bed.add_absent_subscriber("archive", &layout.near);
    let device = layout.connect(&mut bed, true);
    // No disk syncs, so the SUBSCRIBE stays uncommitted.
    bed.write_latency.extend(THREE.nodes().map(|node| (node, Duration::MAX)));
    let numbered = |number: u16| publish(&layout.near, &number.to_string(), QOS1, number);
    bed.send_together([subscribe(&layout.far, QOS1), numbered(7)].map(|packet| (device, packet)));
    bed.write(device, &[numbered(8), Packet::Connect(Box::new(clean("again")))]);
    bed.write_latency.clear();
    bed.advance(Duration::from_secs(1));
    assert!(!bed.is_open(device));

    let device = layout.connect(&mut bed, true);
    bed.send_together([7, 8].map(|number| (device, numbered(number))));
    bed.advance(Duration::from_secs(1));
    assert_eq!(bed.payloads_of("archive"), ["7", "8"]);
}
