//! The presence pattern: a device has the retained will message "offline", and publishes a retained "online"
//! after each connect.

use broker_core::internal::admin::AdminCommand;
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;

/// The number of devices. Those with an even number reconnect after they lose their node.
const DEVICES: usize = 16;

fn topic(device: usize) -> String {
    format!("state/{device}")
}

fn connect(bed: &mut Testbed, node: u32, client_id: &str, topic: &str, delay_s: u32) -> ConnId {
    let mut connect = with_will(Will { retain: true, ..will(topic, "offline", delay_s) }, clean(client_id));
    connect.properties.session_expiry_s = Some(10 * delay_s);
    bed.connect_at(node, connect)
}

/// A cluster with a durable listener, and all devices online at node 1.
fn with_devices(shape: ClusterSize) -> Testbed {
    let mut bed = Testbed::balanced(shape, |_| {});
    bed.add_absent_subscriber("listener", "state/#");
    for device in 0..DEVICES {
        let conn = connect(&mut bed, 1, &format!("first-{device}"), &topic(device), 0);
        bed.publish(conn, retained(&topic(device), "online"));
    }
    bed
}

/// Lets another client publish to the status topics of the devices that will not reconnect.
fn write_before_loss(bed: &mut Testbed, earlier_by: Duration) {
    bed.advance(Duration::from_secs(60));
    let operator = bed.connect_at(2, clean("operator"));
    (1..DEVICES).step_by(2).for_each(|device| bed.publish(operator, retained(&topic(device), "checked")));
    bed.advance(earlier_by);
    bed.events.clear();
}

fn return_at(bed: &mut Testbed, node: u32) {
    for device in (0..DEVICES).step_by(2) {
        let conn = connect(bed, node, &format!("second-{device}"), &topic(device), 0);
        bed.publish(conn, retained(&topic(device), "back"));
    }
}

fn wills_sent(bed: &Testbed) -> usize {
    bed.count_events(|event| matches!(event, Event::WillSent { .. }))
}

/// Waits until all will messages are published, for at most `bound` after `since`.
fn await_wills(bed: &mut Testbed, since: Instant, bound: Duration) {
    while wills_sent(bed) < DEVICES {
        assert!(bed.now < since + bound, "{} wills after {bound:?}", wills_sent(bed));
        bed.advance(TICK);
    }
    bed.advance(Duration::from_secs(2));
}

/// The payloads that a subscription delivers, by topic.
fn read(bed: &mut Testbed, conn: ConnId) -> BTreeMap<String, Vec<String>> {
    let mut payloads: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for publish in bed.drain(conn) {
        payloads.entry(publish.topic.to_string()).or_default().push(payload(&publish));
    }
    payloads
}

fn stored(bed: &mut Testbed) -> BTreeMap<String, Vec<String>> {
    let reader = bed.connect_at(2, clean("reader"));
    bed.send(reader, subscribe("state/#", QOS2));
    read(bed, reader)
}

fn assert_presence(bed: &mut Testbed) {
    let listener = bed.connect_at(2, durable("listener"));
    let (delivered, stored) = (read(bed, listener), stored(bed));
    for device in 0..DEVICES {
        let (delivered, stored) = (&delivered[&topic(device)], &stored[&topic(device)]);
        if device % 2 == 0 {
            assert_eq!(
                [delivered.last(), stored.last()],
                [Some(&"back".to_owned()); 2],
                "{device}: {delivered:?}"
            );
        } else {
            assert_eq!(delivered, &["online", "checked", "offline"], "device {device}");
            assert_eq!(stored, &["offline"], "device {device}");
        }
    }
    bed.check();
}

#[test]
fn devices_that_move_after_a_kill_stay_online() {
    for shape in [THREE, FIVE] {
        let mut bed = with_devices(shape);
        // The estimated time of the node's failure is early by up to one heartbeat.
        write_before_loss(&mut bed, Duration::from_millis(300));
        let lost_at = bed.now;
        bed.kill(1);
        bed.advance(TICK);
        return_at(&mut bed, 3);
        await_wills(&mut bed, lost_at, Duration::from_secs(12));
        assert_presence(&mut bed);
    }
}

#[test]
fn devices_stay_online_if_their_old_sessions_end_before_the_lease() {
    for is_takeover in [false, true] {
        let mut bed = with_devices(THREE);
        write_before_loss(&mut bed, Duration::from_millis(300));
        bed.kill(1);
        bed.advance(TICK);
        return_at(&mut bed, 3);
        bed.advance(Duration::from_millis(500));
        for device in 0..DEVICES {
            let client_id = format!("first-{device}");
            if is_takeover {
                bed.connect_at(2, clean(&client_id));
            } else {
                let command = AdminCommand::DeleteSession { client_id: client_id.as_str().into() };
                bed.execute(command).expect("the session exists");
            }
        }
        bed.advance(Duration::from_secs(2));
        assert_presence(&mut bed);
    }
}

