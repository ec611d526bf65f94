//! The state that a restore reproduces, and its refusals and interruptions.

use broker_core::internal::admin::{AdminApi as _, AdminCommand, AdminOutcome, SettingsChange};
use broker_core::internal::backup::{BackupError, verify};
use quorate_testbed::START;
use quorate_testbed::prelude::*;

const READINGS: usize = 60;

/// A broker to back up, with two offline subscribers, their queues, retained messages and a setting.
pub(super) fn populated(shape: ClusterSize) -> Testbed {
    let mut bed = Testbed::new(shape);
    bed.add_absent_subscriber("logger", "lab/#");
    bed.add_absent_subscriber("door", "lab/0");
    let sensor = bed.connect("sensor", false);
    for n in 0..READINGS {
        bed.publish(sensor, retained(&format!("lab/{}", n % 6), &format!("{n:03}")));
    }
    let entries = vec![("user/alice".to_owned(), Some("hash".into()))];
    bed.execute(AdminCommand::ChangeSettings(SettingsChange { expected_revision: None, entries }))
        .expect("committed");
    bed
}

/// Checks that `target` has the state of [`populated`].
pub(super) fn assert_is_populated(target: &mut Testbed) {
    assert_eq!(target.node(1).settings().get("user/alice").map(|hash| &hash[..]), Some(&b"hash"[..]));
    let sensor = target.connect("sensor", true);
    target.publish(sensor, message("lab/0", "new"));
    let logger = target.connect("logger", true);
    let mut delivered = target.drain(logger);
    // The sort is stable, so it keeps the order of arrival within each topic.
    delivered.sort_by(|one, other| one.topic.cmp(&other.topic));
    let of_topic = |topic| (topic..READINGS).step_by(6).map(|n| format!("{n:03}"));
    let first: Vec<String> = of_topic(0).chain(["new".to_owned()]).collect();
    let all: Vec<String> = first.iter().cloned().chain((1..6).flat_map(of_topic)).collect();
    assert_eq!(payloads(&delivered), all);
    assert_eq!(target.payloads_of("door"), first);
    let viewer = target.connect("viewer", false);
    target.subscribe(viewer, "lab/5");
    assert_eq!(target.drain_payloads(viewer), ["059"]);
    target.check();
}

#[test]
fn state_moves_between_any_two_shapes_and_survives_a_restart() {
    for (from, to) in [(SINGLE, SINGLE), (SINGLE, THREE), (THREE, THREE), (THREE, FIVE), (FIVE, SINGLE)] {
        let file = populated(from).backup();
        let mut target = Testbed::with(to, |config| config.snapshot_log_bytes = 512);
        let counts = target.restore(&file).expect("restored").summary.counts;
        assert_eq!((counts.sessions, counts.queued, counts.retained), (3, 70, 6), "{from:?} to {to:?}");
        target.restart();
        assert_is_populated(&mut target);
    }
}

#[test]
fn restore_continues_after_an_interruption_at_every_step() {
    let file = populated(THREE).backup();
    for (shape, steps) in [(SINGLE, 5), (ClusterSize::cluster(3, 2, 3), 9)] {
        for calls in 0..steps {
            let mut target = Testbed::new(shape);
            target.backup_calls.left = Some(calls);
            assert!(matches!(target.restore(&file), Err(BackupError::Cluster(_))), "after {calls} calls");
            target.restart();
            target.backup_calls.left = None;
            target.restore(&file).expect("the second attempt succeeds");
            assert_is_populated(&mut target);
        }
    }
}

#[test]
fn lost_responses_neither_drop_nor_repeat_records() {
    let mut source = populated(THREE);
    source.backup_calls.lose_every = 5;
    let file = source.backup();
    let mut target = Testbed::new(FIVE);
    target.backup_calls.lose_every = 2;
    target.restore(&file).expect("restored");
    assert_is_populated(&mut target);
}

#[test]
fn retried_batch_of_messages_is_loaded_once() {
    let mut source = Testbed::new(SINGLE);
    source.add_absent_subscriber("logger", "camera");
    let camera = source.connect("camera", false);
    // These messages fill several restore batches, and only the first batch begins with their session.
    (0..8).for_each(|_| source.publish(camera, message("camera", &"x".repeat(100_000))));
    let mut target = Testbed::new(SINGLE);
    target.backup_calls.lose_every = 2;
    target.restore(&source.backup()).expect("restored");
    assert_eq!(target.payloads_of("logger").len(), 8);
}

#[test]
fn clients_are_refused_until_an_interrupted_restore_is_finished() {
    let (file, other) = (populated(SINGLE).backup(), populated(THREE).backup());
    for (shape, calls) in [(SINGLE, 4), (THREE, 13)] {
        let mut target = Testbed::new(shape);
        let watcher = target.connect_with(clean("watcher"));
        target.backup_calls.left = Some(calls);
        target.restore(&file).expect_err("interrupted");
        assert!(matches!(target.next(watcher), Some(Packet::Disconnect(_))));
        assert_eq!(target.try_connect(durable("logger")).reason, ReasonCode::ServerUnavailable);
        assert!(target.health(1).why_unready().is_some_and(|why| why.contains("quorate restore")));
        target.backup_calls.left = None;
        let other = with_other_id(&other);
        assert!(matches!(target.restore(&other), Err(BackupError::OtherRestore)));
        assert!(target.restore(&file).expect("finished").is_resumed);
        assert!(matches!(target.restore(&file), Err(BackupError::AlreadyRestored)));
        target.advance(Duration::from_secs(1));
        assert_eq!(target.health(1).why_unready(), None);
        assert_is_populated(&mut target);
    }
}

