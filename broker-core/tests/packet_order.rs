//! A healthy cluster orders messages and responses like a single node, and a failed shard delays them only
//! briefly.

use crate::testbed::memory_disk::MemoryDisk;
use crate::testbed::{SINGLE, Shape, THREE, Testbed, durable, id, message, payload, subscription};
use broker_core::TopicName;
use broker_core::codec::packet::{Connect, Disconnect, Publish, QoS};
use broker_core::codec::{Packet, ReasonCode, Version};
use broker_core::ids::{ConnId, NodeId};
use broker_core::membership::{Change, Member, Placement};
use broker_core::time::Duration;

/// A gateway, and a topic below `far/` whose leader is another node. That node leads neither the session of
/// `client_id` nor its topic below `near/`.
struct Layout {
    gateway: u32,
    remote: u32,
    client_id: String,
    near: String,
    far: String,
}

impl Layout {
    fn of(lab: &Testbed, shape: Shape, gateway: u32) -> Self {
        if shape.0 == 0 {
            let [client_id, near, far] = ["device", "near/0", "far/0"].map(str::to_owned);
            return Layout { gateway: 1, remote: 2, client_id, near, far };
        }
        let placement = Placement::new(shape.1).with_key_levels(lab.key_levels(gateway));
        let leaders = lab.leaders(gateway);
        let remote = *leaders.iter().find(|leader| **leader != gateway).expect("another node leads");
        let topic = |prefix: &str, is_remote: bool| {
            let is_wanted = |topic: &String| {
                let shard = placement.topic_shard(&TopicName::parse(topic.clone().into()).expect("a topic"));
                (leaders[usize::from(shard.0)] == remote) == is_remote
            };
            (0..100).map(|number| format!("{prefix}/{number}")).find(is_wanted).expect("such a topic")
        };
        let is_near = |name: &String| leaders[usize::from(placement.session_shard(name).0)] != remote;
        let client_id = (0..100).map(|number| format!("device{number}")).find(is_near).expect("such a name");
        Layout { gateway, remote, client_id, near: topic("near", false), far: topic("far", true) }
    }

    fn connect(&self, lab: &mut Testbed, is_durable: bool) -> ConnId {
        let clean = Connect { keep_alive_s: 0, ..Connect::new(Version::V5, self.client_id.as_str()) };
        lab.connect_at(self.gateway, if is_durable { durable(&self.client_id) } else { clean }).0
    }

    fn delay(&self, lab: &mut Testbed) {
        lab.delayed = Some((self.remote, self.gateway));
    }

    /// Queues commands for the absent device, and wakes it while the frames of their leader are delayed.
    fn wake_with_commands(&self, lab: &mut Testbed, count: usize) -> ConnId {
        lab.add_absent_subscriber(&self.client_id, &self.far);
        let operator = lab.connect("operator", false);
        (0..count).for_each(|_| lab.publish(operator, message(&self.far, "command")));
        self.delay(lab);
        self.connect(lab, true)
    }
}

fn settled(shape: Shape) -> (Testbed, Layout) {
    let mut lab = Testbed::new(shape);
    lab.advance(Duration::from_secs(15));
    let layout = Layout::of(&lab, shape, 1);
    (lab, layout)
}

fn reading(topic: &str) -> Packet {
    Packet::Publish(Publish { qos: QoS::AtLeastOnce, id: Some(id(7)), ..message(topic, "reading") })
}

/// The next `count` packets: the payload of a message, or else the type.
fn packets(lab: &mut Testbed, conn: ConnId, count: usize) -> Vec<String> {
    let describe = |packet| match packet {
        Packet::Publish(publish) => payload(&publish),
        other => format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    };
    (0..count).map_while(|_| lab.next(conn)).map(describe).collect()
}

fn assert_queue_precedes_responses(lab: &mut Testbed, layout: &Layout) {
    let device = layout.wake_with_commands(lab, 2);
    let requests = [Packet::PingReq, reading(&layout.near), subscription(&layout.far)];
    lab.send_together(requests.map(|packet| (device, packet)).into());
    lab.delayed = None;
    assert_eq!(packets(lab, device, 6), ["command", "command", "PingResp", "PubAck", "SubAck"]);
}

#[test]
fn queued_messages_precede_the_responses_to_a_resumed_session() {
    for shape in [SINGLE, THREE] {
        let (mut lab, layout) = settled(shape);
        assert_queue_precedes_responses(&mut lab, &layout);
    }
}

