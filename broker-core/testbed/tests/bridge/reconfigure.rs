//! Bridges that are reconfigured at run time, and cluster members with different bridge configurations.

use super::{config, connack, queued, remote_payloads, rule};
use crate::support::is_disconnect;
use broker_core::internal::bridge::{BridgeConfig, BridgeState, ConfiguredBridge, Rule};
use quorate_testbed::prelude::*;

fn with_out(filter: &str) -> BridgeConfig {
    BridgeConfig { outgoing: vec![rule(filter, "", "")], ..config() }
}

/// Gives `node` a bridge with a key, or no bridge, as a reload of its own configuration file would.
fn reconfigure(bed: &mut Testbed, node: u32, bridge: Option<(usize, BridgeConfig)>) {
    let entry = bridge.map(|(key, config)| ConfiguredBridge { key, config, may_differ: true });
    bed.bridge_port(node).reconfigure(entry.into_iter().collect());
    bed.wake(node);
}

/// Lets all nodes exchange their reports on the bridge, to elect the node that runs it, once a second.
fn poll(bed: &mut Testbed, times: usize) {
    for _ in 0..times {
        let nodes = bed.running();
        let reports: Vec<_> =
            nodes.iter().map(|node| (NodeId(*node), bed.bridge_port(*node).report("central"))).collect();
        nodes.iter().for_each(|node| bed.bridge_port(*node).on_poll("central", reports.clone()));
        bed.advance(Duration::from_secs(1));
    }
}

#[test]
fn only_a_new_key_reconnects_and_the_queue_and_the_counters_stay() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        let client = bed.connect("client", false);
        reconfigure(&mut bed, 1, Some((7, config())));
        let first = bed.accept(connack(false));
        bed.publish_qos2(client, message("out/a", "in flight"));
        assert_eq!(remote_payloads(&mut bed, first), ["in flight"]);

        reconfigure(&mut bed, 1, Some((7, config())));
        assert!(bed.remote_receive(first).is_empty() && bed.is_remote_open(first));

        reconfigure(&mut bed, 1, Some((8, BridgeConfig { keep_alive_s: 5, ..config() })));
        assert!(!bed.is_remote_open(first));
        let second = bed.accept(connack(true));
        assert_eq!(remote_payloads(&mut bed, second), ["in flight"]);
        assert_eq!(bed.bridge_statuses().iter().map(|status| status.counters.sent).sum::<u64>(), 2);
    }
}

#[test]
fn a_removed_bridge_stops_silently_and_keeps_its_queue() {
    let mut bed = Testbed::new(SINGLE);
    let client = bed.connect("client", false);
    reconfigure(&mut bed, 1, Some((0, config())));
    let remote = bed.accept(connack(false));
    bed.events.clear();
    reconfigure(&mut bed, 1, None);
    assert!(!bed.is_remote_open(remote));
    assert!(!bed.has_event(is_disconnect), "{:?}", bed.events);
    bed.publish(client, message("out/a", "meanwhile"));
    assert_eq!((bed.bridge_statuses()[0].state, queued(&bed)), (BridgeState::Stopped, 1));

    reconfigure(&mut bed, 1, Some((1, config())));
    let remote = bed.accept(connack(true));
    assert_eq!(remote_payloads(&mut bed, remote), ["meanwhile"]);
}

#[test]
fn a_filter_survives_its_unfinished_removal() {
    for syncs in 0..6 {
        let mut bed = Testbed::new(SINGLE);
        let client = bed.connect("client", false);
        reconfigure(&mut bed, 1, Some((0, with_out("out/#"))));
        bed.await_dial();
        bed.write_latency.insert(1, Duration::MAX);
        reconfigure(&mut bed, 1, Some((1, with_out("other/#"))));
        for _ in 0..syncs {
            bed.sync(1);
            bed.settle();
        }
        reconfigure(&mut bed, 1, Some((2, with_out("out/#"))));
        bed.write_latency.clear();
        bed.advance(Duration::from_secs(1));
        ["out/a", "other/a"].into_iter().for_each(|topic| bed.publish(client, message(topic, "text")));
        assert_eq!(queued(&bed), 1, "after {syncs} syncs");
        bed.publish(client, message("out/b", "text"));
        assert_eq!(queued(&bed), 2, "after {syncs} syncs");
    }
}

#[test]
fn a_member_without_a_replica_runs_the_bridge_and_updates_its_filters() {
    let mut bed = Testbed::new(FIVE);
    let client = bed.connect("client", false);
    // Each node runs the bridge in turn, and first replaces the topic filter of the previous node. Two of the
    // five nodes have no replica of the shard that holds the bridge's session.
    for node in 1..=5 {
        reconfigure(&mut bed, node, Some((0, with_out(&format!("first/{node}")))));
        poll(&mut bed, 4);
        assert_eq!(bed.await_dial().0.node, node);
        reconfigure(&mut bed, node, Some((1, with_out(&format!("second/{node}")))));
        assert_eq!(bed.await_dial().0.node, node);
        bed.advance(Duration::from_secs(1));
        for topic in [format!("second/{}", node - 1), format!("first/{node}"), format!("second/{node}")] {
            bed.publish(client, message(&topic, "text"));
        }
        assert_eq!(queued(&bed), u64::from(node));
        reconfigure(&mut bed, node, None);
    }
}

#[test]
fn a_member_with_narrower_rules_leaves_the_bridge_to_the_others() {
    let lower_qos = Rule::new("out/#", QOS0, "", "").expect("a valid rule");
    for (narrow, rule) in [(2, rule("out/b", "", "")), (3, lower_qos)] {
        let mut bed = Testbed::new(THREE);
        reconfigure(&mut bed, 1, Some((0, with_out("out/#"))));
        bed.await_dial();
        reconfigure(&mut bed, narrow, Some((0, BridgeConfig { outgoing: vec![rule], ..config() })));
        let client = bed.connect_at(narrow, durable("client"));
        bed.publish(client, message("out/a", "before"));
        // With `narrow` = 2, node 1 dies before the members have exchanged any report on the bridge.
        poll(&mut bed, narrow as usize - 2);
        bed.kill(1);
        poll(&mut bed, 30);
        let errors: Vec<String> =
            bed.bridge_statuses().into_iter().filter_map(|status| status.error).collect();
        assert!(errors[0].contains("lacks \"out/#\" with QoS 2, which node 1 may still have"), "{errors:?}");
        bed.publish(client, message("out/a", "during"));

        reconfigure(&mut bed, 5 - narrow, Some((0, with_out("#"))));
        let remote = bed.accept(connack(true));
        assert_eq!(remote.node, 5 - narrow);
        assert_eq!(remote_payloads(&mut bed, remote)[..2], ["before", "during"]);
    }
}

#[test]
fn narrower_rules_apply_once_no_member_has_the_former_ones() {
    let mut bed = Testbed::new(THREE);
    reconfigure(&mut bed, 1, Some((0, with_out("out/#"))));
    bed.await_dial();
    reconfigure(&mut bed, 2, Some((0, with_out("out/b"))));
    reconfigure(&mut bed, 1, None);
    poll(&mut bed, 3);
    assert_eq!(bed.await_dial().0.node, 2);
}
