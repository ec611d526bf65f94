//! The syncs of nodes with sparse traffic. No client may wait for a deferred one.

use broker_core::Durability;
use broker_core::internal::admin::AdminApi as _;
use broker_core::view::{ListQuery, MonitoringView};
use quorate_testbed::prelude::*;
use quorate_testbed::{DiskContents, NodeScheduling};

const HUNG: Duration = Duration::from_secs(3_600);

/// Three members with their preferred leaders, whose disks defer syncs as real ones do.
fn cluster(shards: u16) -> Testbed {
    let mut bed = Testbed::with(ClusterSize::cluster(3, shards, 3), |config| {
        config.schedule = NodeScheduling::Batched;
        config.storage = DiskContents::Records;
    });
    bed.advance(Duration::from_secs(30));
    bed.sync_delay = Duration::from_millis(500);
    bed
}

fn set_sync_delay(bed: &mut Testbed, delay: Duration) {
    bed.sync_delay = delay;
    (1..=3).for_each(|node| bed.node_mut(node).set_sync_delay(delay));
}

fn with_logger(receive_max: u16) -> (Testbed, ConnId) {
    let mut bed = cluster(16);
    let logger = bed.subscriber_at(1, with_receive_max(receive_max, durable("logger")), "lab/#");
    (bed, logger)
}

fn without_delay<T>(bed: &mut Testbed, action: impl FnOnce(&mut Testbed) -> T) -> T {
    let start = bed.now;
    let result = action(bed);
    assert_eq!(bed.now, start, "a client waited for a timer");
    result
}

fn receive(bed: &mut Testbed, conn: ConnId) -> Publish {
    let publish = bed.next_publish(conn);
    bed.send_together(acknowledgement(&publish).map(|ack| (conn, ack)));
    publish
}

/// The mean number of syncs of all nodes for an `action`, which is repeated after `pause_ms`.
fn syncs_for(bed: &mut Testbed, pause_ms: u64, action: impl Fn(&mut Testbed, u32)) -> f64 {
    const COUNT: u32 = 60;
    bed.advance(Duration::from_secs(2));
    bed.syncs.clear();
    for number in 0..COUNT {
        without_delay(bed, |bed| action(bed, number));
        bed.advance(Duration::from_millis(pause_ms));
    }
    bed.advance(Duration::from_secs(2));
    f64::from(bed.syncs.values().sum::<u32>()) / f64::from(COUNT)
}

#[test]
fn a_reading_takes_one_commit() {
    let (mut bed, logger) = with_logger(100);
    let sensors = [1, 2, 3].map(|node| bed.connect_at(node, clean(&format!("sensor{node}"))));
    let syncs = syncs_for(&mut bed, 500, |bed, number| {
        bed.publish(sensors[number as usize % 3], message(&format!("lab/{number}/value"), "21.5"));
        receive(bed, logger);
    });
    assert!((2.0..=4.0).contains(&syncs), "{syncs}");
}

#[test]
fn a_wake_cycle_takes_two_commits_or_six_with_a_durable_session() {
    for (is_durable, syncs_max) in [(false, 6.0), (true, 13.0)] {
        let (mut bed, logger) = with_logger(100);
        let syncs = syncs_for(&mut bed, 50, |bed, number| {
            let name = format!("device{}", number % 6);
            let resume = with_will(will("status", "offline", 0), durable(&name));
            let device = bed.connect_at(1 + number % 3, if is_durable { resume } else { clean(&name) });
            if is_durable {
                bed.subscribe(device, &format!("lab/{name}/command"));
            }
            bed.publish(device, message(&format!("lab/{name}/value"), "21.5"));
            receive(bed, logger);
            bed.send(device, disconnect());
            assert!(!bed.is_open(device));
        });
        assert!((4.0..=syncs_max).contains(&syncs), "{syncs}");
    }
}

#[test]
fn idle_shards_share_one_periodic_sync() {
    let mut bed = cluster(16);
    for number in 0..50 {
        let offline = Will { retain: true, ..will(&format!("lab/{number}/status"), "offline", 0) };
        bed.connect_with(with_will(offline, clean(&format!("device{number}"))));
        bed.advance(TICK);
    }
    bed.syncs.clear();
    bed.advance(Duration::from_secs(35));
    assert!((1..=3).all(|node| (9..=12).contains(&bed.syncs[&node])), "{:?}", bed.syncs);
}

/// One shard that has just acknowledged a second reading. Returns a sensor at the leader, and the followers
/// that have synced that reading.
fn after_two_readings() -> (Testbed, ConnId, Vec<u32>) {
    let mut bed = cluster(1);
    bed.add_absent_subscriber("logger", "lab/#");
    let leader = bed.leaders(1)[0];
    let sensor = bed.connect_at(leader, clean("sensor"));
    bed.publish(sensor, message("lab/heat", "1"));
    bed.syncs.clear();
    bed.publish(sensor, message("lab/heat", "2"));
    let synced = bed.syncs.keys().copied().filter(|node| *node != leader).collect();
    (bed, sensor, synced)
}

