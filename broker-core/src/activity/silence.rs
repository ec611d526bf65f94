//! Detects topics on which the expected messages have stopped.
//!
//! The members exchange the time of each watched topic's last message, so that each of them can evaluate the rules.

use super::bounded_table::{BoundedTable, TableEntry, TableValue};
use crate::auth::covers;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The maximum number of rules: one for each bit of a mask.
pub const RULES_MAX: usize = u128::BITS as usize;
/// The maximum number of topics with an alert of their own. Further silent topics are only counted.
const SILENCE_ALERTS_MAX: usize = 100;
/// The number of topics beyond that limit that an evaluation names.
const UNREPORTED_NAMED_MAX: usize = 5;
/// The longest time after a node's start in which it fires no alert, so that the devices can reconnect.
const STARTUP_GRACE_MAX_MS: u64 = 120_000;

/// Expects messages on each topic that matches a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilenceRule {
    /// The watched topics.
    pub filter: TopicFilter,
    /// The topics that this rule does not watch, although they match `filter`.
    pub except: Vec<TopicFilter>,
    /// The pause at which the alert fires.
    pub after_ms: u64,
    /// When the rule was created, or last lost an exclusion. Earlier silence does not count.
    pub since_ms: u64,
}

/// The subject of an alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilentTopic {
    /// The topic, or the filter of a rule that no topic has matched.
    pub topic: Rc<str>,
    /// The time of the last message, if there was one.
    pub last_ms: Option<u64>,
    /// The pause that the topic has exceeded.
    pub after_ms: u64,
}

/// The result of an evaluation.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SilenceReport {
    /// The silent topics that get an alert of their own.
    pub silent: Vec<SilentTopic>,
    /// The number of silent topics beyond the limit of alerts.
    pub unreported: usize,
    /// The unreported topics that became silent most recently, the latest first.
    pub latest_unreported: Vec<SilentTopic>,
}

/// The rules, and the topics that match them.
#[derive(Debug)]
pub struct SilenceDetector {
    rules: Vec<SilenceRule>,
    /// The creation time of each rule, moved by the steps of cluster time since this node learned the rule.
    pub(super) rule_starts_ms: Vec<u64>,
    pub(super) table: BoundedTable<WatchedTopic>,
    /// The number of the last change.
    pub(super) changes: u64,
}

#[derive(Debug, Default)]
pub(super) struct WatchedTopic {
    pub(super) state: WatchState,
    /// The number of the last change.
    pub(super) change: u64,
    /// One bit for each matching rule.
    rules: u128,
}

/// The replicated state of a topic. Each field merges by maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WatchState {
    /// `None` in the entry for a rule's filter.
    last_ms: Option<u64>,
    has_repeated: bool,
    /// The topic is ignored until it has a message after this time.
    forgotten_ms: Option<u64>,
    /// Unused, but part of the format of the pages.
    reserved: (u64, u64, u64, Option<u64>, bool),
}

impl SilentTopic {
    /// The time at which the pause after the last message has exceeded the rule.
    pub fn exceeded_ms(&self) -> u64 {
        self.last_ms.unwrap_or(0) + self.after_ms
    }
}

impl SilenceRule {
    /// Whether the rule watches `name`, which is a topic or the rule's own filter.
    pub fn matches(&self, name: &str) -> bool {
        let is_excluded = || self.except.iter().any(|filter| filter.matches_text(name));
        name == self.filter.as_str() || (self.filter.matches_text(name) && !is_excluded())
    }

    /// Whether one of the exclusions has all topics of `filter`.
    pub fn excludes_all(&self, filter: &TopicFilter) -> bool {
        self.except.iter().any(|wide| covers(wide, filter))
    }
}

impl SilenceDetector {
    pub(super) fn new(bytes_max: usize) -> Self {
        SilenceDetector {
            rules: Vec::new(),
            rule_starts_ms: Vec::new(),
            table: BoundedTable::new(bytes_max),
            changes: 0,
        }
    }

    /// The number of known topics and filters.
    pub fn entry_count(&self) -> usize {
        self.table.len()
    }

    /// Each rule, with the number of topics that it watches.
    pub fn rules(&self) -> impl Iterator<Item = (&SilenceRule, usize)> {
        self.rules.iter().enumerate().map(|(index, rule)| {
            let matching = self.entries().filter(|entry| entry.record.rules >> index & 1 == 1);
            (rule, matching.filter(|entry| entry.record.state.is_expected()).count())
        })
    }

    /// Ignores the topics that match `filter` until their next message, and returns their number.
    pub fn forget(&mut self, filter: &TopicFilter) -> usize {
        let mut count = 0;
        for TableEntry { name, record, .. } in self.table.entries_mut() {
            if record.rules != 0 && record.state.is_expected() && filter.matches_text(name) {
                self.changes += 1;
                (record.state.forgotten_ms, record.change) = (record.state.last_ms, self.changes);
                count += 1;
            }
        }
        count
    }

