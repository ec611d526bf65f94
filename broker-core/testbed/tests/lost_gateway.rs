//! Messages that are published after a consumer's node has failed, but before its lease ends.

use crate::backlog::readings;
use quorate_testbed::prelude::*;

const GROUP: &str = "$share/store/lab/#";
const COUNT: usize = 40;
const LEASE_OVER: Duration = Duration::from_secs(15);

/// A cluster that queues QoS 0, and whose shards have their preferred leaders.
fn cluster(shape: ClusterSize) -> Testbed {
    Testbed::balanced(shape, |config| {
        config.messages.get_or_insert_default().queue_qos0.push(topic_filter("lab/#"));
    })
}

fn join(bed: &mut Testbed, node: u32, connect: Connect, filter: &str, qos: QoS) -> ConnId {
    let conn = bed.connect_at(node, connect);
    bed.send(conn, subscribe(filter, qos));
    bed.drain(conn);
    conn
}

/// Publishes to all shards from node 1.
fn publish_everywhere(bed: &mut Testbed, qos: QoS) {
    let sensor = bed.connect_at(1, clean("sensor"));
    for (number, reading) in readings(0..COUNT).iter().enumerate() {
        bed.publish_with(sensor, message(&format!("lab/{number}/heat"), reading), qos);
    }
}

/// Runs `test` with a cluster, and a function that kills node 3 and publishes while its lease lasts. That
/// function returns before the lease ends, or after it.
fn for_each_failure(test: impl Fn(Testbed, &dyn Fn(&mut Testbed, QoS))) {
    for (shape, wait) in [(THREE, Duration::ZERO), (THREE, LEASE_OVER), (FIVE, LEASE_OVER)] {
        test(cluster(shape), &|bed, qos| {
            bed.kill(3);
            bed.advance(Duration::from_secs(2));
            publish_everywhere(bed, qos);
            bed.advance(wait);
        });
    }
}

fn sorted(mut payloads: Vec<String>) -> Vec<String> {
    payloads.sort();
    payloads
}

#[test]
fn other_members_get_the_messages_of_a_lost_member() {
    for (failed, qos) in [(clean("failed"), QOS2), (durable("failed"), QOS1), (durable("failed"), QOS2)] {
        for_each_failure(|mut bed, fail| {
            let healthy = join(&mut bed, 2, clean("healthy"), GROUP, qos);
            join(&mut bed, 3, failed.clone(), GROUP, qos);
            fail(&mut bed, qos);
            assert_eq!(sorted(bed.drain_payloads(healthy)), readings(0..COUNT));
            bed.check();
        });
    }
}

#[test]
fn logger_gets_the_qos_0_that_was_queued_after_its_node_failed() {
    for_each_failure(|mut bed, fail| {
        join(&mut bed, 3, durable("logger"), "lab/#", QOS1);
        fail(&mut bed, QOS0);
        let logger = bed.connect_at(2, durable("logger"));
        bed.advance(Duration::from_secs(2));
        assert_eq!(sorted(bed.drain_payloads(logger)), readings(0..COUNT));
        bed.check();
    });
}

#[test]
fn suspension_survives_a_power_cut_of_the_other_nodes() {
    let mut bed = cluster(THREE);
    join(&mut bed, 3, durable("logger"), "lab/#", QOS1);
    bed.kill(3);
    bed.advance(Duration::from_secs(2));
    publish_everywhere(&mut bed, QOS0);
    bed.restart();
    bed.advance(LEASE_OVER);
    assert_eq!(sorted(bed.payloads_of("logger")), readings(0..COUNT));
}

#[test]
fn delivery_resumes_after_a_wrong_suspicion() {
    let mut bed = cluster(THREE);
    let logger = join(&mut bed, 3, durable("logger"), "lab/#", QOS1);
    let worker = join(&mut bed, 3, clean("worker"), GROUP, QOS1);
    bed.isolate(3);
    bed.advance(Duration::from_secs(3));
    publish_everywhere(&mut bed, QOS1);
    bed.rejoin(3);
    bed.advance(Duration::from_secs(2));
    for conn in [logger, worker] {
        let messages = bed.drain(conn);
        assert!(messages.iter().all(|message| !message.dup));
        assert_eq!(sorted(payloads(&messages)), readings(0..COUNT));
    }
    bed.check();
}
