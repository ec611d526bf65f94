//! Compares the findings of the value rules with the readings that the sensors have published.

use super::clocks::WallClocks;
use super::conditions::{LOST_LOG, final_exports, may_lose_log};
use super::owed::owed_from;
use super::recovery::unrecoverable;
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::model::archive::covers;
use crate::model::{Model, Publication, RecordIndex};
use broker_core::internal::values::ValueAlert;
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, Packet, ReportedExcursion, RowChange, WatchRule};
use sim::scenario::{ArchiveCommand, STATE_BYTES_MAX, VALUE_DEADLINE, WATCHED_STATE};
use std::collections::{BTreeMap, BTreeSet};

/// How long a value must be good before its excursion ends. See `docs/reference/devices.md`.
const HOLD: Duration = Duration::from_secs(20);

/// A time in which the value of a topic is known to be good, or known to be bad, for one of a rule's two alerts.
#[derive(Clone, Copy)]
struct ValuePeriod<'m, 'a> {
    alert: ValueAlert,
    is_bad: bool,
    /// The reading whose acknowledgement begins the period.
    first: &'m Publication<'a>,
    acknowledged: RecordIndex,
    /// The first transmission of a reading with the other verdict, or the end of the run.
    until: Instant,
}

pub(super) fn first_violation(model: &Model<'_>) -> Option<Violation> {
    let mut rules: BTreeMap<&WatchRule, Instant> = BTreeMap::new();
    for (index, _, findings) in &model.archive.values {
        findings.rules.iter().for_each(|rule| _ = rules.entry(rule).or_insert(model.at(*index)));
    }
    let topics = BTreeSet::from_iter(model.published.values().map(|it| it.topic.as_str()));
    let mut watched = rules.iter().flat_map(|(rule, since)| {
        topics.iter().filter(|topic| covers(&rule.filter, topic)).map(move |topic| (*rule, *since, *topic))
    });
    watched
        .find_map(|(rule, since, topic)| judge_topic(model, rule, since, topic))
        .or_else(|| undecided(model))
}

/// Judges the findings of a `rule` that has been in effect `since` then.
fn judge_topic(model: &Model<'_>, rule: &WatchRule, since: Instant, topic: &str) -> Option<Violation> {
    let log = &model.archive;
    let readings = Vec::from_iter(model.published.values().filter(|it| it.topic.as_str() == topic));
    let is_altered = log.rows.iter().filter(|(key, _)| key.1 == topic).any(|(key, changes)| {
        key.0.is_none() || changes.iter().any(|it| matches!(it.2, RowChange::Purged | RowChange::Hidden))
    });
    let is_edited = log.commands.iter().any(|it| match it.command {
        ArchiveCommand::Delete { filter, .. } | ArchiveCommand::RemoveFilter(filter) => covers(filter, topic),
        _ => false,
    });
    let is_foreign =
        |it: &&Publication<'_>| it.will_of.is_some() || it.tag.publisher != readings[0].tag.publisher;
    if !is_judged!(model, "watched topics",
        may_lose_log(model) => LOST_LOG,
        final_exports(model).iter().any(|it| !it.output.gaps.is_empty()) => "the archive has a gap",
        is_altered || is_edited => "the archive has other readings than the published ones",
        readings.iter().any(is_foreign) => "the order of the readings is unknown",
    ) {
        return None;
    }
    let alerts = [ValueAlert::OutOfRange, ValueAlert::Unreadable];
    alerts.map(|alert| periods(model, alert, &readings)).iter().flatten().find_map(|period| {
        wrong_finding(model, (rule, since), period).or_else(|| missed_excursion(model, (rule, since), period))
    })
}

/// The periods of one publisher's `readings`. They end at the first reading whose fate is unknown.
fn periods<'m, 'a>(
    model: &Model<'a>,
    alert: ValueAlert,
    readings: &[&'m Publication<'a>],
) -> Vec<ValuePeriod<'m, 'a>> {
    let mut periods: Vec<ValuePeriod<'m, 'a>> = Vec::new();
    for reading in readings {
        let sent = model.record(reading.first().index);
        let EventKind::Sent { packet: Packet::Publish(publish), .. } = &sent.kind else { break };
        let is_unreadable = publish.payload.len() > STATE_BYTES_MAX;
        let is_bad = match alert {
            ValueAlert::Unreadable => is_unreadable,
            // An unreadable value does not end an excursion.
            ValueAlert::OutOfRange if is_unreadable => continue,
            ValueAlert::OutOfRange => publish.payload == WATCHED_STATE,
        };
        let acknowledged = owed_from(model, reading);
        match periods.last_mut() {
            Some(last) if last.is_bad == is_bad && acknowledged.is_some() => continue,
            Some(last) => last.until = sent.at,
            None => {}
        }
        let Some(acknowledged) = acknowledged else { break };
        periods.push(ValuePeriod {
            alert,
            is_bad,
            first: reading,
            acknowledged,
            until: model.faults.last_at,
        });
    }
    periods
}

