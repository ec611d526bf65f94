//! Silence alerts on members whose wall clocks are wrong or stepped.

use broker_core::ids::NodeId;
use broker_core::internal::activity::{ActivityTracker, AntiEntropyCursor, SilenceRule, TABLE_BYTES_MAX};
use broker_core::time::Instant;
use quorate_testbed::prelude::*;

const EPOCH_MS: u64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;

fn at(second: u64) -> Instant {
    Instant::from_millis(1_000 * second)
}

fn wall_ms(second: u64, error_ms: i64) -> u64 {
    (EPOCH_MS + 1_000 * second).saturating_add_signed(error_ms)
}

/// A member that boots at `second`, with a rule for pauses of 25 s.
fn member(node: u32, second: u64, error_ms: i64) -> ActivityTracker {
    let mut activity = ActivityTracker::new(NodeId(node), second, TABLE_BYTES_MAX);
    activity.synchronize(at(second), wall_ms(second, error_ms), 1);
    activity.set_silence_rules(vec![SilenceRule {
        filter: topic_filter("lab/+"),
        except: Vec::new(),
        after_ms: 25_000,
        since_ms: EPOCH_MS,
    }]);
    activity
}

fn first_message(member: &mut ActivityTracker, topic: &str, second: u64) {
    member.silence.on_copy(topic, member.clock.now_ms(at(second)));
}

fn silent(member: &ActivityTracker, second: u64) -> Vec<String> {
    let report = member.silence.evaluate(member.clock.now_ms(at(second)), u64::MAX, &|_| false);
    report.silent.iter().map(|silent| silent.topic.to_string()).collect()
}

#[test]
fn a_step_neither_hastens_nor_delays_an_alert() {
    for step_ms in [8 * HOUR_MS, -8 * HOUR_MS] {
        let mut node = member(1, 0, 0);
        first_message(&mut node, "lab/1", 5);
        assert_eq!(node.synchronize(at(10), wall_ms(10, step_ms), 1), Some(step_ms));
        assert!(silent(&node, 29).is_empty());
        assert_eq!(silent(&node, 30), ["lab/1"]);
    }
}

#[test]
fn a_wrong_member_follows_the_majority_despite_a_broken_link() {
    for error_ms in [HOUR_MS, -HOUR_MS] {
        let (mut reporter, mut relay, mut wrong) = (member(1, 0, 0), member(2, 0, 0), member(3, 0, error_ms));
        first_message(&mut wrong, "lab/3", 1);
        let now = at(2);
        assert!(!wrong.clock.agrees_with(now, reporter.clock.now_ms(now)));
        relay.clock.merge(&reporter.clock.samples(now, wall_ms(2, 0)), now, now);
        wrong.clock.merge(&relay.clock.samples(now, wall_ms(2, 0)), now, now);
        assert_eq!(wrong.synchronize(now, wall_ms(2, error_ms), 3), Some(-error_ms));
        reporter.import(&wrong.export(&mut AntiEntropyCursor::default())).expect("intact");
        assert!(silent(&reporter, 25).is_empty());
        assert_eq!(silent(&reporter, 26), ["lab/3"]);
    }
}

#[test]
fn the_correction_of_a_boot_clock_leaves_the_loaded_records_in_place() {
    for error_ms in [HOUR_MS, -HOUR_MS, -8_000, -EPOCH_MS.cast_signed()] {
        let (mut before, mut node) = (member(1, 0, 0), member(1, 10, error_ms));
        first_message(&mut before, "lab/old", 1);
        node.import(&before.export(&mut AntiEntropyCursor::default())).expect("intact");
        node.on_loaded(at(10));
        node.synchronize(at(10), wall_ms(10, error_ms), 1);
        first_message(&mut node, "lab/new", 11);
        node.synchronize(at(12), wall_ms(12, 0), 1);
        let alerts = [25, 26, 35, 36].map(|second| silent(&node, second).join(" "));
        assert_eq!(alerts, ["", "lab/old", "lab/old", "lab/old lab/new"], "{error_ms}");
    }
}
