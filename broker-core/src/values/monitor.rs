//! Keeps a series for each watched topic and each of its rules.

use super::report::{Excursion, FiringTest, ValueAlert, ValueFinding, ValueReport};
use super::rule_set::{ActiveRule, RuleSet};
use super::sample::samples_of;
use super::series::{PAST_MS, Series};
use crate::alerts::ReadingPosition;
use crate::archive::row::Row;
use crate::archive::tail::TailPage;
use crate::topic::{SubscriptionTrie, TopicName};
use quorate_samples::time::LEAD_MS_MAX;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Bounds the memory to about 40 MB. Beyond it, healthy topics are forgotten until their next reading.
const SERIES_MAX: usize = 200_000;
/// A reading can wait this long for its commit, so a value counts as unchanged only up to this long ago.
const COMMIT_DELAY_MS: i64 = 5_000;
/// A violation that has arrived this recently is reported even by a node that may lack later readings.
const FRESH_MS: i64 = 15_000;
/// A queue repeats only its latest readings.
const REDELIVERY_MS_MAX: i64 = 10 * 60_000;
const REMINDER_INTERVAL_MS: i64 = 30 * 60_000;

/// A moment on both clocks of this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MonitorTime {
    pub(crate) monotonic_ms: i64,
    pub(crate) wall_ms: i64,
    /// The greatest possible age of a row that is seen now. It limits the effect of a wrong clock.
    pub(crate) age_ms_max: i64,
}

#[derive(Debug, Default)]
pub(crate) struct ValueMonitor {
    rules: Vec<Arc<ActiveRule>>,
    /// The indexes of `rules`.
    filters: SubscriptionTrie<usize, ()>,
    topics: BTreeMap<Box<str>, WatchedTopic>,
    series_count: usize,
    /// Whether a topic was refused, because [`SERIES_MAX`] series are unhealthy.
    is_full: bool,
}

#[derive(Debug, Default)]
struct WatchedTopic {
    /// The last reading, and its `seen_ms`.
    last: Option<(ReadingPosition, i64)>,
    series: Vec<(Arc<ActiveRule>, Series)>,
}

impl MonitorTime {
    fn seen_ms(self, row: &Row) -> i64 {
        self.monotonic_ms - (self.wall_ms - row.arrived_ms).clamp(0, self.age_ms_max)
    }

    /// The arrival time from which a rebuild needs all rows, because their excursions are still reported.
    pub(crate) fn recent_ms(self) -> i64 {
        self.wall_ms - PAST_MS
    }
}

