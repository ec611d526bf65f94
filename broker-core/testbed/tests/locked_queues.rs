//! Withdrawing a read permission locks a backlog, and undoing the change delivers it.

use broker_core::auth::{Action, Permissions};
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::internal::admin::{AdminApi as _, AdminCommand, AdminOutcome};
use broker_core::internal::backlog::Overflow;
use broker_core::{Broker as _, FeatureLevel};
use quorate_testbed::prelude::*;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

const WAIT: Duration = Duration::from_secs(2);
const GROUP: &str = "$share/store/lab/#";
const NONE: [&str; 0] = [];

fn without_freezer() -> Permissions {
    denying(Action::Subscribe, &["lab/freezer"])
}

/// Changes the permissions of all clients, as a driver does.
fn set_rules(bed: &mut Testbed, permissions: Permissions) {
    bed.permissions = permissions.clone();
    let (permissions, now) = (Arc::new(permissions), bed.now);
    for node in bed.running() {
        for client in bed.node(node).connected() {
            bed.node_mut(node).set_permissions(client.conn, Some(permissions.clone()));
        }
        bed.node_mut(node).review_absent_sessions(now, &|_, _| Some(permissions.clone()));
        bed.wake(node);
    }
    bed.advance(WAIT);
}

fn readings(topic: &str, numbers: Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("{topic} {number}")).collect()
}

fn publish_readings(bed: &mut Testbed, topic: &str, numbers: Range<u32>) {
    let sensor = bed.connect_at(1, clean("sensor"));
    for reading in readings(topic, numbers) {
        bed.publish_qos2(sensor, message(&format!("lab/{topic}"), &reading));
    }
    bed.drop_connection(sensor);
}

/// Connects the logger with a window that is much smaller than its backlog.
fn resume(bed: &mut Testbed) -> ConnId {
    let node = *bed.running().last().expect("a node runs");
    bed.connect_at(node, with_receive_max(2, durable("logger")))
}

fn locked(bed: &mut Testbed) -> Vec<String> {
    bed.advance(WAIT);
    bed.check();
    let browsers = bed.nodes().map(|(_, node)| NodeBrowser::of(node, bed.now).expect("a node"));
    let names: BTreeSet<String> = browsers.flat_map(|it| Vec::from_iter(it.locked_queues())).collect();
    names.into_iter().collect()
}

/// An absent logger with 60 readings of the freezer, some of them on disk, to which it has then lost access.
fn locked_backlog(shape: ClusterSize, filter: &str) -> Testbed {
    let mut bed = Testbed::new(shape);
    bed.add_absent_subscriber("logger", filter);
    publish_readings(&mut bed, "freezer", 0..60);
    set_rules(&mut bed, without_freezer());
    bed
}

#[test]
fn a_connected_client_gets_its_backlog_when_the_withdrawal_is_undone() {
    for shape in [SINGLE, THREE] {
        for (filter, name) in [("lab/#", "logger"), (GROUP, GROUP)] {
            let mut bed = locked_backlog(shape, filter);
            publish_readings(&mut bed, "freezer", 60..70);
            publish_readings(&mut bed, "door", 0..5);
            let logger = resume(&mut bed);
            assert_eq!(bed.drain_payloads(logger), readings("door", 0..5), "{filter}");
            publish_readings(&mut bed, "freezer", 70..80);
            publish_readings(&mut bed, "door", 5..10);
            assert_eq!(bed.drain_payloads(logger), readings("door", 5..10), "{filter}");
            assert_eq!(locked(&mut bed), [name]);

            set_rules(&mut bed, Permissions::all());
            publish_readings(&mut bed, "freezer", 80..85);
            let expected = [readings("freezer", 0..60), readings("freezer", 80..85)].concat();
            assert_eq!(bed.drain_payloads(logger), expected, "{filter}");
            assert_eq!(locked(&mut bed), NONE);
        }
    }
}

#[test]
fn locked_messages_precede_later_ones_across_reconnects_and_restarts() {
    for shape in [SINGLE, THREE] {
        let mut bed = locked_backlog(shape, "lab/#");
        assert_eq!(locked(&mut bed), ["logger"], "the client need not connect");
        for _ in 0..2 {
            let logger = resume(&mut bed);
            assert_eq!(bed.drain_payloads(logger), NONE);
            bed.restart();
            bed.advance(Duration::from_secs(20));
            assert_eq!(locked(&mut bed), ["logger"]);
        }
        publish_readings(&mut bed, "freezer", 60..70);
        set_rules(&mut bed, Permissions::all());
        assert_eq!(locked(&mut bed), NONE);
        let logger = resume(&mut bed);
        let delivered = bed.drain(logger);
        assert_eq!(payloads(&delivered), readings("freezer", 0..70));
        assert!(delivered.iter().all(|publish| publish.properties.subscription_ids.is_empty()));
    }
}

#[test]
fn an_undo_in_the_middle_of_the_backlog_keeps_the_order() {
    let mut bed = Testbed::new(SINGLE);
    bed.add_absent_subscriber("logger", "lab/#");
    publish_readings(&mut bed, "freezer", 0..5);
    publish_readings(&mut bed, "door", 0..3);
    publish_readings(&mut bed, "freezer", 5..60);
    set_rules(&mut bed, without_freezer());
    // The unacknowledged readings of the door stop the delivery after the first five of the freezer are locked.
    let logger = resume(&mut bed);
    bed.advance(WAIT);
    set_rules(&mut bed, Permissions::all());
    let (freezer, door): (Vec<_>, _) =
        bed.drain_payloads(logger).into_iter().partition(|it| it.starts_with("freezer"));
    assert_eq!((freezer, door), (readings("freezer", 0..60), readings("door", 0..3)));
    assert_eq!(locked(&mut bed), NONE);
}

