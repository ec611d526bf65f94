//! Members whose disks hang or are slow.

use crate::support::is_leadership_change;
use broker_core::membership::MemberChange;
use quorate_testbed::prelude::*;

const HUNG: Duration = Duration::from_secs(3_600);
const SLOW: Duration = Duration::from_millis(1_200);

/// A cluster with its preferred leaders, and the connection of a sensor. A viewer waits for the readings.
fn with_sensor(shape: ClusterSize) -> (Testbed, ConnId) {
    let mut bed = Testbed::balanced(shape, |_| {});
    bed.subscriber(clean("viewer"), "lab/#");
    bed.events.clear();
    let sensor = bed.connect("sensor", false);
    (bed, sensor)
}

/// Retained messages for all shards.
fn readings() -> impl Iterator<Item = Publish> {
    (0..32).map(|number| retained(&format!("lab/{number}"), "21.5"))
}

fn write_for(bed: &mut Testbed, sensor: ConnId, seconds: u64) {
    for _ in 0..seconds {
        bed.send_together(readings().map(|reading| (sensor, Packet::Publish(reading))));
        bed.advance(Duration::from_secs(1));
    }
}

#[test]
fn member_with_a_stalled_disk_stops_leading_is_reported_and_returns() {
    for (shape, latency) in [(THREE, HUNG), (THREE, SLOW), (FIVE, HUNG)] {
        let (mut bed, sensor) = with_sensor(shape);
        let preferred = bed.leaders(1);
        let stalled = preferred[0];
        bed.write_latency.insert(stalled, latency);
        write_for(&mut bed, sensor, 4);
        for node in shape.nodes() {
            let health = bed.health(node);
            assert!(!bed.leaders(node).contains(&stalled) && health.is_broken(NodeId(stalled)), "{health:?}");
            assert_eq!(health.why_unready().is_some(), node == stalled);
            assert_eq!(health.tolerance().map(|tolerance| tolerance.now), Some(0));
        }
        bed.events.clear();
        bed.advance(Duration::from_secs(30));
        readings().for_each(|reading| bed.publish(sensor, reading));
        assert!(!bed.has_event(is_leadership_change), "{:?}", bed.events);
        bed.write_latency.clear();
        bed.advance(Duration::from_secs(20));
        assert_eq!((bed.leaders(1), bed.health(stalled).why_unready()), (preferred, None));
    }
}

#[test]
fn equally_slow_disks_and_short_stalls_move_no_leadership() {
    let (mut bed, sensor) = with_sensor(THREE);
    for node in 1..=3 {
        bed.write_latency.insert(node, HUNG);
        write_for(&mut bed, sensor, 2);
        bed.write_latency.clear();
        bed.advance(Duration::from_secs(3));
    }
    assert!(!bed.has_event(is_leadership_change), "{:?}", bed.events);
    bed.write_latency.extend([(1, Duration::from_millis(600)), (2, Duration::from_millis(700)), (3, SLOW)]);
    write_for(&mut bed, sensor, 30);
    let is_reaction = |event: &Event| *event == Event::DiskStalled || is_leadership_change(event);
    assert!(!bed.has_event(is_reaction), "{:?}", bed.events);
}

/// Maps a node and a second to the latency of its disk.
type LatencyMs = fn(u32, u32) -> u64;

fn write_with(bed: &mut Testbed, sensor: ConnId, seconds: u32, latency_ms: LatencyMs) {
    for second in 0..seconds {
        bed.write_latency.extend((1..=3).map(|node| (node, Duration::from_millis(latency_ms(node, second)))));
        write_for(bed, sensor, 1);
    }
}

#[test]
fn member_with_a_slow_disk_serves_without_leading_and_returns() {
    let steady: LatencyMs = |node, _| if node == 3 { 400 } else { 0 };
    let bursts = |node, second| if node == 3 && second % 4 < 2 { 2_000 } else { 0 };
    for latency_ms in [steady, bursts] {
        let (mut bed, sensor) = with_sensor(THREE);
        let preferred = bed.leaders(1);
        assert!(preferred.contains(&3));
        write_with(&mut bed, sensor, 32, latency_ms);
        assert!(!bed.leaders(1).contains(&3) && bed.health(3).why_unready().is_none());
        bed.events.clear();
        write_with(&mut bed, sensor, 40, latency_ms);
        assert!(!bed.has_event(is_leadership_change), "{:?}", bed.events);
        bed.write_latency.clear();
        bed.advance(Duration::from_secs(80));
        assert_eq!(bed.leaders(1), preferred);
    }
}

#[test]
fn disks_that_are_slow_together_in_turn_or_once_move_no_leadership() {
    let cases: [(u32, LatencyMs); 3] = [
        (40, |_, _| 400),
        (60, |node, second| if second / 4 % 3 + 1 == node { 400 } else { 0 }),
        (1, |node, _| if node == 3 { 400 } else { 0 }),
    ];
    for (seconds, latency_ms) in cases {
        let (mut bed, sensor) = with_sensor(THREE);
        write_with(&mut bed, sensor, seconds, latency_ms);
        bed.write_latency.clear();
        bed.advance(Duration::from_secs(60));
        assert!(!bed.has_event(is_leadership_change), "{seconds} s: {:?}", bed.events);
    }
}

#[test]
fn majority_of_hung_disks_is_reported() {
    let (mut bed, sensor) = with_sensor(THREE);
    bed.write_latency.extend([(2, HUNG), (3, HUNG)]);
    write_for(&mut bed, sensor, 1);
    bed.advance(Duration::from_secs(25));
    assert!(bed.health(1).problems.iter().map(|problem| problem.node.0).eq([2, 3]));
}

#[test]
fn leader_that_hangs_during_a_reconfiguration_steps_down() {
    let (mut bed, sensor) = with_sensor(ClusterSize::cluster(5, 1, 3));
    let stalled = bed.leaders(1)[0];
    bed.write_latency.insert(stalled, HUNG);
    bed.request_change(MemberChange::Replicas(5));
    write_for(&mut bed, sensor, 8);
    let is_transfer = |event: &Event| matches!(event, Event::HandingOver { shard: ShardId(0), .. });
    assert!(!bed.has_event(is_transfer), "the pending change must prevent a transfer");
    assert_ne!(bed.leaders(1), [stalled]);
    readings().for_each(|reading| bed.publish(sensor, reading));
}
