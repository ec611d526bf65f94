//! Reduces one number of an archived topic to the points of a plot. It reads payloads as the export does.

use super::cell::Cell;
use super::fields::{FieldColumns, walk};
use super::time::TimeRange;
use super::{payload, senml};
use crate::archive::gap_union::union;
use crate::archive::readings::KeyRange;
use crate::archive::tables::Topic;
use crate::archive::{ArchiveReader, FileError};
use quorate_common::admin_types::archive::{Plot, PlotPoint, PlotQuery};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};

const STEPS_DEFAULT: u16 = 1_000;
const STEPS_MAX: u16 = 4_000;
/// The fields are those of this many readings.
const SAMPLED_READINGS: usize = 16;
const FIELDS_MAX: usize = 200;
const UNIT_CHARS_MAX: usize = 12;

/// Plots the readings of `query` in `range`, unless `is_wanted` becomes false.
///
/// # Errors
/// If the file is unreadable or damaged.
pub fn plot(
    view: &ArchiveReader,
    query: &PlotQuery,
    range: TimeRange,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Plot, FileError> {
    let gaps_before = view.gaps_between(0, range.until_ms)?;
    let mut plot = read_points(view, query, range, is_wanted)?;
    plot.gaps = union(gaps_before, view.gaps_between(0, range.until_ms)?);
    // Without a start in the query, only the rows determine the start of the plot.
    let since_ms = plot.since_ms;
    plot.gaps.retain(|gap| gap.overlap_ms(since_ms, range.until_ms) > 0);
    Ok(plot)
}

/// The plot without its gaps.
fn read_points(
    view: &ArchiveReader,
    query: &PlotQuery,
    range: TimeRange,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Plot, FileError> {
    let topics = view.read(|tables| tables.topics())?;
    let topic =
        topics.iter().find(|(_, name)| *name == query.topic).map(|(id, name)| Topic { id: *id, name });
    let period = topic.map(|topic| view.read(|tables| tables.period(topic))).transpose()?.flatten();
    let (first_ms, last_ms) = period.unzip();
    let since_ms = if range.since_ms == i64::MIN { first_ms.unwrap_or(0) } else { range.since_ms };
    let until_ms = if range.until_ms == i64::MAX { last_ms.unwrap_or(0) + 1 } else { range.until_ms };
    let until_ms = until_ms.max(since_ms + 1);
    let steps = i64::from(query.steps.unwrap_or(STEPS_DEFAULT).clamp(1, STEPS_MAX));
    let mut plot =
        Plot { since_ms, until_ms, step_ms: (until_ms - since_ms + steps - 1) / steps, ..Plot::default() };

    let Some((topic, (first_ms, last_ms))) = topic.zip(period) else { return Ok(plot) };
    let period = since_ms.max(first_ms)..until_ms.min(last_ms + 1);
    for payload in latest_payloads(view, topic, period.clone())?.iter().rev() {
        add_fields(payload, &mut plot.fields);
    }

    let Some(field) = &query.field else { return Ok(plot) };
    let (mut column, mut skipped) = (FieldColumns::named(std::slice::from_ref(field)), 0_u64);
    view.scan(topic, KeyRange::of(period), &mut |reading| {
        match value(reading.payload, field, &mut column) {
            Some(value) => add_value(&mut plot, reading.key.0, value),
            None => skipped += 1,
        }
        if is_wanted() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    plot.warnings.extend((skipped > 0).then(|| match skipped {
        1 => "1 reading has no number in this field".to_owned(),
        _ => format!("{skipped} readings have no number in this field"),
    }));
    Ok(plot)
}

/// The last few payloads of `period`. A topic can only be read forwards, so this reads ever earlier parts.
fn latest_payloads(
    view: &ArchiveReader,
    topic: Topic<'_>,
    period: Range<i64>,
) -> Result<VecDeque<Vec<u8>>, FileError> {
    let (mut latest, mut end_ms, mut length_ms) = (VecDeque::new(), period.end, 1_000);
    while latest.len() < SAMPLED_READINGS && end_ms > period.start {
        let (start_ms, mut found) = (period.start.max(end_ms - length_ms), VecDeque::new());
        view.scan(topic, KeyRange::of(start_ms..end_ms), &mut |reading| {
            found.push_back(reading.payload.to_vec());
            found.drain(..(found.len() + latest.len()).saturating_sub(SAMPLED_READINGS));
            ControlFlow::Continue(())
        })?;
        found.append(&mut latest);
        (latest, end_ms, length_ms) = (found, start_ms, 2 * length_ms);
    }
    Ok(latest)
}

fn add_value(plot: &mut Plot, time_ms: i64, value: f64) {
    let step = |time_ms: i64| (time_ms - plot.since_ms) / plot.step_ms;
    match plot.points.last_mut() {
        Some(last) if step(last.time_ms) == step(time_ms) => {
            (last.min, last.max, last.count) = (last.min.min(value), last.max.max(value), last.count + 1);
            // Dividing first cannot overflow.
            last.mean += value / last.count as f64 - last.mean / last.count as f64;
        }
        _ => plot.points.push(PlotPoint { time_ms, min: value, max: value, mean: value, count: 1 }),
    }
}

/// The number in `field`, or in the whole payload if the name is empty.
fn value(payload: &[u8], field: &str, column: &mut FieldColumns) -> Option<f64> {
    let text = text(payload)?;
    let cell = Cell::from_payload(&text);
    if field.is_empty() {
        return number(&cell);
    }
    let json = payload::json(&cell)?;
    let pack = senml::resolve(&json);
    number(&column.extract([&*json].into_iter().chain(pack.as_ref().map(|pack| &*pack.json))).cells[0])
}

/// Appends the new numeric fields of `payload`, in its order.
fn add_fields(payload: &[u8], fields: &mut Vec<String>) {
    let Some(text) = text(payload) else { return };
    let cell = Cell::from_payload(&text);
    let mut found = Vec::from_iter(number(&cell).map(|_| (0, String::new())));
    if let Some(json) = payload::json(&cell) {
        let pack = senml::resolve(&json);
        walk(pack.as_ref().map_or(&json, |pack| &pack.json), &mut |name, child| {
            found.extend(
                number(&Cell::from_json(child.json)).map(|_| (child.json.as_ptr().addr(), name.to_owned())),
            );
            found.len() < FIELDS_MAX
        });
    }
    found.sort();
    for (_, name) in found {
        if fields.len() < FIELDS_MAX && !fields.contains(&name) {
            fields.push(name);
        }
    }
}

fn text(payload: &[u8]) -> Option<Cow<'_, str>> {
    let exact =
        payload::as_text(payload::without_padding(payload)).map(|it| it.trim_start_matches('\u{feff}'));
    exact.map(Cow::Borrowed).or_else(|| payload::repair_json(payload).map(Cow::Owned))
}

fn number(cell: &Cell<'_>) -> Option<f64> {
    match cell.text()?.trim() {
        "true" => Some(1.0),
        "false" => Some(0.0),
        text => {
            text.parse().ok().or_else(|| without_unit(text)?.parse().ok()).filter(|it: &f64| it.is_finite())
        }
    }
}

/// The number of a text such as `619 ppm` or `21.5°C`.
fn without_unit(text: &str) -> Option<&str> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && !"+-.".contains(it))?);
    let is_unit = unit.chars().count() <= UNIT_CHARS_MAX && !unit.contains(|it: char| it.is_ascii_digit());
    is_unit.then_some(number)
}

#[cfg(test)]
mod tests {
    use super::{FieldColumns, value};

    #[test]
    fn a_number_may_have_a_unit() {
        let plain = |text: &str| value(text.as_bytes(), "", &mut FieldColumns::named(&[]));
        assert_eq!(["619 ppm", "-21.5°C", "1e3", "true"].map(plain), [619.0, -21.5, 1e3, 1.0].map(Some));
        assert_eq!(
            ["21,5", "12:30", "2027-01-31", "1.2.3", "NaN", "3 doors are open now"].map(plain),
            [None; 6]
        );
    }
}
