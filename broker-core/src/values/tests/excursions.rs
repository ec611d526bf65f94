//! Sequences of readings, and the findings that follow from them. A timer expires 5 s late, because of the commits.

use super::{Holder, START_MS, describe, door, freezer, measured, time};
use crate::archive::tail::TailPage;
use crate::values::{ActiveRule, RuleSet, SampleValue, ValueAlert, ValueRule};
use std::sync::Arc;

fn holder(rule: ValueRule, readings: &[(i64, &str)]) -> Holder {
    let mut holder = Holder::new(rule);
    readings.iter().for_each(|(now_s, payload)| holder.publish(*now_s, payload));
    holder
}

/// Publishes the samples of a freezer, each with its arrival, its measured time and its value.
fn timed(for_s: u32, samples: impl IntoIterator<Item = (i64, i64, i64)>) -> Holder {
    let mut holder = Holder::new(freezer(for_s));
    samples
        .into_iter()
        .for_each(|(now_s, time_s, celsius)| holder.publish(now_s, &measured(time_s, celsius)));
    holder
}

/// One sample a minute from 60 to 540 s, which is warm from 120 to 300 s. All arrive at 601 s.
fn buffer() -> impl DoubleEndedIterator<Item = (i64, i64, i64)> {
    (1..10).map(|minute| (601, minute * 60, if (2..=5).contains(&minute) { -50 - minute } else { -80 }))
}

#[test]
fn a_door_that_reports_only_changes_alerts_after_the_duration_and_is_reminded_of() {
    let mut holder = holder(door(300), &[(0, "CLOSED"), (10, "OPEN")]);
    assert_eq!([holder.at(314), holder.at(315)], ["", "out since 10"]);
    let stages = [2_114, 2_115, 3_915].map(|now_s| holder.report(now_s, true, &[]).current[0].stage);
    assert_eq!(stages, [0, 1, 2]);
    holder.publish(4_000, "CLOSED");
    assert_eq!(
        [4_024, 4_025, 4_324, 4_325].map(|it| holder.at(it)),
        ["out since 10", "past out 10..4000", "past out 10..4000", ""]
    );
}

#[test]
fn a_good_sample_restarts_the_duration() {
    let holder = holder(door(60), &[(0, "OPEN"), (59, "CLOSED"), (60, "OPEN")]);
    assert_eq!([holder.at(124), holder.at(125)], ["", "out since 60"]);
}

#[test]
fn a_value_near_the_limit_ends_its_excursion_only_after_half_an_hour() {
    let holder = timed(0, [(0, 0, -69), (60, 60, -71), (1_000, 1_000, -69), (1_060, 1_060, -71)]);
    assert_eq!([holder.at(2_864), holder.at(2_865)], ["out since 0", "past out 0..1060"]);
}