#[test]
fn a_standing_denial_locks_nothing() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        bed.permissions = without_freezer();
        let sensor = bed.connect_at(1, clean("sensor"));
        bed.publish(sensor, retained("lab/freezer", "retained"));
        bed.add_absent_subscriber("logger", "lab/#");
        publish_readings(&mut bed, "freezer", 0..30);
        publish_readings(&mut bed, "door", 0..2);
        assert_eq!(locked(&mut bed), NONE);
        let logger = resume(&mut bed);
        assert_eq!(bed.drain_payloads(logger), readings("door", 0..2));
        assert_eq!(locked(&mut bed), NONE);
        set_rules(&mut bed, Permissions::all());
        assert_eq!(bed.drain_payloads(logger), NONE);
    }
}

#[test]
fn a_clean_start_or_a_deletion_ends_a_lock() {
    let endings: [fn(&mut Testbed); 2] = [
        |bed| _ = bed.connect_at(1, clean("logger")),
        |bed| _ = bed.execute(AdminCommand::DeleteSession { client_id: "logger".into() }).expect("it exists"),
    ];
    for (shape, end) in [SINGLE, THREE].into_iter().flat_map(|shape| endings.map(|end| (shape, end))) {
        let mut bed = locked_backlog(shape, "lab/#");
        let logger = resume(&mut bed);
        assert_eq!(bed.drain_payloads(logger), NONE);
        end(&mut bed);
        assert_eq!(locked(&mut bed), NONE);
        let drops = bed
            .running()
            .into_iter()
            .flat_map(|node| Vec::from_iter(bed.health(node).drops().map(|it| it.1.count)));
        assert_eq!(drops.sum::<u64>(), 60);
    }
}

#[test]
fn a_backup_has_the_locked_messages() {
    for shape in [SINGLE, THREE] {
        let mut source = locked_backlog(shape, "lab/#");
        let logger = resume(&mut source);
        assert_eq!(source.drain_payloads(logger), NONE);
        let mut target = source.restored_on(shape);
        let logger = resume(&mut target);
        assert_eq!(target.drain_payloads(logger), readings("freezer", 0..60));
    }
}

#[test]
fn a_full_locked_queue_keeps_its_backlog_and_refuses_nobody() {
    for overflow in [Overflow::DropOldest, Overflow::Refuse, Overflow::RefuseIfAllFull] {
        for filter in ["lab/#", GROUP] {
            let mut bed = Testbed::with(SINGLE, |config| {
                config.limits.queue_messages_max = 10;
                config.backlog.is_unlimited = false;
                config.backlog.overflow = overflow;
            });
            bed.add_absent_subscriber("logger", filter);
            publish_readings(&mut bed, "freezer", 0..10);
            set_rules(&mut bed, without_freezer());
            publish_readings(&mut bed, "freezer", 10..15);
            publish_readings(&mut bed, "door", 0..5);
            set_rules(&mut bed, Permissions::all());
            let logger = resume(&mut bed);
            assert_eq!(bed.drain_payloads(logger), readings("freezer", 0..10), "{overflow:?} {filter}");
        }
    }
}

#[test]
fn a_rule_for_an_unused_topic_does_not_make_a_full_queue_on_disk_drop() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::with(shape, |config| {
            config.limits.queue_messages_max = 200;
            config.backlog.is_unlimited = false;
            config.backlog.overflow = Overflow::RefuseIfAllFull;
        });
        bed.add_absent_subscriber("logger", "lab/#");
        let sensor = bed.connect_at(1, clean("sensor"));
        let is_accepted = |bed: &mut Testbed| {
            bed.send(sensor, publish("lab/door", &"x".repeat(100), QOS1, 1));
            bed.advance(TICK);
            matches!(bed.next(sensor), Some(Packet::PubAck(ack)) if !ack.reason.is_error())
        };
        let accepted = (0..300).filter(|_| is_accepted(&mut bed)).count();
        assert!((1..300).contains(&accepted), "{accepted}");

        set_rules(&mut bed, without_freezer());
        assert_eq!(locked(&mut bed), ["logger"], "the topics on disk are unknown");
        assert!(!is_accepted(&mut bed), "{shape:?}");
        let logger = resume(&mut bed);
        assert_eq!(bed.drain_payloads(logger).len(), accepted);
    }
}

#[test]
fn only_a_session_of_the_named_owner_is_deleted() {
    let mut bed = Testbed::new(THREE);
    bed.connect_at(1, Connect { user_name: Some("alice".into()), ..durable("logger") });
    for (user, sessions) in [("bob", 0), ("alice", 1)] {
        let command = AdminCommand::DeleteOwnedSession { client_id: "logger".into(), user: user.into() };
        assert_eq!(bed.execute(command), Ok(AdminOutcome::Deleted { sessions }));
    }
}

#[test]
fn a_cluster_below_level_7_locks_nothing() {
    let mut bed = Testbed::with(THREE, |config| config.max_level = FeatureLevel::new(6));
    bed.add_absent_subscriber("logger", "lab/#");
    publish_readings(&mut bed, "freezer", 0..5);
    set_rules(&mut bed, without_freezer());
    let logger = resume(&mut bed);
    assert_eq!(bed.drain_payloads(logger), NONE);
    assert_eq!(locked(&mut bed), NONE);
    assert!(bed.node(1).shard_states().iter().all(|state| state.level() == FeatureLevel::new(6)));
}