/// A backup of the same state with another ID.
fn with_other_id(file: &[u8]) -> Vec<u8> {
    let mut copy = Testbed::new(SINGLE);
    copy.restore(file).expect("restored");
    copy.advance(Duration::from_secs(60));
    copy.backup()
}

#[test]
fn target_with_data_is_refused_and_keeps_serving() {
    let file = populated(SINGLE).backup();
    let mut target = Testbed::new(THREE);
    target.add_absent_subscriber("resident", "a");
    assert!(matches!(target.restore(&file), Err(BackupError::TargetHasData { sessions: 1, retained: 0 })));
    assert_eq!(target.node(1).settings().revision(), 0);
    for client_id in ["logger", "door", "sensor", "other"] {
        target.connect(client_id, false);
    }
}

#[test]
fn limits_of_the_target_drop_nothing() {
    let file = populated(THREE).backup();
    let mut target = Testbed::with(SINGLE, |config| {
        (config.limits.queue_messages_max, config.limits.retained_messages_max) = (5, 1);
    });
    target.restore(&file).expect("restored");
    assert_eq!(target.payloads_of("logger").len(), READINGS);
    assert_eq!(verify(&target.backup()[..], drop).expect("intact").counts.retained, 6);
}

#[test]
fn message_in_many_queues_is_stored_once() {
    let mut source = Testbed::new(SINGLE);
    (0..50).for_each(|n| source.add_absent_subscriber(&format!("device{n}"), "firmware"));
    let server = source.connect("server", false);
    source.publish(server, message("firmware", &"x".repeat(100_000)));
    let file = source.backup();
    assert!(file.len() < 110_000, "{} bytes", file.len());
    assert_eq!(verify(&file[..], drop).expect("intact").counts.queued, 50);
}

#[test]
fn messages_expire_in_the_file_but_sessions_do_not() {
    let mut source = Testbed::new(THREE);
    let logger = source.subscriber(durable_for("logger", 100), "a");
    source.drop_connection(logger);
    let sensor = source.connect("sensor", false);
    for seconds in [600, 7_200] {
        source.publish(sensor, expiring("a", &seconds.to_string(), seconds));
    }
    source.advance(Duration::from_secs(40));
    let file = source.backup();
    let an_hour_later = || {
        let mut target =
            Testbed::with(SINGLE, |config| config.wall_at_zero = START + Duration::from_secs(3_640));
        target.restore(&file).expect("restored");
        target
    };
    let mut target = an_hour_later();
    target.advance(Duration::from_secs(55));
    let logger = target.connect("logger", true);
    let [delivered] = &target.drain(logger)[..] else { panic!("one message is left") };
    let left = delivered.properties.message_expiry_s.expect("it expires");
    assert!((3_500..3_510).contains(&left), "{left} s are left");
    let mut target = an_hour_later();
    target.advance(Duration::from_secs(65));
    target.connect("logger", false);
}

#[test]
fn wills_follow_the_restored_messages_unless_their_client_returns_in_time() {
    let mut source = Testbed::new(THREE);
    source.add_absent_subscriber("monitor", "status/#");

    for (connect, delay_s) in [(clean("clean"), 0), (durable("lost"), 30), (durable("back"), 30)] {
        let (name, topic) = (connect.client_id.to_string(), format!("status/{}", connect.client_id));
        let conn = source.connect_with(with_will(will(&topic, &format!("{name} offline"), delay_s), connect));
        source.publish(conn, message(&topic, &format!("{name} online")));
    }
    let mut target = Testbed::new(SINGLE);
    assert_eq!(target.restore(&source.backup()).expect("restored").summary.counts.wills, 3);
    target.connect("back", true);
    target.advance(Duration::from_secs(40));
    let mut delivered = target.resume("monitor");
    delivered[..3].sort();
    assert_eq!(delivered, ["back online", "clean online", "lost online", "clean offline", "lost offline"]);
}

#[test]
fn session_keeps_its_owner() {
    let as_user = |user: &str| Connect { user_name: Some(user.into()), ..durable("device") };
    let mut source = Testbed::new(SINGLE);
    source.connect_with(as_user("alice"));
    let mut target = source.restored_on(THREE);
    assert_eq!(target.try_connect(as_user("bob")).reason, ReasonCode::NotAuthorized);
    assert!(target.try_connect(as_user("alice")).session_present);
    let deleted = target.execute(AdminCommand::DeleteSessionsOf { user: "alice".into() });
    assert_eq!(deleted, Ok(AdminOutcome::Deleted { sessions: 1 }));
    assert_eq!(target.try_connect(as_user("bob")).reason, ReasonCode::Success);
    target.check();
}

#[test]
fn share_of_a_clean_member_goes_to_a_durable_member() {
    let mut source = Testbed::new(THREE);
    source.add_absent_subscriber("durable", "$share/workers/jobs");
    source.subscriber(clean("clean"), "$share/workers/jobs");
    let producer = source.connect("producer", false);
    ["1", "2", "3"].into_iter().for_each(|job| source.publish(producer, message("jobs", job)));
    let mut target = source.restored_on(FIVE);
    assert_eq!(target.payloads_of("durable"), ["1", "2", "3"]);
}
