//! Detects topics on which the expected messages have stopped.
//!
//! The state of each alert is replicated with the time of the topic's last message. So any member can resolve
//! an alert that another has fired, and a restarted member does not fire it again.

use super::bounded_table::{BoundedTable, TableEntry, TableValue};
use crate::auth::covers;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The maximum number of rules: one for each bit of a mask.
pub const RULES_MAX: usize = u64::BITS as usize;
/// The maximum number of active alerts. Further silent topics are only counted.
pub const SILENCE_ALERTS_MAX: usize = 100;
/// The number of topics beyond that limit that an evaluation names.
const UNREPORTED_NAMED_MAX: usize = 5;
/// The maximum number of changes in one evaluation, which paces the notifications.
const CHANGES_MAX: usize = 20;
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
    /// The time of the last message before the alert, if there was one.
    pub last_ms: Option<u64>,
    /// When the alert fired.
    pub fired_ms: u64,
    /// The pause that the topic has exceeded.
    pub after_ms: u64,
}

/// The result of an evaluation.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SilenceChanges {
    /// The alerts that have become active.
    pub fired: Vec<SilentTopic>,
    /// The active alerts whose notifications an earlier reporter may not have sent.
    pub resent: Vec<SilentTopic>,
    /// The alerts that have ended.
    pub resolved: Vec<SilentTopic>,
    /// The number of silent topics beyond the limit of active alerts.
    pub unreported: usize,
    /// Those of them that have exceeded their rule last, the latest first, each with that time as `fired_ms`.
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
    rules: u64,
    /// The transition of the alert whose notifications this process has queued.
    queued: u64,
}