#[test]
fn one_follower_defers_its_sync() {
    assert_eq!(after_two_readings().2.len(), 1);
}

#[test]
fn the_standby_gets_its_entries_together_with_the_next_heartbeat() {
    let (mut bed, sensor, _) = after_two_readings();
    let frames = bed.work.frames;
    without_delay(&mut bed, |bed| (0..10).for_each(|_| bed.publish(sensor, message("lab/heat", "3"))));
    assert_eq!(bed.work.frames - frames, 20, "a reading takes one append and its response");
    let records = bed.work.records;
    bed.advance(2 * TICK);
    assert!(bed.work.records > records, "the standby has appended the readings");
}

#[test]
fn a_standby_that_lacks_entries_does_not_delay_the_election() {
    for failed in 1..=3 {
        let mut bed = cluster(16);
        bed.add_absent_subscriber("logger", "lab/#");
        let survivor = failed % 3 + 1;
        let sensor = bed.connect_at(survivor, clean("sensor"));
        (0..200).for_each(|number| bed.publish(sensor, message(&format!("lab/{number}"), "21.5")));
        bed.kill(failed);
        // The second replica's turn to campaign comes after five ticks.
        bed.advance(3 * TICK);
        without_delay(&mut bed, |bed| {
            (0..200).for_each(|number| bed.publish(sensor, message(&format!("lab/{number}"), "22.0")));
        });
        assert_eq!(bed.payloads_of("logger").len(), 400);
    }
}

#[test]
fn the_standby_replaces_a_follower_that_hangs_or_exits() {
    for exits in [false, true] {
        let (mut bed, sensor, synced) = after_two_readings();
        bed.write_latency.insert(synced[0], HUNG);
        bed.send(sensor, publish("lab/heat", "3", QOS1, 1));
        assert!(bed.inbox(sensor).is_empty(), "only the leader has synced");
        if exits {
            bed.kill(synced[0]);
            bed.settle();
        } else {
            bed.advance(Duration::from_millis(20));
        }
        without_delay(&mut bed, |bed| {
            assert!(matches!(bed.next(sensor), Some(Packet::PubAck(_))));
            bed.publish(sensor, message("lab/heat", "4"));
        });
    }
}

#[test]
fn any_majority_has_the_acknowledged_readings_after_a_power_cut() {
    for lost in 1..=3 {
        let (mut bed, ..) = after_two_readings();
        (1..=3).for_each(|node| bed.power_off(node));
        (1..=3).filter(|node| *node != lost).for_each(|node| bed.start(node));
        bed.advance(Duration::from_secs(10));
        assert_eq!(bed.payloads_of("logger"), ["1", "2"]);
    }
}

#[test]
fn a_backlog_and_a_takeover_do_not_wait_for_deferred_progress() {
    let (mut bed, logger) = with_logger(2);
    let sensor = bed.connect_at(2, clean("sensor"));
    without_delay(&mut bed, |bed| {
        (0..100).for_each(|_| bed.publish(sensor, message("lab/heat", "21.5")));
        (0..100).for_each(|_| drop(receive(bed, logger)));
        let successor = bed.connect_at(3, durable("logger"));
        assert!(bed.inbox(successor).is_empty());
        bed.send(sensor, disconnect());
        bed.connect_at(3, clean("sensor"));
    });
}

#[test]
fn a_read_barrier_applies_deferred_progress_and_disconnects() {
    let listed = |bed: &Testbed| {
        let all = ListQuery { search: String::new(), limit: 10 };
        let sessions = bed.nodes().flat_map(|(_, node)| MonitoringView::sessions(node, &all).first);
        sessions.filter(|session| session.client == "sensor" || session.messages > 0).count()
    };
    let (mut bed, logger) = with_logger(100);
    let sensor = bed.connect_at(2, clean("sensor"));
    bed.publish(sensor, message("lab/heat", "21.5"));
    receive(&mut bed, logger);
    // The gateway collects acknowledgements for one tick.
    bed.advance(TICK);
    bed.send(sensor, disconnect());
    assert!(listed(&bed) > 0, "the entries are deferred");
    for node in 1..=3 {
        let Some(barrier) = bed.node_mut(node).start_read_barrier() else { continue };
        assert!(!bed.node(node).has_reached(&barrier));
        without_delay(&mut bed, |bed| {
            bed.wake(node);
            bed.settle();
        });
        assert!(bed.node(node).has_reached(&barrier));
    }
    assert_eq!(listed(&bed), 0);
    assert!((1..=3).all(|node| bed.node_mut(node).start_read_barrier().is_none()));
}

