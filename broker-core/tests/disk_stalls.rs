//! Members whose disks hang or crawl.

use crate::testbed::{FIVE, Shape, THREE, Testbed, message};
use broker_core::codec::Packet;
use broker_core::codec::packet::Publish;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::membership::Change;
use broker_core::time::Duration;

const HUNG: Duration = Duration::from_secs(3_600);
const CRAWLING: Duration = Duration::from_millis(1_200);

/// A cluster with its preferred leaders, and the connection of a sensor.
fn lab(shape: Shape) -> (Testbed, ConnId) {
    let mut lab = Testbed::new(shape);
    lab.advance(Duration::from_secs(20));
    lab.events.clear();
    let sensor = lab.connect("sensor", false);
    (lab, sensor)
}

/// Retained messages for all shards.
fn readings() -> impl Iterator<Item = Publish> {
    (0..32).map(|number| Publish { retain: true, ..message(&format!("lab/{number}"), "21.5") })
}

fn write_for(lab: &mut Testbed, sensor: ConnId, seconds: u64) {
    for _ in 0..seconds {
        lab.send_together(readings().map(|reading| (sensor, Packet::Publish(reading))).collect());
        lab.advance(Duration::from_secs(1));
    }
}

fn has_moved_leadership(lab: &Testbed) -> bool {
    lab.events.iter().any(|event| matches!(event, Event::HandingOver { .. } | Event::Leading { .. }))
}

#[test]
fn member_with_a_stalled_disk_stops_leading_is_reported_and_returns() {
    for (shape, sync_time) in [(THREE, HUNG), (THREE, CRAWLING), (FIVE, HUNG)] {
        let (mut lab, sensor) = lab(shape);
        let preferred = lab.leaders(1);
        let stalled = preferred[0];
        lab.sync_time.insert(stalled, sync_time);
        write_for(&mut lab, sensor, 4);
        for node in 1..=shape.0 {
            let health = lab.health(node);
            assert!(!lab.leaders(node).contains(&stalled) && health.is_broken(NodeId(stalled)), "{health:?}");
            assert_eq!(health.why_unready().is_some(), node == stalled);
            assert_eq!(health.tolerance().map(|tolerance| tolerance.now), Some(0));
        }
        lab.events.clear();
        lab.advance(Duration::from_secs(30));
        readings().for_each(|reading| lab.publish(sensor, reading));
        assert!(!has_moved_leadership(&lab), "{:?}", lab.events);
        lab.sync_time.clear();
        lab.advance(Duration::from_secs(20));
        assert_eq!((lab.leaders(1), lab.health(stalled).why_unready()), (preferred, None));
    }
}

#[test]
fn equally_slow_disks_and_short_stalls_move_no_leadership() {
    let (mut lab, sensor) = lab(THREE);
    for node in 1..=3 {
        lab.sync_time.insert(node, HUNG);
        write_for(&mut lab, sensor, 2);
        lab.sync_time.clear();
        lab.advance(Duration::from_secs(3));
    }
    assert!(!has_moved_leadership(&lab), "{:?}", lab.events);
    lab.sync_time.extend([(1, Duration::from_millis(600)), (2, Duration::from_millis(700)), (3, CRAWLING)]);
    write_for(&mut lab, sensor, 30);
    assert!(!lab.events.contains(&Event::DiskStalled) && !has_moved_leadership(&lab), "{:?}", lab.events);
}

#[test]
fn majority_of_hung_disks_is_reported() {
    let (mut lab, sensor) = lab(THREE);
    lab.sync_time.extend([(2, HUNG), (3, HUNG)]);
    write_for(&mut lab, sensor, 1);
    lab.advance(Duration::from_secs(25));
    assert!(lab.health(1).problems.iter().map(|problem| problem.node.0).eq([2, 3]));
}

#[test]
fn leader_that_hangs_during_a_reconfiguration_steps_down() {
    let (mut lab, sensor) = lab(Shape(5, 1, 3));
    let stalled = lab.leaders(1)[0];
    lab.sync_time.insert(stalled, HUNG);
    lab.request_change(Change::Replicas(5));
    write_for(&mut lab, sensor, 8);
    let is_transfer = |event: &Event| matches!(event, Event::HandingOver { shard: ShardId(0), .. });
    assert!(!lab.events.iter().any(is_transfer), "the pending change must prevent a transfer");
    assert_ne!(lab.leaders(1), [stalled]);
    readings().for_each(|reading| lab.publish(sensor, reading));
}