    /// The silent topics at `now_ms`, up to which this node must have merged the other members' messages. A topic
    /// whose alert `is_firing` stays silent until its next message, even if the node or its rule has started anew.
    pub fn evaluate(&self, now_ms: u64, uptime_ms: u64, is_firing: &dyn Fn(&str) -> bool) -> SilenceReport {
        let published = self.entries().filter(|entry| entry.record.state.last_ms.is_some());
        let matched = published.fold(0, |rules, entry| rules | entry.record.rules);
        let (mut silent, mut new) = (Vec::new(), Vec::new());
        for TableEntry { name, record: WatchedTopic { state, rules, .. }, .. } in self.entries() {
            let applies = |index: usize, rule: &SilenceRule| match state.last_ms {
                Some(_) => state.is_expected() && *rules >> index & 1 == 1,
                None => matched >> index & 1 == 0 && *rule.filter.as_str() == **name,
            };
            let pause_ms = now_ms.saturating_sub(state.last_ms.unwrap_or(0));
            let exceeded = self.rules.iter().enumerate();
            let exceeded =
                exceeded.filter(|(index, rule)| pause_ms >= rule.after_ms && applies(*index, rule));
            let Some(after_ms) = exceeded.clone().map(|(_, rule)| rule.after_ms).min() else { continue };
            // An old rule can lack topics because of a restore, so it waits for its whole pause.
            let grace_max_ms = if state.last_ms.is_some() { STARTUP_GRACE_MAX_MS } else { u64::MAX };
            let is_due = |(index, rule): (usize, &SilenceRule)| {
                now_ms.saturating_sub(self.rule_starts_ms[index]) >= rule.after_ms
            };
            let is_in_grace = uptime_ms < after_ms.min(grace_max_ms);
            let topic = SilentTopic { topic: name.clone(), last_ms: state.last_ms, after_ms };
            if is_firing(name) {
                silent.push(topic);
            } else if exceeded.clone().any(is_due) {
                new.push((is_in_grace, topic));
            }
        }
        // All members choose the same topics. Beyond the limit, the grace does not end the alert for the rest.
        new.sort_unstable_by(|(_, a), (_, b)| (a.exceeded_ms(), &a.topic).cmp(&(b.exceeded_ms(), &b.topic)));
        let free = SILENCE_ALERTS_MAX.saturating_sub(silent.len());
        let mut new = Vec::from_iter(
            new.into_iter().filter(|(is_in_grace, _)| free == 0 || !is_in_grace).map(|it| it.1),
        );
        silent.extend(new.drain(..new.len().min(free)));
        let unreported = new.len();
        SilenceReport {
            silent,
            unreported,
            latest_unreported: new.into_iter().rev().take(UNREPORTED_NAMED_MAX).collect(),
        }
    }

    /// Returns whether the rules have changed.
    pub(super) fn set_rules(&mut self, mut rules: Vec<SilenceRule>) -> bool {
        rules.truncate(RULES_MAX);
        if rules == self.rules {
            return false;
        }
        for rule in &rules {
            self.table.slot_of(rule.filter.as_str());
        }
        for entry in self.table.entries_mut() {
            entry.record.rules = matching(&rules, &entry.name);
        }
        let start_ms = |rule: &SilenceRule| {
            let known =
                self.rules.iter().position(|old| old.filter == rule.filter && old.since_ms == rule.since_ms);
            known.map_or(rule.since_ms, |index| self.rule_starts_ms[index])
        };
        self.rule_starts_ms = rules.iter().map(start_ms).collect();
        self.rules = rules;
        true
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        matching(&self.rules, topic) != 0
    }

    #[inline(never)]
    pub(super) fn on_message(&mut self, topic: &str, now_ms: u64) {
        self.merge(topic, WatchState { last_ms: Some(now_ms), ..WatchState::default() });
    }

    /// The rules, without the scan of [`Self::rules`].
    pub fn rule_list(&self) -> &[SilenceRule] {
        &self.rules
    }

    /// Starts to watch the topic of an old message, such as a retained one, unless it is known or excluded.
    pub fn on_copy(&mut self, topic: &str, now_ms: u64) {
        if self.matches(topic) && self.table.get(topic).is_none_or(|watched| watched.state.last_ms.is_none())
        {
            self.on_message(topic, now_ms);
        }
    }

    /// Merges `other`. A change is offered to the other members even if it came from one of them: a single
    /// broken link would otherwise make a member's topics look silent.
    pub(super) fn merge(&mut self, topic: &str, other: WatchState) {
        let slot = self.table.slot_of(topic);
        let watched = &mut self.table.entry(slot).record;
        if watched.change == 0 {
            watched.rules = matching(&self.rules, topic);
        }
        let own = watched.state;
        let are_distinct = own.last_ms.zip(other.last_ms).is_some_and(|(one, another)| one != another);
        watched.state = WatchState {
            last_ms: own.last_ms.max(other.last_ms),
            has_repeated: own.has_repeated || other.has_repeated || are_distinct,
            forgotten_ms: own.forgotten_ms.max(other.forgotten_ms),
            ..own
        };
        if watched.state != own {
            self.changes += 1;
            watched.change = self.changes;
        }
    }

    pub(super) fn for_each_time(&mut self, visit: &mut dyn FnMut(&mut u64)) {
        for entry in self.table.entries_mut() {
            let WatchState { last_ms, forgotten_ms, .. } = &mut entry.record.state;
            [last_ms, forgotten_ms].into_iter().flatten().for_each(&mut *visit);
        }
    }

    fn entries(&self) -> impl Iterator<Item = &TableEntry<WatchedTopic>> {
        self.table.entries_from(0).map(|(_, entry)| entry)
    }
}

fn matching(rules: &[SilenceRule], topic: &str) -> u128 {
    rules.iter().rev().fold(0, |mask, rule| mask << 1 | u128::from(rule.matches(topic)))
}

impl WatchState {
    fn is_expected(&self) -> bool {
        self.last_ms > self.forgotten_ms
    }
}

impl TableValue for WatchedTopic {
    fn heap_bytes(&self) -> usize {
        0
    }

    fn priority(&self) -> (u8, u64) {
        let state = &self.state;
        let class = match () {
            () if self.rules != 0 && state.last_ms.is_none() => 3,
            () if self.rules != 0 && state.is_expected() => 1 + u8::from(state.has_repeated),
            () => 0,
        };
        (class, state.last_ms.unwrap_or(0))
    }
}
