//! Properties that hold for seeded sequences of readings.

use super::{Holder, describe, freezer, measured, time};
use crate::base::rng::Rng;
use crate::values::{ValueAlert, ValueReport};
use std::collections::BTreeSet;

const SEEDS: u64 = 60;

fn pick(rng: &mut Rng, choices: &[i64]) -> i64 {
    choices[rng.next_u64() as usize % choices.len()]
}

/// Readings whose values stay for a while, each with its arrival.
fn readings(rng: &mut Rng, values: &[i64], pauses_s: &[i64]) -> Vec<(i64, i64)> {
    let (mut now_s, mut value) = (0, values[0]);
    let mut next = |_| {
        now_s += pick(rng, pauses_s);
        value = if pick(rng, &[0, 0, 1]) == 1 { pick(rng, values) } else { value };
        (now_s, value)
    };
    (0..120).map(&mut next).collect()
}

fn alerts(report: &ValueReport) -> Vec<ValueAlert> {
    report.current.iter().map(|finding| finding.alert).collect()
}

#[test]
fn an_excursion_is_reported_exactly_from_its_duration_until_its_recovery() {
    for seed in 0..SEEDS {
        let rng = &mut Rng::from_seed(seed);
        let for_s = pick(rng, &[0, 30, 300]);
        let (mut holder, readings) =
            (Holder::new(freezer(for_s as u32)), readings(rng, &[-80, -60], &[6, 20, 200]));
        let (mut is_expected, mut changed_s, mut previous) = (false, 0, -80);
        for pair in readings.windows(2) {
            let [(now_s, value), (next_s, _)] = [pair[0], pair[1]];
            holder.publish(now_s, &measured(now_s, value));
            changed_s = if std::mem::replace(&mut previous, value) == value { changed_s } else { now_s };
            for at_s in now_s..=next_s {
                is_expected = match value {
                    -60 => is_expected || at_s - changed_s >= for_s,
                    _ => is_expected && at_s - changed_s < 20,
                };
                assert_eq!(
                    !holder.report(at_s + 5, true, &[]).current.is_empty(),
                    is_expected,
                    "seed {seed} at {at_s}"
                );
            }
        }
    }
}

#[test]
fn a_rebuilt_state_and_one_with_redeliveries_equal_the_live_one() {
    for seed in 0..SEEDS {
        let rng = &mut Rng::from_seed(seed);
        let rule = freezer(pick(rng, &[0, 30, 300]) as u32);
        let (mut live, mut repeating) = (Holder::new(rule.clone()), Holder::new(rule));
        for (now_s, value) in readings(rng, &[-80, -71, -60, 0], &[1, 10, 60, 400]) {
            let payload = if value == 0 { "error".to_owned() } else { measured(now_s, value) };
            live.publish(now_s, &payload);
            repeating.publish(now_s, &payload);
            for row in live.rows.iter().filter(|row| row.arrived_ms > time(now_s - 60).wall_ms) {
                repeating.monitor.on_row(row, time(now_s));
            }
            let at_s = now_s + pick(rng, &[0, 30, 3_000]);
            let expected = live.report(at_s, true, &[]);
            assert_eq!(repeating.report(at_s, true, &[]), expected, "seed {seed} at {at_s}");
            // A tail can lack the start of an excursion. Its alert then continues as long as the value is bad.
            let firing = alerts(&expected);
            let rebuilt = live.restarted(at_s).report(at_s, true, &firing);
            let found = BTreeSet::from_iter(alerts(&rebuilt));
            let violated =
                expected.current.iter().filter(|it| !it.is_recovering && value != -71 && value != -80);
            let is_right = violated.clone().all(|it| {
                found.contains(&it.alert) || (value == 0 && it.excursion.since_ms < time(at_s).recent_ms())
            }) && found.iter().all(|alert| firing.contains(alert));
            assert!(is_right, "seed {seed} at {at_s}: {} / {}", describe(&rebuilt), describe(&expected));
            if live.rows[0].arrived_ms >= time(at_s).recent_ms() {
                assert_eq!(rebuilt, expected, "seed {seed} at {at_s}");
            }
        }
    }
}

#[test]
fn a_hovering_value_causes_at_most_two_notifications_in_half_an_hour() {
    for seed in 0..SEEDS {
        let rng = &mut Rng::from_seed(seed);
        let (mut holder, delay_s) = (Holder::new(freezer(pick(rng, &[0, 30]) as u32)), pick(rng, &[0, 600]));
        let (mut was_firing, mut firings, mut late, mut at_s) = (false, 0, BTreeSet::new(), 0);
        for (now_s, value) in readings(rng, &[-69, -70, -72], &[5, 60, 600]) {
            while at_s < now_s {
                let report = holder.report(at_s, true, &[]);
                firings += i64::from(!report.current.is_empty() && !was_firing);
                was_firing = !report.current.is_empty();
                late.extend(
                    report.past.iter().filter(|it| it.excursion.is_late).map(|it| it.excursion.since_ms),
                );
                at_s += 5;
            }
            holder.publish(now_s, &measured(now_s - delay_s, value));
            assert!(firings.max(late.len() as i64) <= 1 + now_s / 1_800, "seed {seed}: {firings} by {now_s}");
        }
    }
}
