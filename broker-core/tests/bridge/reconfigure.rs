//! Bridges that change at run time, and members that differ in them.

use super::{config, connack, payloads, publish_qos2, queued, rule};
use crate::testbed::{FIVE, SINGLE, THREE, Testbed, durable, message};
use broker_core::codec::QoS;
use broker_core::event::Event;
use broker_core::internal::bridge::{BridgeConfig, BridgeState, Rule};
use broker_core::time::Duration;

fn with_out(filter: &str) -> BridgeConfig {
    BridgeConfig { outgoing: vec![rule(filter, "", "")], ..config() }
}

fn poll(bed: &mut Testbed, times: usize) {
    (0..times).for_each(|_| bed.poll_members("central"));
}

#[test]
fn only_a_new_key_reconnects_and_the_queue_and_the_counters_stay() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        let client = bed.connect("client", false);
        bed.reconfigure(1, Some((7, config())));
        let first = bed.accept(connack(false));
        publish_qos2(&mut bed, client, "out/a", "in flight");
        assert_eq!(payloads(&mut bed, first), ["in flight"]);

        bed.reconfigure(1, Some((7, config())));
        assert!(bed.remote_receive(first).is_empty() && bed.is_open(first));

        bed.reconfigure(1, Some((8, BridgeConfig { keep_alive_s: 5, ..config() })));
        assert!(!bed.is_open(first));
        let second = bed.accept(connack(true));
        assert_eq!(payloads(&mut bed, second), ["in flight"]);
        assert_eq!(bed.bridge_statuses().iter().map(|status| status.counters.sent).sum::<u64>(), 2);
    }
}

#[test]
fn a_removed_bridge_stops_silently_and_keeps_its_queue() {
    let mut bed = Testbed::new(SINGLE);
    let client = bed.connect("client", false);
    bed.reconfigure(1, Some((0, config())));
    let remote = bed.accept(connack(false));
    bed.events.clear();
    bed.reconfigure(1, None);
    assert!(!bed.is_open(remote));
    assert!(!bed.events.iter().any(|event| matches!(event, Event::Disconnected { .. })), "{:?}", bed.events);
    bed.publish(client, message("out/a", "meanwhile"));
    assert_eq!((bed.bridge_statuses()[0].state, queued(&bed)), (BridgeState::Stopped, 1));

    bed.reconfigure(1, Some((1, config())));
    let remote = bed.accept(connack(true));
    assert_eq!(payloads(&mut bed, remote), ["meanwhile"]);
}

#[test]
fn a_member_without_a_replica_runs_the_bridge_and_updates_its_filters() {
    let mut bed = Testbed::new(FIVE);
    let client = bed.connect("client", false);
    // Two of the five nodes lack the session's shard. Each node first replaces its predecessor's filter.
    for node in 1..=5 {
        bed.reconfigure(node, Some((0, with_out(&format!("first/{node}")))));
        poll(&mut bed, 4);
        assert_eq!(bed.await_dial().0.node, node);
        bed.reconfigure(node, Some((1, with_out(&format!("second/{node}")))));
        assert_eq!(bed.await_dial().0.node, node);
        bed.advance(Duration::from_secs(1));
        for topic in [format!("second/{}", node - 1), format!("first/{node}"), format!("second/{node}")] {
            bed.publish(client, message(&topic, "text"));
        }
        assert_eq!(queued(&bed), u64::from(node));
        bed.reconfigure(node, None);
    }
}

#[test]
fn a_member_with_narrower_rules_leaves_the_bridge_to_the_others() {
    let lower_qos = Rule::new("out/#", QoS::AtMostOnce, "", "").expect("a valid rule");
    for (narrow, rule) in [(2, rule("out/b", "", "")), (3, lower_qos)] {
        let mut bed = Testbed::new(THREE);
        bed.reconfigure(1, Some((0, with_out("out/#"))));
        bed.await_dial();
        bed.reconfigure(narrow, Some((0, BridgeConfig { outgoing: vec![rule], ..config() })));
        let client = bed.connect_at(narrow, durable("client")).0;
        bed.publish(client, message("out/a", "before"));
        // The first case fails over before any poll.
        poll(&mut bed, narrow as usize - 2);
        bed.kill(1);
        poll(&mut bed, 30);
        let errors: Vec<String> =
            bed.bridge_statuses().into_iter().filter_map(|status| status.error).collect();
        assert!(errors[0].contains("lacks \"out/#\" with QoS 2, which node 1 may still have"), "{errors:?}");
        bed.publish(client, message("out/a", "during"));

        bed.reconfigure(5 - narrow, Some((0, with_out("#"))));
        let remote = bed.accept(connack(true));
        assert_eq!(remote.node, 5 - narrow);
        assert_eq!(payloads(&mut bed, remote)[..2], ["before", "during"]);
    }
}

#[test]
fn narrower_rules_apply_once_no_member_has_the_former_ones() {
    let mut bed = Testbed::new(THREE);
    bed.reconfigure(1, Some((0, with_out("out/#"))));
    bed.await_dial();
    bed.reconfigure(2, Some((0, with_out("out/b"))));
    bed.reconfigure(1, None);
    poll(&mut bed, 3);
    assert_eq!(bed.await_dial().0.node, 2);
}