impl ValueMonitor {
    pub(crate) fn rules(&self) -> &[Arc<ActiveRule>] {
        &self.rules
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Replaces the rules, and returns the new ones. The others keep their state.
    pub(crate) fn set_rules(&mut self, mut rules: Vec<Arc<ActiveRule>>) -> Vec<Arc<ActiveRule>> {
        if rules == self.rules {
            return Vec::new();
        }
        let (mut added, mut filters) = (Vec::new(), SubscriptionTrie::new());
        for (index, rule) in rules.iter_mut().enumerate() {
            match self.rules.iter().find(|old| *old == rule) {
                Some(old) => *rule = old.clone(),
                None => added.push(rule.clone()),
            }
            filters.insert(&rule.filter, index, ());
        }
        self.rules = rules;
        self.filters = filters;
        let mut topics = std::mem::take(&mut self.topics);
        for (name, topic) in &mut topics {
            let mut old =
                std::mem::replace(&mut topic.series, self.new_series(&TopicName::of_parsed((**name).into())));
            for (rule, series) in &mut topic.series {
                if let Some((_, kept)) = old.iter_mut().find(|(it, _)| Arc::ptr_eq(it, rule)) {
                    *series = std::mem::take(kept);
                }
            }
        }
        self.topics = topics;
        self.retain(&|topic| !topic.series.is_empty());
        added
    }

    /// Forgets all readings.
    pub(crate) fn clear(&mut self) {
        self.retain(&|_| false);
    }

    /// Takes the next row of the queue, and returns whether a rule watches its topic.
    pub(crate) fn on_row(&mut self, row: &Row, time: MonitorTime) -> bool {
        let apply = |topic: &mut WatchedTopic| {
            if !topic.is_redelivery(row) {
                topic.apply(row, time.seen_ms(row), &|_| true);
            }
        };
        match self.topics.get_mut(&*row.topic) {
            Some(topic) => apply(topic),
            None => return self.insert(row, time).map(apply).is_some(),
        }
        true
    }

    /// Rebuilds the series of the rules in `set`, for the topics after `after` that `page` covers. The `queued` rows
    /// have come from the queue since the page was requested.
    pub(crate) fn load(
        &mut self,
        set: &RuleSet,
        (after, page): (Option<&str>, &TailPage),
        queued: &[(Row, MonitorTime)],
        time: MonitorTime,
    ) {
        let is_loaded = |rule: &Arc<ActiveRule>| set.rules.iter().any(|it| Arc::ptr_eq(it, rule));
        let range = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            page.next.as_deref().map_or(Bound::Unbounded, Bound::Included),
        );
        for (_, topic) in self.topics.range_mut::<str, _>(range) {
            for (_, series) in topic.series.iter_mut().filter(|(rule, _)| is_loaded(rule)) {
                *series = Series::default();
                topic.last = None;
            }
        }
        let mut replay = |row: &Row, time: MonitorTime, is_queued: bool| {
            let topic = match self.topics.contains_key(&*row.topic) {
                true => self.topics.get_mut(&*row.topic),
                false => self.insert(row, time),
            };
            if let Some(topic) = topic.filter(|it| !(is_queued && it.is_redelivery(row))) {
                topic.apply(row, time.seen_ms(row), &is_loaded);
            }
        };
        for tail in page.rows.chunk_by(|a, b| a.topic == b.topic) {
            // A fast clock has dated a row ahead, if another one follows it in the shard.
            let is_ahead = |row: &Row| row.arrived_ms > time.wall_ms + LEAD_MS_MAX;
            let last_id = tail.iter().rfind(|row| !is_ahead(row)).map(|row| row.id);
            let rows = tail.iter().filter(|row| !is_ahead(row) || Some(row.id) > last_id);
            rows.for_each(|row| replay(row, MonitorTime { age_ms_max: i64::MAX, ..time }, false));
        }
        let is_covered = |row: &Row| std::ops::RangeBounds::<str>::contains(&range, &*row.topic);
        queued.iter().filter(|(row, _)| is_covered(row)).for_each(|(row, time)| replay(row, *time, true));
    }

    /// Adds the excursions at `monotonic_ms` to `report`. Unless the rows `are_current`, it adds only fresh ones.
    pub(crate) fn observe(
        &self,
        monotonic_ms: i64,
        are_current: bool,
        is_firing: FiringTest<'_>,
        report: &mut ValueReport,
    ) {
        let seen_ms = monotonic_ms - COMMIT_DELAY_MS;
        let all = self.topics.iter().flat_map(|(topic, it)| it.series.iter().map(move |it| (topic, it)));
        for (topic, (rule, series)) in all.filter(|(_, (_, series))| !series.is_idle(seen_ms)) {
            let mut series = series.clone();
            let now = series.extrapolate(rule, seen_ms);
            let is_firing = |alert: ValueAlert| is_firing(alert.name(), &rule.rule.subject(topic));
            let finding = |alert, excursion: &Excursion| ValueFinding {
                alert,
                rule: rule.clone(),
                topic: topic.to_string(),
                excursion: excursion.clone(),
                stage: 0,
                is_recovering: false,
            };
            let is_reported = |from_ms| are_current && (from_ms..from_ms + PAST_MS).contains(&seen_ms);
            for (alert, tracker) in ValueAlert::ALL.into_iter().zip(&series.current.trackers) {
                let ended = tracker.ended.iter().filter(|ended| is_reported(ended.reported_ms));
                report.past.extend(ended.map(|ended| finding(alert, &ended.excursion)));
                let Some(open) = &tracker.open else { continue };
                let is_recovering = open.recovery.is_some();
                if let Some(from_ms) = open.held_until_ms().filter(|_| is_recovering) {
                    report.past.extend(is_reported(from_ms).then(|| finding(alert, &open.excursion)));
                    continue;
                }
                if !are_current && (is_recovering || monotonic_ms - open.violated_ms > FRESH_MS) {
                    continue;
                }
                let due_ms = now.elapsed_ms - open.began_ms - rule.for_ms();
                let stage = (due_ms.max(0) / REMINDER_INTERVAL_MS) as u64;
                let current =
                    |alert| ValueFinding { stage, is_recovering, ..finding(alert, &open.excursion) };
                // A rebuilt series may lack the start of the excursion, or the last readable value.
                if (open.raised_ms.is_some() && !open.excursion.is_late) || is_firing(alert) {
                    report.current.push(current(alert));
                }
                if !series.has_readable && is_firing(ValueAlert::OutOfRange) {
                    report.current.push(current(ValueAlert::OutOfRange));
                }
            }
        }
    }