/// A finding that contradicts the `period` after its deadline.
fn wrong_finding(
    model: &Model<'_>,
    (rule, since): (&WatchRule, Instant),
    period: &ValuePeriod<'_, '_>,
) -> Option<Violation> {
    let (topic, from) = (period.first.topic.as_str(), model.at(period.acknowledged));
    let delay = if period.is_bad { Duration::from_secs(rule.for_s.into()) } else { HOLD };
    let judged = (from + delay).max(since) + VALUE_DEADLINE..period.until;
    let mut samples = model.archive.values.iter().filter(|it| judged.contains(&model.at(it.0)));
    samples.find_map(|&(index, node, findings)| {
        let is_reported = findings
            .current
            .iter()
            .any(|it| it.rule == *rule && it.topic == topic && it.alert == period.alert.name());
        let (kind, state, finding) = match period.is_bad {
            true => ("findings for a bad value", "violated", "finds no excursion"),
            false => ("findings for a good value", "kept", "reports an excursion"),
        };
        let is_judged = is_judged!(model, kind,
            !findings.rules.contains(rule) => "the node lacks the rule",
            !is_reported && !findings.is_decided => "the node resolves no alert",
        );
        (is_judged && is_reported != period.is_bad).then(|| {
            let seconds = model.at(index).saturating_since(from).as_secs();
            let what = format!(
                "'{topic}' has {state} its rule for {seconds} s, but node {node} {finding} for {}",
                period.alert.name()
            );
            Violation::at(model, index, what).about(Some(period.first.tag)).after([period.acknowledged])
        })
    })
}

/// Whether no node has ever reported the bad `period`, although it has lasted for the rule's duration.
fn missed_excursion(
    model: &Model<'_>,
    (rule, since): (&WatchRule, Instant),
    period: &ValuePeriod<'_, '_>,
) -> Option<Violation> {
    let (ValuePeriod { first, acknowledged, .. }, log) = (*period, &model.archive);
    let error = Duration::from_millis(WallClocks::until(model, period.until).error_ms().unsigned_abs());
    let due = model.at(acknowledged) + Duration::from_secs(rule.for_s.into()) + error;
    if !period.is_bad || period.until <= due || model.at(first.first().index) < since + error {
        return None;
    }
    let (healed, end) = model.faults.healed.zip(model.faults.end)?;
    let (tag, topic) = (Some(first.tag), first.topic.as_str());
    let stored = log.rows.range((tag, topic, i64::MIN)..=(tag, topic, i64::MAX));
    let arrivals = Vec::from_iter(stored.map(|(key, _)| key.2));
    let is_this = |it: &ReportedExcursion| {
        it.rule == *rule
            && it.topic == topic
            && it.alert == period.alert.name()
            && arrivals.iter().any(|at_ms| it.arrivals.contains(at_ms))
    };
    let is_judged = is_judged!(model, "excursions",
        unrecoverable(model).is_some() => "the archive cannot recover",
        due.max(model.at(healed)) + VALUE_DEADLINE > model.at(end) => "the run ends before the deadline",
        log.values.last().is_none_or(|it| !it.2.rules.contains(rule)) => "the rule was replaced",
    );
    let is_reported = log.values.iter().any(|(.., it)| it.current.iter().chain(&it.past).any(is_this));
    (is_judged && !is_reported).then(|| {
        let seconds = period.until.saturating_since(model.at(acknowledged)).as_secs();
        let what = format!("'{topic}' has violated its rule for {seconds} s, but no node has reported that");
        Violation::at(model, end, what).about(tag).after([acknowledged])
    })
}

/// A holder that could not resolve an alert, although all faults have ended before the deadline.
fn undecided(model: &Model<'_>) -> Option<Violation> {
    let deadline = model.at(model.faults.healed?) + VALUE_DEADLINE;
    let (_, policy) = model.archive.policies.last()?;
    let is_recoverable = unrecoverable(model).is_none();
    policy.holders.iter().find_map(|holder| {
        let &(index, node, findings) = model.archive.values.iter().rfind(|it| it.1.0 == *holder)?;
        let is_judged = is_judged!(model, "holders at the end",
            !is_recoverable => "the archive cannot recover",
            model.at(index) < deadline => "the run ends before the deadline",
        );
        let what =
            format!("node {node} still cannot resolve the alerts of values, although the faults have ended");
        (is_judged && !findings.is_decided).then(|| Violation::at(model, index, what))
    })
}