#[test]
fn a_repeated_subscription_gets_the_retained_message_and_may_change() {
    let mut bed = cluster(16);
    let operator = bed.connect_with(clean("operator"));
    bed.publish(operator, retained("lab/command", "on"));
    for name in ["a", "b", "c"] {
        for qos in [QOS1, QOS1, QOS0, QOS0] {
            without_delay(&mut bed, |bed| {
                let device = bed.connect_with(durable(name));
                bed.send(device, subscribe("lab/command", qos));
                assert!(matches!(bed.next(device), Some(Packet::SubAck(_))));
                let command = receive(bed, device);
                assert_eq!((command.qos, command.retain), (qos, true));
                bed.send(device, disconnect());
            });
        }
    }
}

#[test]
fn a_slow_sync_after_a_deferral_costs_no_leader() {
    let mut bed = cluster(1);
    let leaders = bed.leaders(1);
    // A round takes 23 ticks, so the rounds meet every phase of the quorum check.
    for _ in 0..10 {
        let visitor = bed.connect_at(1, clean("visitor"));
        bed.write_latency.extend((1..=3).map(|node| (node, HUNG)));
        bed.send(visitor, disconnect());
        for tick in 0..23 {
            // The deferral of 500 ms, and a sync of 800 ms.
            if tick == 13 {
                bed.write_latency.clear();
            }
            bed.advance(TICK);
            assert_eq!(bed.leaders(leaders[0]), leaders);
        }
    }
}

/// A single node that lets deferred writes wait for 10 s, and a sensor.
fn single_node(durability: Durability) -> (Testbed, ConnId) {
    let mut bed = Testbed::with(SINGLE, |config| {
        config.schedule = NodeScheduling::Batched;
        config.storage = DiskContents::Records;
        config.durability = durability;
    });
    bed.sync_delay = Duration::from_secs(10);
    let sensor = bed.connect_with(clean("sensor"));
    (bed, sensor)
}

/// Publishes 60 retained QoS 0 readings, five a second. Returns the syncs per reading.
fn syncs_per_reading(bed: &mut Testbed, sensor: ConnId) -> f64 {
    syncs_for(bed, 200, |bed, number| bed.send(sensor, retain("lab/heat", &number.to_string(), QOS0, 0)))
}

#[test]
fn retained_qos0_without_a_connected_subscriber_shares_syncs() {
    let (mut bed, sensor) = single_node(Durability::Sync);
    bed.add_absent_subscriber("logger", "lab/#");
    bed.subscribe(sensor, "command/#");
    let syncs = syncs_per_reading(&mut bed, sensor);
    assert!(syncs < 0.05, "{syncs}");
}

#[test]
fn a_subscriber_gets_retained_qos0_at_once_and_only_async_durability_shares_syncs() {
    for durability in [Durability::Sync, Durability::Async] {
        for (connect, filter) in [
            (clean("reader"), "lab/#"),
            (durable("reader"), "lab/#"),
            (clean("reader"), "$share/group/lab/#"),
        ] {
            let (mut bed, sensor) = single_node(durability);
            let reader = bed.subscriber(connect, filter);
            let syncs = syncs_for(&mut bed, 200, |bed, _| {
                bed.send(sensor, retain("lab/heat", "21.5", QOS0, 0));
                receive(bed, reader);
            });
            assert_eq!(syncs >= 1.0, durability == Durability::Sync, "{syncs}");
        }
    }
}

#[test]
fn a_deferred_publish_is_durable_before_a_client_can_rely_on_it() {
    for event in ["subscription", "acknowledgement", "disconnect", "listing"] {
        let (mut bed, sensor) = single_node(Durability::Sync);
        let reader = bed.connect_with(clean("reader"));
        bed.send(sensor, retain("lab/heat", "21.5", QOS0, 0));
        bed.subscribe(reader, "other/#");
        assert!(bed.has_pending_writes(1));
        without_delay(&mut bed, |bed| match event {
            "subscription" => {
                bed.subscribe(reader, "lab/#");
                assert!(receive(bed, reader).retain);
            }
            "acknowledgement" => {
                bed.write_latency.insert(1, HUNG);
                bed.send(sensor, publish("lab/heat", "unlogged", QOS1, 1));
                assert!(bed.inbox(sensor).is_empty());
                bed.write_latency.clear();
                assert!(bed.sync_if_urgent(1));
                assert!(matches!(bed.next(sensor), Some(Packet::PubAck(_))));
            }
            "disconnect" => {
                bed.send(sensor, disconnect());
                assert!(!bed.is_open(sensor));
            }
            _ => {
                let barrier = bed.node_mut(1).start_read_barrier().expect("a publish is deferred");
                assert!(!bed.node(1).has_reached(&barrier));
                bed.wake(1);
                bed.settle();
                assert!(bed.node(1).has_reached(&barrier));
            }
        });
        bed.power_off(1);
        bed.start(1);
        let reader = bed.subscriber(clean("reader"), "lab/#");
        assert_eq!(payload(&receive(&mut bed, reader)), "21.5", "{event}");
    }
}