    fn new_series(&self, topic: &TopicName) -> Vec<(Arc<ActiveRule>, Series)> {
        let mut series = Vec::new();
        self.filters.for_each_match(topic, |index, ()| {
            let rule = &self.rules[*index];
            series.extend(rule.matches(topic.as_str()).then(|| (rule.clone(), Series::default())));
        });
        series.shrink_to_fit();
        series
    }

    /// Starts to watch the topic of `row`, if a rule matches it.
    fn insert(&mut self, row: &Row, time: MonitorTime) -> Option<&mut WatchedTopic> {
        // An imported topic can be invalid.
        let series = self.new_series(&TopicName::parse(row.topic.clone()).ok()?);
        if self.series_count >= SERIES_MAX && !self.is_full {
            let seen_ms = time.monotonic_ms - COMMIT_DELAY_MS;
            self.retain(&|topic| topic.series.iter().any(|(_, series)| !series.is_idle(seen_ms)));
        }
        if series.is_empty() || self.is_full {
            return None;
        }
        self.series_count += series.len();
        Some(self.topics.entry((*row.topic).into()).or_insert(WatchedTopic { last: None, series }))
    }

    /// Forgets the healthy topics, if that lets a full monitor watch new ones again.
    pub(crate) fn make_room(&mut self, monotonic_ms: i64) {
        if self.is_full {
            self.retain(&|topic| {
                topic.series.iter().any(|(_, it)| !it.is_idle(monotonic_ms - COMMIT_DELAY_MS))
            });
        }
    }

    fn retain(&mut self, is_kept: &dyn Fn(&WatchedTopic) -> bool) {
        self.topics.retain(|_, topic| is_kept(topic));
        self.series_count = self.topics.values().map(|topic| topic.series.len()).sum();
        self.is_full = self.series_count >= SERIES_MAX / 10 * 9;
    }
}

impl WatchedTopic {
    /// A restore can reverse the offsets, and a wrong clock the arrival times, but hardly both.
    fn is_redelivery(&self, row: &Row) -> bool {
        self.last.is_some_and(|(last, _)| {
            row.id <= last.offset && (0..REDELIVERY_MS_MAX).contains(&(last.arrived_ms - row.arrived_ms))
        })
    }

    fn apply(&mut self, row: &Row, seen_ms: i64, is_selected: &dyn Fn(&Arc<ActiveRule>) -> bool) {
        let seen_ms = self.last.map_or(seen_ms, |(_, last_ms)| last_ms.max(seen_ms));
        self.last = Some((ReadingPosition { arrived_ms: row.arrived_ms, offset: row.id }, seen_ms));
        let rules = self.series.iter().filter(|(rule, _)| is_selected(rule)).map(|(rule, _)| &rule.rule);
        let samples = samples_of(row, seen_ms, &Vec::from_iter(rules));
        for ((rule, series), samples) in
            self.series.iter_mut().filter(|(rule, _)| is_selected(rule)).zip(samples)
        {
            series.on_reading(rule, &samples);
        }
    }
}
