//! Splits a message with readings of several times into its parts.
//!
//! | payload | parts |
//! |---|---|
//! | `[{"ts":T1,"g":1},{"ts":T2,"g":2}]` | each object |
//! | `[[T1,1],[T2,2]]` | `1` and `2`; longer tuples give arrays |
//! | `{"id":7,"log":[{"ts":T1,"g":1}]}` | `{"log":{"ts":T1,"g":1}}`, and `{"id":7}` at the time of the message |
//! | a SenML pack with several times | a pack for each run of records with one time |
//!
//! A list is a batch if one of its elements has a plausible time. An element whose time is missing or not accepted gets the
//! time at which the message was seen.

use crate::json::children;
use crate::text::with_json;
use crate::{FieldRole, RawReading, senml, time};
use std::borrow::Cow;

/// Each part repeats the key of its list.
const KEY_BYTES_MAX: usize = 128;
/// A tuple has a time and a few values. Its first number is a value itself, unless it is within a year of the arrival.
const TUPLE_LEN_MAX: usize = 64;
const TUPLE_ERROR_MS_MAX: u64 = 365 * 86_400_000;
/// A smaller SenML time is relative to the sending.
const SENML_ABSOLUTE_FROM_S: f64 = (1 << 28) as f64;

/// Receives the time and the payload of a part.
type PartVisitor<'a> = dyn FnMut(i64, &str) + 'a;

impl RawReading<'_> {
    /// Calls `visit` with the time and the payload of each part, and returns whether this reading is a batch.
    pub fn split(self, visit: &mut PartVisitor<'_>) -> bool {
        with_json(self.payload, |json| Some(split(self, json, visit))).unwrap_or(false)
    }
}

pub(crate) fn split(reading: RawReading<'_>, json: &str, visit: &mut PartVisitor<'_>) -> bool {
    if json.starts_with('{') {
        return json.contains('[') && split_object(reading, json, visit);
    }
    match senml_period(reading, json) {
        Some((first_ms, last_ms)) => first_ms < last_ms && split_senml(reading, json, visit),
        None => is_timed_list(reading, json) && split_list(reading, json, visit),
    }
}

fn split_object(reading: RawReading<'_>, json: &str, visit: &mut PartVisitor<'_>) -> bool {
    let (mut others, mut is_batch) = (String::new(), false);
    children(json, |key, value| {
        if is_batch_member(reading, key, value) {
            is_batch =
                split_list(reading, value, &mut |time_ms, part| visit(time_ms, &format!("{{{key}:{part}}}")));
        } else {
            others.extend([if others.is_empty() { "{" } else { "," }, key, ":", value]);
        }
    });
    if is_batch && !others.is_empty() {
        visit(reading.stated_ms(json).unwrap_or_else(|| reading.seen_ms()), &(others + "}"));
    }
    is_batch
}

/// A list such as that of a radio's gateways has times too, but no readings.
fn is_batch_member(reading: RawReading<'_>, key: &str, value: &str) -> bool {
    key.len() <= KEY_BYTES_MAX
        && is_timed_list(reading, value)
        && FieldRole::of(key) == FieldRole::Measurement
}

fn is_timed_list(reading: RawReading<'_>, json: &str) -> bool {
    let mut is_timed = false;
    if json.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['{', '['])) {
        let is_plausible = |element: &str| {
            let time_ms = timed(reading, element).0.filter(|time_ms| *time_ms >= time::PLAUSIBLE_FROM_MS);
            time_ms.is_some_and(|it| {
                element.starts_with('{') || it.abs_diff(reading.arrived_ms) <= TUPLE_ERROR_MS_MAX
            })
        };
        children(json, |_, element| is_timed = is_timed || is_plausible(element));
    }
    is_timed
}

/// Always returns true.
fn split_list(reading: RawReading<'_>, json: &str, visit: &mut PartVisitor<'_>) -> bool {
    let seen_ms = reading.seen_ms();
    children(json, |_, element| {
        let (time_ms, part) = timed(reading, element);
        visit(time_ms.filter(|it| reading.accepts(*it)).unwrap_or(seen_ms), &part);
    });
    true
}

/// Calls `visit` with the time that each element of a batch states.
pub(crate) fn claimed_times(reading: RawReading<'_>, json: &str, visit: &mut dyn FnMut(i64)) {
    let mut visit_list =
        |list| children(list, |_, element| timed(reading, element).0.into_iter().for_each(&mut *visit));
    if json.starts_with('{') {
        children(json, |key, value| {
            if is_batch_member(reading, key, value) {
                visit_list(value);
            }
        });
    } else if is_timed_list(reading, json) && !senml::records(json, &mut |_| {}) {
        visit_list(json);
    }
}

/// The stated time and the content of an object, or of a tuple that begins with its time.
fn timed<'a>(reading: RawReading<'_>, element: &'a str) -> (Option<i64>, Cow<'a, str>) {
    if !element.starts_with('[') {
        return (reading.claimed_ms(element), element.into());
    }
    let mut items = Vec::new();
    children(element, |_, item| items.extend((items.len() <= TUPLE_LEN_MAX).then_some(item)));
    match &items[..] {
        [time, value] => (time::parse(time), (*value).into()),
        [time, values @ ..] if (3..=TUPLE_LEN_MAX).contains(&items.len()) => {
            (time::parse(time), format!("[{}]", values.join(",")).into())
        }
        _ => (None, element.into()),
    }
}

/// The earliest and the latest time of a SenML pack.
pub(crate) fn senml_period(reading: RawReading<'_>, json: &str) -> Option<(i64, i64)> {
    let (mut first_ms, mut last_ms, seen_ms) = (i64::MAX, i64::MIN, reading.seen_ms());
    senml::records(json, &mut |record| {
        let time_ms = senml_ms(reading, seen_ms, record);
        (first_ms, last_ms) = (first_ms.min(time_ms), last_ms.max(time_ms));
    })
    .then_some((first_ms, last_ms))
}

fn split_senml(reading: RawReading<'_>, json: &str, visit: &mut PartVisitor<'_>) -> bool {
    let (mut part, mut part_ms, seen_ms) = (String::new(), 0, reading.seen_ms());
    senml::records(json, &mut |record| {
        let time_ms = senml_ms(reading, seen_ms, record);
        if time_ms != part_ms && !part.is_empty() {
            visit(part_ms, &(std::mem::take(&mut part) + "]"));
        }
        part_ms = time_ms;
        part.extend([if part.is_empty() { "[" } else { "," }, &record.to_json()]);
    });
    visit(part_ms, &(part + "]"));
    true
}

fn senml_ms(reading: RawReading<'_>, seen_ms: i64, record: &senml::SenmlRecord) -> i64 {
    let seconds: f64 = record.get("t").and_then(|time| time.parse().ok()).unwrap_or(0.0);
    let base_ms = if seconds < SENML_ABSOLUTE_FROM_S { seen_ms } else { 0 };
    Some(base_ms.saturating_add((seconds * 1e3).round() as i64))
        .filter(|it| reading.accepts(*it))
        .unwrap_or(seen_ms)
}