#[test]
fn devices_that_move_after_a_partition_stay_online() {
    // If the partition heals, it does so after the gateway's lease has expired at the old shard leaders, but
    // before it expires at a newly elected leader.
    for heals in [true, false] {
        let mut bed = with_devices(THREE);
        write_before_loss(&mut bed, Duration::from_millis(300));
        let lost_at = bed.now;
        bed.isolate(1);
        bed.advance(Duration::from_secs(3));
        return_at(&mut bed, 3);
        if heals {
            bed.advance_to(lost_at + Duration::from_millis(10_400));
            bed.rejoin(1);
            // These CONNECTs tell the shards the gateway's new ID, so the shards detach its old connections.
            for number in 0..DEVICES {
                bed.try_connect_at(1, clean(&format!("visitor-{number}")));
            }
        }
        await_wills(&mut bed, lost_at, Duration::from_secs(14));
        assert_presence(&mut bed);
    }
}

#[test]
fn devices_that_return_after_a_power_cut_stay_online() {
    for (restarted, bound_s) in [(&[1, 2, 3][..], 3), (&[2, 3], 14)] {
        let mut bed = with_devices(THREE);
        write_before_loss(&mut bed, Duration::from_secs(6));
        (1..=3).for_each(|node| bed.kill(node));
        bed.advance(Duration::from_secs(30));
        let restarted_at = bed.now;
        restarted.iter().for_each(|node| bed.start(*node));
        bed.advance(Duration::from_secs(3));
        return_at(&mut bed, 3);
        await_wills(&mut bed, restarted_at, Duration::from_secs(bound_s));
        assert_presence(&mut bed);
    }
}

#[test]
fn times_of_writes_and_gateways_survive_a_restart_from_snapshots() {
    let mut bed = Testbed::balanced(THREE, |config| config.snapshot_log_bytes = 1 << 10);
    connect(&mut bed, 1, "first", "state/0", 0);
    bed.advance(Duration::from_secs(10));
    bed.kill(1);
    let conn = bed.connect_at(2, clean("second"));
    bed.publish(conn, retained("state/0", "back"));
    (0..200).for_each(|number| bed.publish(conn, retained(&format!("filler/{number}"), &"x".repeat(500))));
    (2..=3).for_each(|node| bed.kill(node));
    (2..=3).for_each(|node| bed.start(node));
    bed.advance(Duration::from_secs(20));
    assert_eq!(stored(&mut bed)["state/0"], ["back"]);
    assert!(bed.has_event(|event| matches!(event, Event::WillSuperseded { .. })));
}

#[test]
fn late_will_does_not_undo_a_deletion_and_counts_from_the_end_of_its_delay() {
    let mut bed = Testbed::balanced(THREE, |_| {});
    for (topic, delay_s) in [("state/cleared", 0), ("state/after", 2), ("state/within", 6)] {
        connect(&mut bed, 1, topic, topic, delay_s);
    }
    bed.advance(Duration::from_secs(1));
    bed.kill(1);
    bed.advance(Duration::from_secs(4));
    let conn = bed.connect_at(2, clean("second"));
    for (topic, payload) in [("state/cleared", ""), ("state/after", "back"), ("state/within", "back")] {
        bed.publish(conn, retained(topic, payload));
    }
    bed.advance(Duration::from_secs(30));
    let stored = stored(&mut bed);
    assert_eq!(stored.values().flatten().collect::<Vec<_>>(), ["back", "offline"], "{stored:?}");
}

#[test]
fn will_behind_a_broken_link_is_superseded_but_a_punctual_will_is_not() {
    for (link_delay, wills) in [(Duration::ZERO, DEVICES), (Duration::from_secs(3), 0)] {
        let mut bed = Testbed::balanced(THREE, |_| {});
        bed.add_absent_subscriber("listener", "state/#");
        let devices: Vec<ConnId> = (0..DEVICES)
            .map(|device| connect(&mut bed, 1, &format!("first-{device}"), "state/all", 0))
            .collect();
        let writer = bed.connect_at(2, clean("writer"));
        if !link_delay.is_zero() {
            bed.isolate(1);
        }
        // The retained publish "newer" races with the will messages of these devices.
        devices.into_iter().for_each(|device| bed.close(device));
        bed.now = bed.now + Duration::from_millis(5);
        bed.advance(link_delay);
        bed.send(writer, Packet::Publish(retained("state/all", "newer")));
        bed.rejoin(1);
        bed.advance(Duration::from_secs(15));
        let delivered = bed.payloads_of("listener");
        assert_eq!(delivered.iter().filter(|payload| *payload == "offline").count(), wills, "{delivered:?}");
    }
}
