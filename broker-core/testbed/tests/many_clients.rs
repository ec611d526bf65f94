//! Tests with many clean sessions. A cluster must behave like a single node.

use quorate_testbed::prelude::*;

const ONE_SHARD: ClusterSize = ClusterSize::cluster(3, 1, 3);

fn crowd(bed: &mut Testbed, node: u32, count: usize) -> Vec<ConnId> {
    (0..count).map(|number| bed.connect_at(node, clean(&format!("device {number}")))).collect()
}

/// A retained message whose payload is its topic.
fn state(topic: &str) -> Publish {
    retained(topic, topic)
}

/// The number of messages and of subscriptions in the shards' queues for clean sessions (clean-session
/// queues), summed over all replicas of `node`.
fn clean_totals(bed: &Testbed, node: u32) -> (u64, u32) {
    let states = bed.node(node).shard_states();
    let clean_queues =
        || states.iter().flat_map(|state| state.gateways().filter_map(|gateway| state.clean_queue(gateway)));
    let subscriptions =
        clean_queues().flat_map(|clean_queue| clean_queue.subscriber_counts()).map(|(_, count)| count);
    (clean_queues().map(|clean_queue| clean_queue.backlog().0).sum(), subscriptions.sum())
}

/// Reads a SUBACK and all messages, and returns their sorted payloads.
fn received(bed: &mut Testbed, conn: ConnId) -> Vec<String> {
    let (mut payloads, mut subacks) = (Vec::new(), 0);
    while let Some(packet) = bed.next(conn) {
        match packet {
            Packet::SubAck(_) => subacks += 1,
            Packet::Publish(publish) => {
                bed.send_together(acknowledgement(&publish).map(|ack| (conn, ack)));
                payloads.push(payload(&publish));
            }
            other => panic!("unexpected {other:?}"),
        }
    }
    assert_eq!(subacks, 1);
    payloads.sort();
    payloads
}

/// Retains a message on each of 300 topics, and returns the sorted payloads.
fn retain_states(bed: &mut Testbed) -> Vec<String> {
    let topics: Vec<String> = (0..300).map(|number| format!("lab/state/{number:03}")).collect();
    let sensor = bed.connect("sensor", false);
    topics.iter().for_each(|topic| bed.publish(sensor, state(topic)));
    topics
}

fn subscribe_together(bed: &mut Testbed, conns: &[ConnId]) {
    bed.send_together(conns.iter().map(|conn| (*conn, subscribe("lab/#", QOS2))));
}

#[test]
fn queue_limit_applies_to_each_clean_session_on_any_number_of_nodes() {
    for shape in [SINGLE, THREE, FIVE] {
        let mut bed = Testbed::with(shape, |config| config.limits.queue_messages_max = 10);
        let (devices, operator) = (crowd(&mut bed, 1, 200), bed.connect("operator", false));
        let topic = |number: u16| format!("lab/commands/{number}");
        (1..).zip(&devices).for_each(|(number, device)| bed.subscribe(*device, &topic(number)));
        (1..=200).for_each(|number| bed.publish(operator, state(&topic(number))));
        for (number, device) in (1..).zip(devices) {
            let packet = bed.next(device);
            assert!(
                matches!(&packet, Some(Packet::Publish(command)) if payload(command) == topic(number)),
                "{shape:?} {number}"
            );
        }
    }
}

#[test]
fn simultaneous_subscribers_get_every_retained_message_once() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::with(shape, |config| config.limits.queue_messages_max = 300);
        let (states, panels) = (retain_states(&mut bed), crowd(&mut bed, 1, 40));
        subscribe_together(&mut bed, &panels);
        panels.into_iter().for_each(|panel| assert_eq!(received(&mut bed, panel), states, "{shape:?}"));
    }
}

#[test]
fn slow_subscribers_hold_one_batch_of_retained_messages_and_get_all_in_order() {
    let mut bed = Testbed::new(SINGLE);
    let sensor = bed.connect("sensor", false);
    (0..3_000).for_each(|number| bed.publish(sensor, state(&format!("lab/{number:04}"))));
    let panels = ["a", "b", "c"].map(|name| bed.connect(name, false));
    subscribe_together(&mut bed, &panels);
    bed.advance(Duration::from_secs(1));
    let queued = bed.node(1).shard_states()[0].session_states().map(|(_, it)| it.queue.backlog().0);
    assert_eq!(queued.collect::<Vec<_>>(), [2_048; 3]);
    bed.publish(sensor, message("lab/2999", "live"));
    let mut delivered = bed.drain(panels[0]);
    assert_eq!(delivered.len(), 3_001);
    delivered.retain(|publish| publish.topic == "lab/2999");
    assert_eq!(payloads(&delivered), ["lab/2999", "live"]);
}

