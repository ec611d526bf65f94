//! The presence pattern: a retained will "offline", and a retained "online" after each connect.

use crate::testbed::{FIVE, Shape, THREE, Testbed, ack, durable, message, payload, subscription};
use broker_core::TopicName;
use broker_core::codec::packet::{Connect, Publish, QoS, Will, WillProperties};
use broker_core::codec::{Packet, Version};
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::time::Duration;
use std::collections::BTreeMap;

/// The devices with an even number return.
const DEVICES: usize = 16;
const TICK: Duration = Duration::from_millis(100);

fn topic(device: usize) -> String {
    format!("state/{device}")
}

fn retained(topic: &str, payload: &str) -> Publish {
    Publish { retain: true, ..message(topic, payload) }
}

fn connect(lab: &mut Testbed, node: u32, client_id: &str, topic: &str, delay_s: u32) -> ConnId {
    let will = Will {
        qos: QoS::AtLeastOnce,
        retain: true,
        topic: TopicName::parse(topic.into()).expect("a valid topic"),
        payload: "offline".into(),
        properties: WillProperties { delay_s: Some(delay_s), ..WillProperties::default() },
    };
    let mut connect = Connect { will: Some(will), keep_alive_s: 0, ..Connect::new(Version::V5, client_id) };
    connect.properties.session_expiry_s = Some(10 * delay_s);
    lab.connect_at(node, connect).0
}

/// A cluster with a durable listener, and all devices online at node 1.
fn lab(shape: Shape) -> Testbed {
    let mut lab = Testbed::new(shape);
    lab.advance(Duration::from_secs(20));
    lab.add_absent_subscriber("listener", "state/#");
    for device in 0..DEVICES {
        let conn = connect(&mut lab, 1, &format!("first-{device}"), &topic(device), 0);
        lab.publish(conn, retained(&topic(device), "online"));
    }
    lab
}

/// Lets another client write the topics of the devices that will stay away.
fn write_before_loss(lab: &mut Testbed, earlier_by: Duration) {
    lab.advance(Duration::from_secs(60));
    let (operator, ..) = lab.connect_at(2, Connect::new(Version::V5, "operator"));
    (1..DEVICES).step_by(2).for_each(|device| lab.publish(operator, retained(&topic(device), "checked")));
    lab.advance(earlier_by);
    lab.events.clear();
}

fn return_at(lab: &mut Testbed, node: u32) {
    for device in (0..DEVICES).step_by(2) {
        let conn = connect(lab, node, &format!("second-{device}"), &topic(device), 0);
        lab.publish(conn, retained(&topic(device), "back"));
    }
}

fn wills_sent(lab: &Testbed) -> usize {
    lab.events.iter().filter(|event| matches!(event, Event::WillSent { .. })).count()
}

/// Waits until all wills are sent, for at most `bound` after the uptime `since`.
fn await_wills(lab: &mut Testbed, since: Duration, bound: Duration) {
    while wills_sent(lab) < DEVICES {
        assert!(lab.uptime() < since + bound, "{} wills after {bound:?}", wills_sent(lab));
        lab.advance(TICK);
    }
    lab.advance(Duration::from_secs(2));
}

/// The payloads that a subscription delivers, by topic.
fn read(lab: &mut Testbed, conn: ConnId) -> BTreeMap<String, Vec<String>> {
    let mut payloads: BTreeMap<String, Vec<String>> = BTreeMap::new();
    while let Some(packet) = lab.next(conn) {
        let Packet::Publish(publish) = packet else { continue };
        publish.id.into_iter().for_each(|id| lab.send(conn, Packet::PubAck(ack(id))));
        payloads.entry(publish.topic.to_string()).or_default().push(payload(&publish));
    }
    payloads
}

fn stored(lab: &mut Testbed) -> BTreeMap<String, Vec<String>> {
    let (reader, ..) = lab.connect_at(2, Connect::new(Version::V5, "reader"));
    lab.send(reader, subscription("state/#"));
    read(lab, reader)
}

fn assert_presence(lab: &mut Testbed) {
    let (listener, ..) = lab.connect_at(2, durable("listener"));
    let (heard, stored) = (read(lab, listener), stored(lab));
    for device in 0..DEVICES {
        let (heard, stored) = (&heard[&topic(device)], &stored[&topic(device)]);
        if device % 2 == 0 {
            assert_eq!([heard.last(), stored.last()], [Some(&"back".to_owned()); 2], "{device}: {heard:?}");
        } else {
            assert_eq!(heard, &["online", "checked", "offline"], "device {device}");
            assert_eq!(stored, &["offline"], "device {device}");
        }
    }
    lab.check();
}

#[test]
fn devices_that_move_after_a_kill_stay_online() {
    // Two of five members may exchange only lease renewals.
    for (shape, error_ms) in [(THREE, 300), (FIVE, 1_700)] {
        let mut lab = lab(shape);
        write_before_loss(&mut lab, Duration::from_millis(error_ms));
        let lost_at = lab.uptime();
        lab.kill(1);
        lab.advance(TICK);
        return_at(&mut lab, 3);
        await_wills(&mut lab, lost_at, Duration::from_secs(12));
        assert_presence(&mut lab);
    }
}

