//! Crowds of clean sessions. A single node is the reference for a cluster.

use crate::testbed::{FIVE, SINGLE, Shape, THREE, Testbed, ack, id, message, payload, subscription};
use broker_core::TopicName;
use broker_core::codec::packet::{Connect, Publish, QoS, Will};
use broker_core::codec::{Packet, Version};
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::time::Duration;

const ONE_SHARD: Shape = Shape(3, 1, 3);

fn clean(client_id: &str) -> Connect {
    Connect { clean_start: true, keep_alive_s: 0, ..Connect::new(Version::V5, client_id) }
}

fn crowd(lab: &mut Testbed, node: u32, count: usize) -> Vec<ConnId> {
    (0..count).map(|number| lab.connect_at(node, clean(&format!("device {number}"))).0).collect()
}

fn retained(topic: &str, number: u16) -> Publish {
    Publish { qos: QoS::AtLeastOnce, id: Some(id(number)), retain: true, ..message(topic, topic) }
}

/// Reads a SUBACK and all messages, and returns their sorted payloads.
fn received(lab: &mut Testbed, conn: ConnId) -> Vec<String> {
    let (mut payloads, mut subacks) = (Vec::new(), 0);
    while let Some(packet) = lab.next(conn) {
        match packet {
            Packet::SubAck(_) => subacks += 1,
            Packet::Publish(publish) => {
                publish.id.into_iter().for_each(|id| lab.send(conn, Packet::PubAck(ack(id))));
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
fn retain_states(lab: &mut Testbed) -> Vec<String> {
    let topics: Vec<String> = (0..300).map(|number| format!("lab/state/{number:03}")).collect();
    let sensor = lab.connect("sensor", false);
    topics.iter().for_each(|topic| lab.publish(sensor, retained(topic, 1)));
    topics
}

fn subscribe_together(lab: &mut Testbed, conns: &[ConnId]) {
    lab.send_together(conns.iter().map(|conn| (*conn, subscription("lab/#"))).collect());
}

#[test]
fn queue_limit_applies_to_each_clean_session_on_any_number_of_nodes() {
    for shape in [SINGLE, THREE, FIVE] {
        let mut lab = Testbed::stopped(shape);
        lab.limits.queue_messages_max = 10;
        let mut lab = lab.started();
        let (devices, operator) = (crowd(&mut lab, 1, 200), lab.connect("operator", false));
        let topic = |number: u16| format!("lab/commands/{number}");
        (1..).zip(&devices).for_each(|(number, device)| lab.subscribe(*device, &topic(number)));
        (1..=200).for_each(|number| lab.publish(operator, retained(&topic(number), 1)));
        for (number, device) in (1..).zip(devices) {
            let packet = lab.next(device);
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
        let mut lab = Testbed::stopped(shape);
        lab.limits.queue_messages_max = 300;
        let mut lab = lab.started();
        let (states, panels) = (retain_states(&mut lab), crowd(&mut lab, 1, 40));
        subscribe_together(&mut lab, &panels);
        panels.into_iter().for_each(|panel| assert_eq!(received(&mut lab, panel), states, "{shape:?}"));
    }
}

#[test]
fn deferred_subscriptions_bound_the_hub_queue_and_survive_a_failover() {
    let mut lab = Testbed::new(ONE_SHARD);
    let states = retain_states(&mut lab);
    let leader = lab.leaders(1)[0];
    let gateway = leader % 3 + 1;
    let panels = crowd(&mut lab, gateway, 40);
    (lab.delayed, lab.delayed_from_bytes) = (Some((leader, gateway)), 2_000);
    subscribe_together(&mut lab, &panels);
    assert_eq!(lab.hub_totals(leader), (14 * 300, 40));
    lab.hang_up(panels[39]);
    lab.kill(leader);
    lab.advance(Duration::from_secs(3));
    for &panel in &panels[..39] {
        assert_eq!(received(&mut lab, panel), states);
        lab.hang_up(panel);
    }
    lab.advance(Duration::from_secs(1));
    lab.check();
    assert_eq!(lab.hub_totals(gateway), (0, 0));
}

#[test]
fn congested_hub_queue_delays_its_publishers_until_the_gateway_catches_up_or_fails() {
    for fails in [false, true] {
        let mut lab = Testbed::new(ONE_SHARD);
        let leader = lab.leaders(1)[0];
        let gateway = leader % 3 + 1;
        let panel = lab.connect_at(gateway, clean("panel")).0;
        lab.subscribe(panel, "camera");
        let [camera, bystander] = crowd(&mut lab, leader, 2)[..] else { unreachable!("two clients") };
        lab.delayed = Some((leader, gateway));
        (1..16_384).for_each(|_| lab.publish(camera, retained("camera", 1)));
        lab.send(camera, Packet::Publish(retained("camera", 1)));
        assert_eq!(lab.next(camera), None);
        lab.publish(bystander, retained("door", 1));
        if fails {
            lab.kill(gateway);
        } else {
            lab.delayed = None;
            assert_eq!(lab.drain(panel).len(), 16_384);
        }
        assert!(matches!(lab.next(camera), Some(Packet::PubAck(_))));
    }
}

#[test]
fn wills_follow_a_restart_without_waiting_for_a_lease() {
    for shape in [SINGLE, THREE] {
        let mut lab = Testbed::new(shape);
        for number in 0..24 {
            let topic = TopicName::parse(format!("state/{number}").into()).expect("a topic name");
            let will = Will {
                qos: QoS::AtLeastOnce,
                retain: true,
                topic,
                payload: "offline".into(),
                properties: Default::default(),
            };
            lab.connect_with(Connect { will: Some(will), ..clean(&format!("device {number}")) });
        }
        lab.restart();
        assert_eq!(
            lab.events.iter().filter(|event| matches!(event, Event::WillSent { .. })).count(),
            24,
            "{shape:?}"
        );
    }
}

/// Nodes whose queues, windows and send buffers hold only a few messages.
fn with_small_queues(shape: Shape) -> Testbed {
    let mut lab = Testbed::stopped(shape);
    (lab.limits.queue_messages_max, lab.limits.queue_bytes_max) = (10, 500);
    (lab.limits.inflight_max, lab.limits.outbox_bytes_max) = (4, 1_024);
    lab.started()
}

#[test]
fn subscriber_gets_more_retained_messages_than_its_queue_holds() {
    for shape in [SINGLE, ONE_SHARD, THREE] {
        let mut lab = with_small_queues(shape);
        let states = retain_states(&mut lab);
        for (is_durable, qos) in
            [false, true].map(|it| [(it, QoS::AtMostOnce), (it, QoS::AtLeastOnce)]).concat()
        {
            let panel = if is_durable {
                lab.connect(&format!("panel {qos:?}"), false)
            } else {
                crowd(&mut lab, 1, 1)[0]
            };
            let Packet::Subscribe(mut subscribe) = subscription("lab/#") else { unreachable!("a SUBSCRIBE") };
            subscribe.filters[0].options.qos = qos;
            lab.send(panel, Packet::Subscribe(subscribe));
            assert_eq!(received(&mut lab, panel), states, "{shape:?} {is_durable} {qos:?}");
        }
    }
}

#[test]
fn queue_limits_apply_to_live_messages_behind_retained_ones_and_to_repeated_subscriptions() {
    for shape in [SINGLE, THREE] {
        let mut lab = Testbed::stopped(shape);
        (lab.limits.queue_messages_max, lab.limits.inflight_max) = (10, 4);
        lab.limits.retained_messages_max = 300;
        let mut lab = lab.started();
        retain_states(&mut lab);
        let (panel, sensor) = (crowd(&mut lab, 1, 1)[0], lab.connect("sensor", true));
        // The second round shows that the credit of the first has ended.
        for _ in 0..2 {
            lab.send(panel, subscription("lab/#"));
            lab.advance(Duration::from_secs(1));
            (0..30).for_each(|_| lab.publish(sensor, message("lab/live", "live")));
            let live = received(&mut lab, panel).iter().filter(|payload| *payload == "live").count();
            assert!((9..=14).contains(&live), "{shape:?}: {live}");
        }
        (0..3).for_each(|_| lab.send(panel, subscription("lab/#")));
        lab.advance(Duration::from_secs(5));
        let drops = lab
            .events
            .iter()
            .filter(|event| matches!(event, Event::Dropped { payload, .. } if payload != "live"));
        assert_eq!(drops.count(), 900 - 300 - 10 - 4, "{shape:?}");
    }
}

#[test]
fn acknowledged_messages_make_room_in_a_small_queue_at_once() {
    for (shape, limits_bytes) in [(SINGLE, false), (SINGLE, true), (THREE, false), (THREE, true)] {
        let mut lab = Testbed::stopped(shape);
        match limits_bytes {
            true => lab.limits.queue_bytes_max = 200,
            false => lab.limits.queue_messages_max = 10,
        }
        let mut lab = lab.started();
        let (logger, sensor) = (lab.connect("logger", false), lab.connect("sensor", false));
        lab.subscribe(logger, "readings");
        for number in 0..50 {
            lab.publish(sensor, message("readings", "21.5"));
            let Some(Packet::Publish(reading)) = lab.next(logger) else {
                panic!("{shape:?} dropped {number}")
            };
            lab.send(logger, Packet::PubAck(ack(reading.id.expect("QoS 1"))));
        }
    }
}
