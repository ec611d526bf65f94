//! A planned change of leader loses no QoS 0 message, and the nodes count those that a failure loses.

use super::ELECTION;
use super::qos0_order::cluster;
use crate::support::leaders;
use broker_core::Input;
use broker_core::event::DropReason;
use quorate_testbed::prelude::*;

fn dropped_in_transit(bed: &Testbed) -> usize {
    bed.count_events(|event| matches!(event, Event::Dropped { reason: DropReason::InTransit, .. }))
}

#[test]
fn a_transfer_delivers_the_messages_on_a_slow_link_in_order() {
    for is_retained in [false, true] {
        for slow in 0..4 {
            let (mut bed, shard, leader, [one, other]) = cluster();
            let viewer = bed.subscriber_at(other, clean("viewer"), "a");
            let logger = bed.subscriber_at(other, durable("logger"), "a");
            let sensor = bed.connect_at(one, clean("sensor"));
            // These exceed the limit of one session in the new leader's buffer.
            let sent: Vec<String> = (0..400).map(|number| number.to_string()).collect();
            let send = |bed: &mut Testbed, payloads: &[String]| {
                for payload in payloads {
                    let reading = Publish { retain: is_retained, ..message("a", payload) };
                    bed.send(sensor, with_qos(reading, QOS0, 0));
                }
            };
            bed.network.delayed =
                Some([(one, leader), (leader, one), (other, leader), (leader, other)][slow]);
            send(&mut bed, &sent[..10]);
            bed.input(leader, Input::Shutdown);
            bed.advance(2 * TICK);
            send(&mut bed, &sent[10..]);
            bed.network.delayed = None;
            bed.advance(Duration::from_secs(1));

            assert_ne!(leaders(&bed)[&shard], leader);
            assert_eq!(bed.drain_payloads(viewer), sent, "link {slow}, retained: {is_retained}");
            assert_eq!(bed.drain_payloads(logger), sent, "link {slow}, retained: {is_retained}");
            assert_eq!(dropped_in_transit(&bed), 0);
        }
    }
}

#[test]
fn a_silent_member_does_not_block_a_transfer() {
    let (mut bed, shard, leader, [one, _]) = cluster();
    bed.network.blocked.insert((one, leader));
    bed.input(leader, Input::Shutdown);
    bed.advance(Duration::from_millis(1_900));
    assert_ne!(leaders(&bed)[&shard], leader);
}

#[test]
fn messages_for_a_shard_without_a_leader_are_counted() {
    let (mut bed, _, leader, [one, other]) = cluster();
    let viewer = bed.subscriber_at(other, clean("viewer"), "a");
    let sensor = bed.connect_at(one, clean("sensor"));
    bed.kill(leader);
    bed.send(sensor, publish("a", "lost", QOS0, 0));
    bed.advance(ELECTION);
    bed.send(sensor, publish("a", "delivered", QOS0, 0));
    assert_eq!(bed.drain_payloads(viewer), ["delivered"]);
    assert_eq!(dropped_in_transit(&bed), 1);
}