#[test]
fn deferred_subscriptions_bound_the_hub_queue_and_survive_a_failover() {
    let mut bed = Testbed::new(ONE_SHARD);
    let states = retain_states(&mut bed);
    let leader = bed.leaders(1)[0];
    let gateway = leader % 3 + 1;
    let panels = crowd(&mut bed, gateway, 40);
    (bed.network.delayed, bed.network.delayed_from_bytes) = (Some((leader, gateway)), 2_000);
    subscribe_together(&mut bed, &panels);
    assert_eq!(clean_totals(&bed, leader), (14 * 300, 40));
    bed.drop_connection(panels[39]);
    bed.kill(leader);
    bed.advance(Duration::from_secs(3));
    for &panel in &panels[..39] {
        assert_eq!(received(&mut bed, panel), states);
        bed.drop_connection(panel);
    }
    bed.advance(Duration::from_secs(1));
    bed.check();
    assert_eq!(clean_totals(&bed, gateway), (0, 0));
}

#[test]
fn congested_hub_queue_delays_its_publishers_until_the_gateway_catches_up_or_fails() {
    for fails in [false, true] {
        let mut bed = Testbed::new(ONE_SHARD);
        let leader = bed.leaders(1)[0];
        let gateway = leader % 3 + 1;
        let panel = bed.subscriber_at(gateway, clean("panel"), "camera");
        let [camera, bystander] = crowd(&mut bed, leader, 2)[..] else { unreachable!("two clients") };
        bed.network.delayed = Some((leader, gateway));
        (1..16_384).for_each(|_| bed.publish(camera, state("camera")));
        bed.send(camera, with_qos(state("camera"), QOS1, 1));
        assert_eq!(bed.next(camera), None);
        bed.publish(bystander, state("door"));
        if fails {
            bed.kill(gateway);
        } else {
            bed.network.delayed = None;
            assert_eq!(bed.drain(panel).len(), 16_384);
        }
        assert!(matches!(bed.next(camera), Some(Packet::PubAck(_))));
    }
}

#[test]
fn wills_follow_a_restart_without_waiting_for_a_lease() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        for number in 0..24 {
            let will = Will { retain: true, ..will(&format!("state/{number}"), "offline", 0) };
            bed.connect_with(with_will(will, clean(&format!("device {number}"))));
        }
        bed.restart();
        assert_eq!(bed.count_events(|event| matches!(event, Event::WillSent { .. })), 24, "{shape:?}");
    }
}

/// Nodes whose queues, windows and send buffers hold only a few messages.
fn with_small_queues(shape: ClusterSize) -> Testbed {
    Testbed::with(shape, |config| {
        (config.limits.queue_messages_max, config.limits.queue_bytes_max) = (10, 500);
        (config.limits.inflight_max, config.limits.outbox_bytes_max) = (4, 1_024);
    })
}

#[test]
fn subscriber_gets_more_retained_messages_than_its_queue_holds() {
    for shape in [SINGLE, ONE_SHARD, THREE] {
        let mut bed = with_small_queues(shape);
        let states = retain_states(&mut bed);
        for (is_durable, qos) in [false, true].map(|it| [(it, QOS0), (it, QOS1)]).concat() {
            let panel = if is_durable {
                bed.connect(&format!("panel {qos:?}"), false)
            } else {
                crowd(&mut bed, 1, 1)[0]
            };
            bed.send(panel, subscribe("lab/#", qos));
            assert_eq!(received(&mut bed, panel), states, "{shape:?} {is_durable} {qos:?}");
        }
    }
}

#[test]
fn queue_limits_apply_to_live_messages_behind_retained_ones_and_to_repeated_subscriptions() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::with(shape, |config| {
            (config.limits.queue_messages_max, config.limits.inflight_max) = (10, 4);
            config.limits.retained_messages_max = 300;
        });
        retain_states(&mut bed);
        let (panel, sensor) = (crowd(&mut bed, 1, 1)[0], bed.connect("sensor", true));
        // Retained messages raise the queue limit for a while. The second round shows that this has ended.
        for _ in 0..2 {
            bed.send(panel, subscribe("lab/#", QOS2));
            bed.advance(Duration::from_secs(1));
            (0..30).for_each(|_| bed.publish(sensor, message("lab/live", "live")));
            let live = received(&mut bed, panel).iter().filter(|payload| *payload == "live").count();
            assert!((9..=14).contains(&live), "{shape:?}: {live}");
        }
        (0..3).for_each(|_| bed.send(panel, subscribe("lab/#", QOS2)));
        bed.advance(Duration::from_secs(5));
        let drops =
            bed.count_events(|event| matches!(event, Event::Dropped { payload, .. } if payload != "live"));
        assert_eq!(drops, 900 - 300 - 10 - 4, "{shape:?}");
    }
}

#[test]
fn acknowledged_messages_make_room_in_a_small_queue_at_once() {
    for (shape, limits_bytes) in [(SINGLE, false), (SINGLE, true), (THREE, false), (THREE, true)] {
        let mut bed = Testbed::with(shape, |config| match limits_bytes {
            true => config.limits.queue_bytes_max = 200,
            false => config.limits.queue_messages_max = 10,
        });
        let (logger, sensor) = (bed.connect("logger", false), bed.connect("sensor", false));
        bed.subscribe(logger, "readings");
        for number in 0..50 {
            bed.publish(sensor, message("readings", "21.5"));
            let Some(Packet::Publish(reading)) = bed.next(logger) else {
                panic!("{shape:?} dropped {number}")
            };
            bed.send(logger, acknowledgement(&reading).expect("QoS 1"));
        }
    }
}