#[test]
fn queued_messages_precede_responses_after_a_failover_and_at_a_new_member() {
    let (mut lab, _) = settled(THREE);
    lab.start(4, MemoryDisk::default());
    lab.change_members(Change::Join { node: NodeId(4), member: Member::plain(NodeId(4), "") });
    let disk = lab.kill(2);
    lab.advance(Duration::from_secs(3));
    lab.start(2, disk);
    lab.advance(Duration::from_secs(15));
    let layout = Layout::of(&lab, THREE, 4);
    assert_queue_precedes_responses(&mut lab, &layout);
}

#[test]
fn backlog_from_disk_precedes_the_acknowledgement_as_far_as_the_window_allows() {
    let (mut lab, layout) = settled(THREE);
    let device = layout.wake_with_commands(&mut lab, 300);
    lab.send(device, reading(&layout.near));
    lab.delayed = None;
    let position = packets(&mut lab, device, 300).iter().position(|packet| packet == "PubAck");
    assert_eq!(position, Some(usize::from(lab.limits.inflight_max)));
}

#[test]
fn unreachable_shard_delays_an_acknowledgement_by_a_second_and_a_leaderless_one_not_at_all() {
    let (mut lab, layout) = settled(THREE);
    let device = layout.wake_with_commands(&mut lab, 1);
    lab.send(device, reading(&layout.near));
    lab.advance(Duration::from_millis(300));
    assert_eq!(packets(&mut lab, device, 1), ["PubAck"]);

    let (mut lab, layout) = settled(THREE);
    lab.add_absent_subscriber(&layout.client_id, &layout.far);
    lab.kill(layout.remote);
    let before = lab.now();
    let device = layout.connect(&mut lab, true);
    lab.send(device, Packet::PingReq);
    assert_eq!((packets(&mut lab, device, 1), lab.now()), (vec!["PingResp".to_owned()], before));
}

#[test]
fn held_responses_are_bounded_and_are_sent_before_the_connection_ends() {
    for pings in [1, 1_024] {
        let (mut lab, layout) = settled(THREE);
        let device = layout.wake_with_commands(&mut lab, 1);
        let before = lab.now();
        lab.send_together(vec![(device, Packet::PingReq); pings]);
        if pings == 1 {
            lab.send(device, Packet::Disconnect(Disconnect::new(ReasonCode::Success)));
        }
        assert_eq!(packets(&mut lab, device, pings), vec!["PingResp"; pings]);
        assert_eq!(lab.now(), before);
    }
}

fn retain(lab: &mut Testbed, topics: &[&str], qos: QoS) {
    let sensor = lab.connect("sensor", false);
    for topic in topics {
        let id = (qos != QoS::AtMostOnce).then(|| id(1));
        lab.send(sensor, Packet::Publish(Publish { qos, id, retain: true, ..message(topic, "state") }));
    }
}

#[test]
fn retained_messages_follow_the_suback_and_precede_later_responses() {
    for shape in [SINGLE, THREE] {
        for (is_durable, qos) in
            [false, true].into_iter().flat_map(|it| [(it, QoS::AtMostOnce), (it, QoS::AtLeastOnce)])
        {
            let (mut lab, layout) = settled(shape);
            retain(&mut lab, &[&layout.near, &layout.far], qos);
            let panel = layout.connect(&mut lab, is_durable);
            // The second subscription finds the session's queues open.
            for _ in 0..2 {
                layout.delay(&mut lab);
                lab.send_together(vec![(panel, subscription("+/+")), (panel, reading("log"))]);
                lab.delayed = None;
                let expected = ["SubAck", "state", "state", "PubAck"];
                assert_eq!(packets(&mut lab, panel, 4), expected, "{shape:?} {is_durable} {qos:?}");
            }
        }
    }
}

#[test]
fn pending_suback_delays_only_matching_messages_and_only_for_a_second() {
    let (mut lab, layout) = settled(THREE);
    let (panel, sensor) = (layout.connect(&mut lab, false), lab.connect_at(1, durable("sensor")).0);
    let other = format!("{}/other", layout.near);
    lab.subscribe(panel, &format!("{}/#", layout.near));
    layout.delay(&mut lab);
    lab.send(panel, subscription("+/+"));
    for topic in [&layout.near, &other] {
        lab.send(sensor, Packet::Publish(message(topic, topic)));
    }
    assert_eq!(packets(&mut lab, panel, 1), [other]);
    lab.advance(Duration::from_millis(300));
    assert_eq!(packets(&mut lab, panel, 1), [layout.near]);
}

#[test]
fn refused_subscription_does_not_delay_later_responses() {
    let mut lab = Testbed::stopped(THREE);
    lab.limits.subscriptions_max = 1;
    let mut lab = lab.started();
    let device = lab.connect("device", false);
    lab.subscribe(device, "commands");
    lab.subscribe(device, "#");
    let before = lab.now();
    lab.send(device, Packet::PingReq);
    assert_eq!((lab.next(device), lab.now()), (Some(Packet::PingResp), before));
}
