//! The samples that one reading has for a rule.

use super::rule::ValueRule;
use super::sample_value::{SampleValue, Verdict};
use crate::alerts::ReadingPosition;
use crate::archive::row::Row;
use quorate_samples::value::ValueOptions;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Sample {
    /// The measured time.
    pub(super) time_ms: i64,
    /// The arrival on this node's monotonic clock. It is negative before the node's start.
    pub(super) seen_ms: i64,
    pub(super) position: ReadingPosition,
    pub(super) value: SampleValue,
    pub(super) verdict: Verdict,
}

impl Sample {
    /// The time from the measurement to the arrival.
    pub(super) fn delay_ms(&self) -> i64 {
        self.position.arrived_ms - self.time_ms
    }
}

/// Parses `row` once, and returns the samples of each of the `rules`, sorted by time. Each rule gets at least one
/// sample, and of several with one time only the worst.
pub(super) fn samples_of(row: &Row, seen_ms: i64, rules: &[&ValueRule]) -> Vec<Vec<Sample>> {
    let position = ReadingPosition { arrived_ms: row.arrived_ms, offset: row.id };
    let sample = |rule: &ValueRule, time_ms, value| Sample {
        time_ms,
        seen_ms,
        position,
        verdict: rule.judge(&value),
        value,
    };
    let is_indexed = |rule: &&ValueRule| {
        rule.field.split('.').any(|part| part.starts_with(|first: char| first.is_ascii_digit()))
    };
    let options = ValueOptions { has_all_indexes: rules.iter().any(is_indexed), ..ValueOptions::default() };
    let (mut lists, mut latest_ms) = (vec![Vec::<Sample>::new(); rules.len()], None);
    row.raw().samples(options, &mut |time_ms, field, value| {
        latest_ms = latest_ms.max(Some(time_ms));
        for (rule, list) in rules.iter().zip(&mut lists).filter(|(rule, _)| rule.field == field) {
            let new = sample(rule, time_ms, SampleValue::of(value));
            match list.last_mut().filter(|last| last.time_ms == time_ms) {
                Some(last) if new.verdict > last.verdict => *last = new,
                Some(_) => {}
                None => list.push(new),
            }
        }
    });
    for (rule, list) in rules.iter().zip(&mut lists) {
        if list.is_empty() {
            list.push(sample(rule, latest_ms.unwrap_or(row.arrived_ms), SampleValue::Absent));
        }
        list.sort_by_key(|sample| sample.time_ms);
    }
    lists
}
