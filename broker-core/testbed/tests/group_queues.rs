//! The queue that a shared subscription keeps for its members.

use crate::backlog::{files, publish_readings, readings};
use broker_core::FeatureLevel;
use broker_core::auth::{Action, Permissions};
use broker_core::event::DropReason;
use broker_core::internal::backlog::Overflow;
use quorate_testbed::prelude::*;

const GROUP: &str = "$share/store/lab/#";
const LIMIT: usize = 40;
const WAIT: Duration = Duration::from_secs(5);

/// Starts the nodes with five absent workers, and returns the connection of a sensor.
fn start(config: Config) -> (Testbed, ConnId) {
    let mut bed = Testbed::stopped(config);
    (bed.config.snapshot_log_bytes, bed.config.groups.kept_entries_max) = (2_000, 8);
    bed.restart();
    (0..5).for_each(|number| bed.add_absent_subscriber(&format!("worker {number}"), GROUP));
    let sensor = bed.connect("sensor", false);
    (bed, sensor)
}

fn limited(shape: ClusterSize, overflow: Overflow) -> (Testbed, ConnId) {
    let mut config = Config::new(shape);
    (config.limits.queue_messages_max, config.backlog.overflow) = (LIMIT as u32, overflow);
    start(config)
}

/// Connects a new member with a Receive Maximum of `window`. The SUBACK is left unread.
fn join_with(bed: &mut Testbed, name: &str, window: u16, qos: QoS) -> ConnId {
    let conn = bed.connect_with(with_receive_max(window, durable(name)));
    bed.send(conn, subscribe(GROUP, qos));
    conn
}

fn join(bed: &mut Testbed, name: &str) -> ConnId {
    join_with(bed, name, 10, QOS2)
}

fn received(bed: &mut Testbed, conn: ConnId) -> Vec<String> {
    let payloads = bed.drain_payloads(conn);
    bed.check();
    payloads
}

fn drops(bed: &Testbed, why: DropReason) -> u64 {
    let counts = bed.events.iter().map(|reported| match &reported.event {
        Event::Dropped { client_id: Some(id), reason, .. } if id == GROUP && *reason == why => 1,
        Event::BacklogDropped { client_id, count, reason } if client_id == GROUP && *reason == why => *count,
        _ => 0,
    });
    counts.sum()
}

#[test]
fn new_member_gets_the_whole_backlog_in_order_from_disk_after_a_restart() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = limited(shape, Overflow::DropNewest);
        publish_readings(&mut bed, sensor, 0..1_400);
        bed.advance(WAIT);
        let snapshots = bed.files(1).0.iter().rfind(|(name, _)| name.starts_with("snapshot-"));
        assert!(!String::from_utf8_lossy(snapshots.expect("a snapshot").1).contains("reading 0100"));
        bed.restart();
        let newcomer = join(&mut bed, "newcomer");
        assert_eq!(received(&mut bed, newcomer), readings(0..1_400));
        assert_eq!(bed.payloads_of("worker 0"), [""; 0]);
        assert!(files(&mut bed, 1).is_empty());
    }
}

#[test]
fn returning_member_gets_the_backlog_after_a_failover() {
    for node in 1..=3 {
        let (mut bed, sensor) = start(Config::new(THREE));
        publish_readings(&mut bed, sensor, 0..100);
        bed.kill(node);
        bed.advance(WAIT);
        assert_eq!(bed.payloads_of("worker 3"), readings(0..100));
    }
}

#[test]
fn stalled_member_holds_only_its_share_and_returns_what_it_was_not_sent() {
    for shape in [SINGLE, ClusterSize::cluster(3, 1, 3)] {
        let (mut bed, sensor) = start(Config::new(shape));
        let stalled = join_with(&mut bed, "stalled", 3, QOS1);
        for reading in readings(0..60) {
            bed.publish_qos2(sensor, message("lab/heat", &reading));
        }
        let first = join(&mut bed, "first");
        assert_eq!(received(&mut bed, first), readings(6..60));
        bed.drop_connection(stalled);
        let returned = bed.drain(first);
        assert_eq!(payloads(&returned), readings(3..6));
        assert!(
            returned.iter().all(|it| it.qos == QOS2 && !it.dup),
            "requeued messages keep QoS 2, without DUP"
        );
        assert_eq!(bed.payloads_of("stalled"), readings(0..3));
    }
}

#[test]
fn stalled_member_holds_two_windows_in_all_shards_together() {
    const WINDOW: u16 = 16;
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = start(Config::new(shape));
        join_with(&mut bed, "stalled", WINDOW, QOS1);
        for number in 0..400 {
            bed.publish(sensor, message(&format!("lab/{number}/heat"), "21"));
        }
        let healthy = join(&mut bed, "healthy");
        assert_eq!(received(&mut bed, healthy).len(), 400 - 2 * usize::from(WINDOW));
    }
}

#[test]
fn member_takes_more_when_it_leaves_the_group_that_divided_its_window() {
    const SPREAD: &str = "$share/other/#";
    let mut bed = Testbed::new(THREE);
    let sensor = bed.connect("sensor", false);
    let member = bed.subscriber(with_receive_max(16, durable("member")), SPREAD);
    bed.subscribe(member, "$share/store/lab/heat");
    (0..40).for_each(|_| bed.publish(sensor, message("lab/heat", "21")));
    bed.send(member, unsubscribe(SPREAD));
    bed.check();
    let second = bed.connect_with(durable("second"));
    bed.send(second, subscribe("$share/store/lab/heat", QOS1));
    assert!(received(&mut bed, second).len() < 20);
}