#[test]
fn devices_that_move_after_a_partition_stay_online() {
    // The partition that heals outlasts the gateway's lease, but not that of a newly elected leader.
    for heals in [true, false] {
        let mut lab = lab(THREE);
        write_before_loss(&mut lab, Duration::from_millis(300));
        let lost_at = lab.uptime();
        lab.isolate(1);
        lab.advance(Duration::from_secs(3));
        return_at(&mut lab, 3);
        if heals {
            lab.advance(lost_at + Duration::from_millis(10_400) - lab.uptime());
            lab.rejoin();
            // These requests carry the gateway's new ID, which ends the old connections.
            for number in 0..DEVICES {
                lab.connect_at(1, Connect::new(Version::V5, format!("visitor-{number}").as_str()));
            }
        }
        await_wills(&mut lab, lost_at, Duration::from_secs(14));
        assert_presence(&mut lab);
    }
}

#[test]
fn devices_that_return_after_a_power_cut_stay_online() {
    for (restarted, bound_s) in [(&[1, 2, 3][..], 3), (&[2, 3], 14)] {
        let mut lab = lab(THREE);
        write_before_loss(&mut lab, Duration::from_secs(6));
        let disks = [1, 2, 3].map(|node| (node, lab.kill(node)));
        lab.advance(Duration::from_secs(30));
        let restarted_at = lab.uptime();
        for (node, disk) in disks.into_iter().filter(|(node, _)| restarted.contains(node)) {
            lab.start(node, disk);
        }
        lab.advance(Duration::from_secs(3));
        return_at(&mut lab, 3);
        await_wills(&mut lab, restarted_at, Duration::from_secs(bound_s));
        assert_presence(&mut lab);
    }
}

#[test]
fn times_of_writes_and_gateways_survive_a_restart_from_snapshots() {
    let mut lab = Testbed::stopped(THREE);
    lab.snapshot_log_bytes = 1 << 10;
    let mut lab = lab.started();
    lab.advance(Duration::from_secs(20));
    connect(&mut lab, 1, "first", "state/0", 0);
    lab.advance(Duration::from_secs(10));
    lab.kill(1);
    let conn = lab.connect_at(2, Connect::new(Version::V5, "second")).0;
    lab.publish(conn, retained("state/0", "back"));
    (0..200).for_each(|number| lab.publish(conn, retained(&format!("filler/{number}"), &"x".repeat(500))));
    for (node, disk) in [2, 3].map(|node| (node, lab.kill(node))) {
        lab.start(node, disk);
    }
    lab.advance(Duration::from_secs(20));
    assert_eq!(stored(&mut lab)["state/0"], ["back"]);
    assert!(lab.events.iter().any(|event| matches!(event, Event::WillSuperseded { .. })));
}

#[test]
fn late_will_does_not_undo_a_deletion_and_counts_from_the_end_of_its_delay() {
    let mut lab = Testbed::new(THREE);
    lab.advance(Duration::from_secs(20));
    for (topic, delay_s) in [("state/cleared", 0), ("state/after", 2), ("state/within", 6)] {
        connect(&mut lab, 1, topic, topic, delay_s);
    }
    lab.advance(Duration::from_secs(1));
    lab.kill(1);
    lab.advance(Duration::from_secs(4));
    let conn = lab.connect_at(2, Connect::new(Version::V5, "second")).0;
    for (topic, payload) in [("state/cleared", ""), ("state/after", "back"), ("state/within", "back")] {
        lab.publish(conn, retained(topic, payload));
    }
    lab.advance(Duration::from_secs(30));
    let stored = stored(&mut lab);
    assert_eq!(stored.values().flatten().collect::<Vec<_>>(), ["back", "offline"], "{stored:?}");
}

#[test]
fn will_behind_a_broken_link_is_superseded_but_a_punctual_will_is_not() {
    for (link_delay, wills) in [(Duration::ZERO, DEVICES), (Duration::from_secs(3), 0)] {
        let mut lab = Testbed::new(THREE);
        lab.advance(Duration::from_secs(20));
        lab.add_absent_subscriber("listener", "state/#");
        let devices: Vec<ConnId> = (0..DEVICES)
            .map(|device| connect(&mut lab, 1, &format!("first-{device}"), "state/all", 0))
            .collect();
        let writer = lab.connect_at(2, Connect::new(Version::V5, "writer")).0;
        if !link_delay.is_zero() {
            lab.isolate(1);
        }
        // The write is under way at the same time as the wills.
        lab.hang_up_together(&devices, Duration::from_millis(5));
        lab.advance(link_delay);
        lab.send(writer, Packet::Publish(retained("state/all", "newer")));
        lab.rejoin();
        lab.advance(Duration::from_secs(15));
        let heard = lab.payloads_of("listener");
        assert_eq!(heard.iter().filter(|payload| *payload == "offline").count(), wills, "{heard:?}");
    }
}