#[test]
fn a_long_deferral_is_no_stalled_disk() {
    let (mut bed, sensor) = single_node(Durability::Sync);
    bed.sync_delay = Duration::from_secs(60);
    let logger = bed.connect_with(durable_for("logger", 300));
    let syncs = syncs_per_reading(&mut bed, sensor);
    assert!(syncs < 0.1 && bed.is_open(logger), "{syncs}");
    // The progress of the logger is deferred too.
    bed.subscribe(logger, "command/#");
    (0..10).for_each(|_| bed.publish(sensor, message("command/valve", "open")));
    for _ in 0..10 {
        receive(&mut bed, logger);
        bed.advance(Duration::from_secs(2));
    }
    assert!(bed.is_open(logger));
}

#[test]
fn a_cluster_shares_the_syncs_of_retained_qos0() {
    // At five readings a second, three nodes that each sync twice a second take 1.2 syncs for a reading.
    for (delay_ms, expected) in [(500, 0.8..1.2), (10_000, 0.2..0.4)] {
        let mut bed = cluster(16);
        set_sync_delay(&mut bed, Duration::from_millis(delay_ms));
        bed.add_absent_subscriber("logger", "lab/#");
        let sensor = bed.connect_at(1, clean("sensor"));
        let syncs = syncs_for(&mut bed, 200, |bed, number| {
            bed.send(sensor, retain(&format!("lab/{number}/heat"), "21.5", QOS0, 0));
        });
        assert!(expected.contains(&syncs), "{syncs}");
    }
}

#[test]
fn no_client_of_a_cluster_waits_for_a_deferred_publish() {
    for node in 1..=3 {
        for event in ["reader", "own subscription", "acknowledgement", "disconnect", "reconnect", "flood"] {
            let mut bed = cluster(16);
            let reader = bed.connect_at(2, clean("reader"));
            let sensor = bed.connect_at(node, clean("sensor"));
            bed.send(sensor, retain("lab/heat", "21.5", QOS0, 0));
            assert!((1..=3).all(|node| bed.has_pending_writes(node)), "the publish is deferred");
            without_delay(&mut bed, |bed| {
                match event {
                    "reader" => {}
                    "own subscription" => bed.subscribe(sensor, "command/valve"),
                    "acknowledgement" => bed.publish(sensor, message("lab/heat", "22")),
                    "disconnect" => {
                        bed.send(sensor, disconnect());
                        assert!(!bed.is_open(sensor));
                    }
                    "reconnect" => {
                        bed.close(sensor);
                        bed.connect_at(node, clean("sensor"));
                    }
                    _ => {
                        let topics = (0..5_000).map(|number| format!("other/{number}"));
                        bed.send_together(topics.map(|topic| (sensor, retain(&topic, "1", QOS0, 0))));
                        bed.send(sensor, Packet::PingReq);
                        assert_eq!(bed.next(sensor), Some(Packet::PingResp));
                    }
                }
                bed.subscribe(reader, "lab/#");
                assert_eq!(payload(&receive(bed, reader)), "21.5", "{event}");
                bed.send(reader, retain("lab/heat", "23", QOS0, 0));
                assert_eq!(payload(&receive(bed, reader)), "23", "{event}");
            });
        }
    }
}

#[test]
fn a_long_sync_delay_does_not_delay_the_periodic_entries() {
    let mut bed = cluster(1);
    set_sync_delay(&mut bed, Duration::from_secs(10));
    let leader = bed.leaders(1)[0];
    bed.connect_at(leader, durable_for("device", 300));
    bed.advance(Duration::from_secs(5));
    let ticks_until = |bed: &mut Testbed, has_pending_writes: bool| {
        (1..100).find(|_| {
            bed.advance(TICK);
            bed.has_pending_writes(leader) == has_pending_writes
        })
    };
    ticks_until(&mut bed, false);
    for _ in 0..5 {
        assert!(ticks_until(&mut bed, true).is_some(), "the leader records the time");
        let state_time = |bed: &Testbed| bed.node(leader).shard_states()[0].time();
        let before = state_time(&bed);
        bed.advance(7 * TICK);
        assert!(state_time(&bed) > before, "the entry is committed");
        ticks_until(&mut bed, false);
    }
}