/// The replicated state of a topic. Each field merges by maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WatchState {
    /// `None` in the entry for a rule's filter.
    last_ms: Option<u64>,
    has_repeated: bool,
    /// The topic is ignored until it has a message after this time.
    forgotten_ms: Option<u64>,
    alert: AlertState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct AlertState {
    /// Odd while the alert is active.
    transitions: u64,
    fired_ms: u64,
    after_ms: u64,
    last_ms: Option<u64>,
    is_sent: bool,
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

    /// The active alerts.
    pub fn active(&self) -> impl Iterator<Item = SilentTopic> {
        self.entries().filter(|entry| entry.record.state.is_active()).map(subject)
    }

    /// The topics and filters with an active alert, except forgotten topics, whose alerts are about to end.
    pub fn silent_topics(&self) -> impl Iterator<Item = &str> {
        let is_silent =
            |state: &WatchState| state.is_active() && (state.is_expected() || state.last_ms.is_none());
        self.entries().filter(move |entry| is_silent(&entry.record.state)).map(|entry| &*entry.name)
    }

    /// The number of rules.
    pub fn rule_count(&self) -> usize {
        self.rules.len()
    }

    /// Marks this process's alerts for which `has_left_queues` holds, so that no later reporter resends them.
    pub fn confirm_sent(&mut self, has_left_queues: &dyn Fn(SilentTopic) -> bool) {
        for entry in self.table.entries_mut() {
            let WatchedTopic { state, queued, .. } = entry.record;
            let is_own = state.is_active() && queued == state.alert.transitions;
            if is_own && !state.alert.is_sent && has_left_queues(subject(entry)) {
                self.changes += 1;
                (entry.record.state.alert.is_sent, entry.record.change) = (true, self.changes);
            }
        }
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

    /// Fires and resolves alerts. Only one member should call this, and it must have merged the others'
    /// messages up to `now_ms`.
    pub fn evaluate(&mut self, now_ms: u64, uptime_ms: u64) -> SilenceChanges {
        let published = self.entries().filter(|entry| entry.record.state.last_ms.is_some());
        let matched = published.fold(0, |rules, entry| rules | entry.record.rules);
        let (mut active, mut changes) = (self.active().count(), SilenceChanges::default());
        for entry in self.table.entries_mut() {
            let WatchedTopic { state, change, rules, queued } = &mut entry.record;
            let applies = |index: usize, rule: &SilenceRule| match state.last_ms {
                Some(_) => state.is_expected() && *rules >> index & 1 == 1,
                None => matched >> index & 1 == 0 && *rule.filter.as_str() == *entry.name,
            };
            // A rule that starts anew does not resolve an active alert.
            let silent_since_ms = match state.is_active() {
                true => state.alert.fired_ms.saturating_sub(state.alert.after_ms),
                false => u64::MAX,
            };
            let exceeded = self.rules.iter().enumerate().filter(|(index, rule)| {
                let start_ms =
                    self.rule_starts_ms[*index].min(silent_since_ms).max(state.last_ms.unwrap_or(0));
                applies(*index, rule) && now_ms.saturating_sub(start_ms) >= rule.after_ms
            });
            let has_capacity = changes.fired.len() + changes.resolved.len() < CHANGES_MAX;
            // An old rule can lack topics because of a restore, so it waits for its whole pause.
            let grace_max_ms = if state.last_ms.is_some() { STARTUP_GRACE_MAX_MS } else { u64::MAX };
            let list = match (exceeded.map(|(_, rule)| rule.after_ms).min(), state.is_active()) {
                (Some(after_ms), false) if active >= SILENCE_ALERTS_MAX => {
                    let (last_ms, fired_ms) = (state.last_ms, state.last_ms.unwrap_or(0) + after_ms);
                    changes.add_unreported(SilentTopic {
                        topic: entry.name.clone(),
                        last_ms,
                        fired_ms,
                        after_ms,
                    });
                    continue;
                }
                (Some(after_ms), false) if has_capacity && uptime_ms >= after_ms.min(grace_max_ms) => {
                    state.alert = AlertState {
                        fired_ms: now_ms,
                        after_ms,
                        last_ms: state.last_ms,
                        is_sent: false,
                        ..state.alert
                    };
                    active += 1;
                    &mut changes.fired
                }
                (Some(_), true) if !state.alert.is_sent && *queued != state.alert.transitions => {
                    *queued = state.alert.transitions;
                    changes.resent.push(subject(entry));
                    continue;
                }
                // After a suspension, `now_ms` can precede another reporter's alert.
                (None, true) if has_capacity && now_ms >= state.alert.fired_ms => &mut changes.resolved,
                _ => continue,
            };
            state.alert.transitions += 1;
            *queued = state.alert.transitions;
            self.changes += 1;
            *change = self.changes;
            list.push(subject(entry));
        }
        changes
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
            alert: own.alert.max(other.alert),
        };
        if watched.state != own {
            self.changes += 1;
            watched.change = self.changes;
        }
    }

    pub(super) fn for_each_time(&mut self, visit: &mut dyn FnMut(&mut u64)) {
        for entry in self.table.entries_mut() {
            let WatchState { last_ms, forgotten_ms, alert, .. } = &mut entry.record.state;
            [last_ms, forgotten_ms, &mut alert.last_ms].into_iter().flatten().for_each(&mut *visit);
            visit(&mut alert.fired_ms);
        }
    }

    fn entries(&self) -> impl Iterator<Item = &TableEntry<WatchedTopic>> {
        self.table.entries_from(0).map(|(_, entry)| entry)
    }
}

impl SilenceChanges {
    fn add_unreported(&mut self, topic: SilentTopic) {
        self.unreported += 1;
        let index = self.latest_unreported.partition_point(|other| other.fired_ms >= topic.fired_ms);
        self.latest_unreported.insert(index, topic);
        self.latest_unreported.truncate(UNREPORTED_NAMED_MAX);
    }
}

fn matching(rules: &[SilenceRule], topic: &str) -> u64 {
    rules.iter().rev().fold(0, |mask, rule| mask << 1 | u64::from(rule.matches(topic)))
}

fn subject(entry: &TableEntry<WatchedTopic>) -> SilentTopic {
    let AlertState { fired_ms, after_ms, last_ms, .. } = entry.record.state.alert;
    SilentTopic { topic: entry.name.clone(), last_ms, fired_ms, after_ms }
}

impl WatchState {
    fn is_active(&self) -> bool {
        self.alert.transitions % 2 == 1
    }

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
            () if state.is_active() || (self.rules != 0 && state.last_ms.is_none()) => 3,
            () if self.rules != 0 && state.is_expected() => 1 + u8::from(state.has_repeated),
            () => 0,
        };
        (class, state.last_ms.unwrap_or(0))
    }
}