#[test]
fn a_warm_freezer_that_becomes_unreadable_has_not_recovered_even_after_a_restart() {
    let mut holder = timed(60, [(0, 0, -60)]);
    (1..100).for_each(|minute| holder.publish(minute * 60, r#"{"c":null}"#));
    assert_eq!(holder.at(6_000), "out since 0; unreadable since 60");
    let report = holder.restarted(6_000).report(6_000, true, &[ValueAlert::OutOfRange]);
    assert!(report.current.iter().any(|finding| finding.alert == ValueAlert::OutOfRange));
}

#[test]
fn an_excursion_in_a_buffer_is_reported_as_over_in_any_order() {
    let (first, live) = ([(0, 0, -80)], [(600, 600, -80)]);
    let orders = [
        Vec::from_iter(first.into_iter().chain(buffer()).chain([(601, 600, -80)])),
        Vec::from_iter(first.into_iter().chain(live).chain(buffer())),
        Vec::from_iter(first.into_iter().chain(live).chain(buffer().rev())),
    ];
    for (samples, until_s) in orders.into_iter().zip([360, 360, 300]) {
        let holder = timed(120, samples);
        assert!((602..621).all(|now_s| holder.at(now_s).is_empty()));
        assert_eq!(holder.at(621), format!("late out 120..{until_s}"));
        assert_eq!(
            holder.report(621, true, &[]).past[0].excursion.extreme,
            SampleValue::Number(-52.0, "".into())
        );
    }
    assert_eq!(timed(600, first.into_iter().chain(buffer())).at(700), "");
}

#[test]
fn a_batch_is_like_a_buffer_and_repeating_its_samples_reports_nothing_new() {
    let batch = |minutes: std::ops::Range<i64>| {
        let samples = minutes.map(|minute| measured(minute * 60, if minute == 2 { -50 } else { -80 }));
        format!("[{}]", Vec::from_iter(samples).join(","))
    };
    let mut holder = holder(freezer(0), &[(540, &batch(0..10))]);
    let first = holder.report(560, true, &[]);
    assert_eq!(describe(&first), "late out 120..180");
    holder.publish(600, &batch(1..11));
    assert_eq!(holder.report(700, true, &[]), first);
}

#[test]
fn a_buffer_that_ends_warm_alerts_and_counts_towards_the_duration() {
    let warm = || (1..10).map(|minute| (601, minute * 60, -60));
    let in_order = timed(300, [(0, 0, -80)].into_iter().chain(warm()));
    let after_live = timed(300, [(0, 0, -80), (600, 600, -60)].into_iter().chain(warm()));
    for holder in [in_order, after_live] {
        assert_eq!([holder.at(610), holder.at(621)], ["", "out since 60"]);
    }
}

#[test]
fn old_good_samples_do_not_end_an_excursion() {
    let in_burst = timed(0, [(600, 600, -60), (601, 100, -80), (601, 200, -80)]);
    let alone = timed(0, [(600, 600, -60), (660, 100, -80)]);
    assert_eq!([in_burst.at(1_000), alone.at(1_000)], ["out since 600", "out since 600"]);
}

#[test]
fn a_sensor_whose_clock_is_set_back_or_stands_still_alerts_and_recovers() {
    for period_s in [1, 10, 60] {
        let samples = (1..=600 / period_s).map(|it| it * period_s);
        let stepped = samples.map(|now_s| (now_s, now_s - 3_600, if now_s <= 300 { -60 } else { -80 }));
        let all = Vec::from_iter([(0, 0, -80)].into_iter().chain(stepped));
        let until =
            |end_s| timed(60, all.iter().copied().filter(|it| it.0 <= end_s)).report(end_s, true, &[]);
        assert_eq!([until(150).current.len(), until(600).current.len()], [1, 0], "{period_s}");
    }
    assert_eq!(timed(60, [(0, 0, -80), (100, -3_500, -60)]).at(165), "out since -3500");
    assert_eq!(timed(60, (0..90).map(|now_s| (now_s, 0, -60))).at(90), "out since 0");
}

#[test]
fn a_holder_that_may_be_stale_reports_only_fresh_violations() {
    let mut holder = holder(door(0), &[(0, "OPEN")]);
    let stale = |holder: &Holder, now_s| describe(&holder.report(now_s, false, &[]));
    assert_eq!([stale(&holder, 15), stale(&holder, 16)], ["out since 0", ""]);
    holder.publish(100, "CLOSED");
    assert_eq!([stale(&holder, 101), stale(&holder, 200)], ["", ""]);
}

#[test]
fn a_backlog_is_dated_by_its_arrivals_so_that_it_revives_no_alert() {
    let mut late = Holder::new(door(0));
    for row in &holder(door(0), &[(0, "OPEN"), (10, "CLOSED")]).rows {
        late.monitor.on_row(row, crate::values::MonitorTime { age_ms_max: 100_000, ..time(100) });
    }
    assert_eq!(late.at(100), "past out 0..10");
}

#[test]
fn a_new_rule_alerts_for_an_old_reading_but_not_for_an_excursion_that_was_over() {
    assert_eq!(holder(door(300), &[(-86_400, "OPEN")]).restarted(0).at(0), "out since -86400");
    assert_eq!(timed(0, [(-60, -60, -60), (-5, -5, -71)]).restarted(0).at(0), "");
}

#[test]
fn a_reading_from_a_fast_clock_does_not_hide_its_successors_after_a_restart() {
    let mut holder = holder(door(0), &[(86_400, "CLOSED"), (10, "OPEN")]);
    holder.rows.reverse();
    assert_eq!(holder.restarted(20).at(20), "out since 10");
}

#[test]
fn a_load_keeps_the_rows_that_arrive_meanwhile_and_forgets_deleted_ones() {
    let mut holder = holder(door(0), &[(0, "CLOSED"), (10, "OPEN")]);
    let set = RuleSet { rules: holder.monitor.rules().to_vec(), unreadable: 0 };
    let queued = Vec::from_iter(holder.rows.iter().map(|row| (row.clone(), time(10))));
    let page = TailPage { rows: holder.rows[..1].to_vec(), next: None };
    holder.monitor.load(&set, (None, &page), &queued, time(11));
    assert_eq!(holder.at(11), "out since 10");
    holder.monitor.load(&set, (None, &TailPage::default()), &[], time(12));
    assert_eq!(holder.at(12), "");
}

#[test]
fn another_rule_keeps_the_state_of_the_first() {
    let mut holder = holder(door(0), &[(0, "OPEN")]);
    let rules = [freezer(0), door(0)].map(|rule| Arc::new(ActiveRule::new(rule, START_MS).unwrap()));
    assert_eq!(holder.monitor.set_rules(rules.to_vec()), rules[..1]);
    assert_eq!(holder.at(10), "out since 0");
    holder.monitor.set_rules(rules[..1].to_vec());
    assert_eq!(holder.at(10), "");
}
