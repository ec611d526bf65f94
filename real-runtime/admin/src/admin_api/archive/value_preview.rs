//! Compares the last archived values with a rule, so that a mistake in it shows before it is needed.

use broker_core::internal::archive::Row;
use broker_core::internal::values::{ActiveRule, SampleValue, Verdict};
use quorate_common::admin_types::v1::values::{CurrentValue, ValuePreview, ValueState};
use quorate_recorder::archive::{ArchiveReader, FileError};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

const CHECKED_MAX: u64 = 2_000;
/// No further topic is checked after this time. A query has the lowest priority, so it is slow on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(5);
const LISTED_MAX: usize = 20;

/// The preview of `rule` at the time `now_ms`, for the topics that are `is_visible`.
pub(super) fn preview(
    view: &ArchiveReader,
    rule: &ActiveRule,
    is_visible: &dyn Fn(&str) -> bool,
    now_ms: i64,
) -> Result<ValuePreview, FileError> {
    let (mut preview, mut fields, mut has_field, mut problem) =
        (ValuePreview::default(), BTreeSet::new(), false, None);
    let mut doubt = None;
    // The thread runs outside the runtime's clock.
    let began = Instant::now();
    let total = view.last_rows(&|topic| rule.matches(topic) && is_visible(topic), &mut |row| {
        let (time_ms, value) = rule.latest_value(&row);
        let state = match rule.rule.judge(&value) {
            Verdict::Beyond(_) => ValueState::OutOfRange,
            Verdict::Unreadable => ValueState::Unreadable,
            Verdict::Near | Verdict::Clear => ValueState::InRange,
        };
        has_field |= value != SampleValue::Absent;
        if !has_field {
            add_fields(&row, &mut fields);
        }
        if problem.is_none() && state == ValueState::Unreadable {
            problem =
                rule.rule.explain(&value).map(|why| format!("{} is unreadable, because {why}", row.topic));
        }
        if doubt.is_none() && state == ValueState::InRange {
            doubt = rule.rule.doubt(&value).map(|why| format!("{} {why}", row.topic));
        }
        preview.checked += 1;
        preview.out_of_range += u64::from(state == ValueState::OutOfRange);
        preview.unreadable += u64::from(state == ValueState::Unreadable);
        let age_s = (now_ms - time_ms).max(0) as u64 / 1_000;
        preview.topics.push(CurrentValue { topic: row.topic.to_string(), value: value.text(), state, age_s });
        let continues = preview.checked < CHECKED_MAX && began.elapsed() < TIMEOUT;
        if continues { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    preview.total = total;
    preview.topics.sort_by_key(|topic| topic.state);
    preview.topics.truncate(LISTED_MAX);
    preview.warnings.extend(match preview.checked {
        0 => Some("no archived topic matches yet; check the filter".to_owned()),
        _ if !has_field => Some(describe_fields(&rule.rule.field, &fields)),
        _ => problem.or(doubt.filter(|_| preview.out_of_range == 0)),
    });
    Ok(preview)
}

fn add_fields(row: &Row, fields: &mut BTreeSet<String>) {
    row.raw().samples(Default::default(), &mut |_, field, _| {
        fields.extend((fields.len() < LISTED_MAX).then(|| field.to_owned()));
    });
}

fn describe_fields(wanted: &str, fields: &BTreeSet<String>) -> String {
    let names =
        Vec::from_iter(fields.iter().filter(|it| !it.is_empty()).map(|it| format!("{it:.60}"))).join(", ");
    match (wanted, names.as_str()) {
        ("", "") => "the payloads have no values".to_owned(),
        (_, "") => format!("no payload has the field {wanted}; omit it to check the whole payload"),
        ("", _) => format!("the payloads are not single values; choose one of their fields: {names}"),
        _ => format!("no payload has the field {wanted}; their fields are: {names}"),
    }
}