#[test]
fn other_subscription_does_not_use_up_a_members_share() {
    let (mut bed, sensor) = start(Config::new(SINGLE));
    let member = bed.subscriber(with_receive_max(1, durable("member")), "other");
    bed.subscribe(member, GROUP);
    (0..5).for_each(|_| bed.publish(sensor, message("other", "other")));
    publish_readings(&mut bed, sensor, 0..10);
    let second = join(&mut bed, "second");
    assert_eq!(received(&mut bed, second), readings(2..10));
}

#[test]
fn returned_messages_precede_newer_ones() {
    let (mut bed, sensor) = start(Config::new(SINGLE));
    let member = join_with(&mut bed, "member", 1, QOS1);
    publish_readings(&mut bed, sensor, 0..60);
    bed.drop_connection(member);
    let member = bed.connect("member", true);
    assert_eq!(received(&mut bed, member), readings(0..60));
}

#[test]
fn ended_session_returns_all_but_its_qos_2_in_flight() {
    for (qos, lost) in [(QOS1, 0), (QOS2, 2)] {
        let (mut bed, sensor) = start(Config::new(ClusterSize::cluster(3, 2, 3)));
        let member = join_with(&mut bed, "member", 2, qos);
        for reading in readings(0..60) {
            bed.publish_qos2(sensor, message("lab/heat", &reading));
        }
        bed.drop_connection(member);
        bed.connect_with(Connect { clean_start: true, ..durable("member") });
        let worker = bed.connect("worker 0", true);
        assert_eq!(received(&mut bed, worker), readings(lost..60));
    }
}

#[test]
fn policy_decides_about_a_full_group_while_disk_space_is_low() {
    let cases = [
        (Overflow::DropNewest, ReasonCode::Success, 0..60),
        (Overflow::DropOldest, ReasonCode::Success, 1..61),
        (Overflow::Refuse, ReasonCode::QuotaExceeded, 0..60),
    ];
    for shape in [SINGLE, THREE] {
        for (overflow, reason, kept) in cases.clone() {
            let (mut bed, sensor) = limited(shape, overflow);
            publish_readings(&mut bed, sensor, 0..60);
            bed.set_free_space(1 << 29);
            assert_eq!(bed.try_publish(sensor, message("lab/heat", "reading 0060")), Some(reason));
            assert_eq!(drops(&bed, DropReason::QueueFull), u64::from(overflow != Overflow::Refuse));
            assert_eq!(bed.payloads_of("worker 0"), readings(kept), "{overflow:?}");
        }
    }
}

#[test]
fn group_of_absent_members_is_full_across_shards() {
    let (mut bed, sensor) = limited(THREE, Overflow::DropNewest);
    let publish_to_all_shards = |bed: &mut Testbed| {
        (0..LIMIT).for_each(|room| bed.publish(sensor, message(&format!("lab/{room}/heat"), "x")));
    };
    publish_to_all_shards(&mut bed);
    bed.set_free_space(1 << 29);
    bed.advance(WAIT);
    publish_to_all_shards(&mut bed);
    assert_eq!(bed.payloads_of("worker 0").len(), LIMIT);
}

#[test]
fn backlog_ends_with_the_last_member() {
    let mut bed = Testbed::new(SINGLE);
    let (sensor, member) = (bed.connect("sensor", false), join_with(&mut bed, "member", 1, QOS1));
    publish_readings(&mut bed, sensor, 0..100);
    bed.send(member, unsubscribe(GROUP));
    assert_eq!(drops(&bed, DropReason::SessionEnded), 98);
    let newcomer = join(&mut bed, "newcomer");
    assert_eq!(received(&mut bed, newcomer), [""; 0]);
}

#[test]
fn sealed_messages_reach_only_their_readers_and_block_nobody() {
    for shape in [SINGLE, THREE] {
        let (mut bed, sensor) = start(Config::new(shape));
        for _ in 0..30 {
            for topic in ["lab/1/a", "lab/1/b", "lab/1/c"] {
                bed.publish(sensor, message(topic, topic));
            }
        }
        bed.advance(WAIT);
        assert!(!files(&mut bed, 1).is_empty());
        for (name, denied, allowed) in
            [("a", ["lab/1/b", "lab/1/c"], "lab/1/a"), ("b", ["lab/1/a", "lab/1/c"], "lab/1/b")]
        {
            bed.permissions = denying(Action::Subscribe, &denied);
            let member = join(&mut bed, name);
            assert_eq!(received(&mut bed, member), [allowed; 30]);
        }
        bed.advance(WAIT);
        let declines = bed.events.len();
        bed.advance(WAIT);
        assert_eq!(bed.events.len(), declines, "a message circles between the members");
        bed.permissions = Permissions::all();
        assert_eq!(bed.payloads_of("worker 0"), ["lab/1/c"; 30]);
    }
}

#[test]
fn backlog_survives_a_backup() {
    let (mut source, sensor) = start(Config::new(THREE));
    let member = join_with(&mut source, "member", 1, QOS1);
    publish_readings(&mut source, sensor, 0..100);
    source.drop_connection(member);
    let mut target = source.restored_on(SINGLE);
    let newcomer = join(&mut target, "newcomer");
    assert_eq!(received(&mut target, newcomer), readings(1..100));
    assert_eq!(target.payloads_of("member"), readings(0..1));
}

#[test]
fn upgrade_moves_the_shares_of_absent_members_to_the_group() {
    let (mut bed, sensor) = start(Config { max_level: FeatureLevel::new(3), ..Config::new(SINGLE) });
    publish_readings(&mut bed, sensor, 0..100);
    bed.config.max_level = FeatureLevel::NEWEST;
    bed.restart();
    bed.check();
    let newcomer = join(&mut bed, "newcomer");
    assert_eq!(received(&mut bed, newcomer), readings(0..100));
}
