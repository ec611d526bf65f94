//! Fires an alert when this node has observed its condition for long enough, and resolves it once no member does.

use super::AlertClock;
use super::condition::{AlertScope, Condition, Observation, PastCondition};
use super::members::{Members, key_hash};
use super::table::{self, AlertDetails, AlertRecord, AlertTable, AlertVersion, Notification};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use std::collections::{BTreeMap, BTreeSet};

/// The seconds for which a condition must be absent. Meanwhile, a member that takes over a shard or a bridge
/// evaluates it. The delay also merges the occurrences of a flapping condition.
const RESOLVE_DELAY_S: u32 = 10;
/// The seconds that the rules need after a start to observe all conditions.
const WARM_UP_S: u32 = 20;
/// The shortest time between two reminders of one alert.
const REMINDER_INTERVAL_S: u32 = 60;

#[derive(Debug)]
pub(super) struct Lifecycle {
    /// The conditions that hold, and the last description of those whose alerts still fire.
    tracked: BTreeMap<String, TrackedCondition>,
    past: Vec<PastCondition>,
    /// The alerts that have fired at the previous observation, and at the last one.
    firing: [BTreeSet<String>; 2],
    undecided: Vec<&'static str>,
    is_impaired: bool,
    /// For each firing alert that this node may resolve, the time since which its condition is absent.
    absent_since: BTreeMap<String, Instant>,
    started: Instant,
}

#[derive(Debug)]
struct TrackedCondition {
    condition: Condition,
    /// The first observation, or `None` if the condition has ended.
    since: Option<Instant>,
    since_ms: u64,
    /// The alert's version at the last observation, and the time at which that version was first seen.
    version: (AlertVersion, Instant),
    /// The lowest stage during that version.
    lowest_stage: u64,
}

impl Lifecycle {
    pub(super) fn new(clock: &AlertClock) -> Self {
        Lifecycle {
            tracked: BTreeMap::new(),
            past: Vec::new(),
            firing: Default::default(),
            undecided: Vec::new(),
            is_impaired: true,
            absent_since: BTreeMap::new(),
            started: clock.now,
        }
    }

    pub(super) fn observe(&mut self, clock: &AlertClock, observation: Observation, table: &AlertTable) {
        let mut former = std::mem::take(&mut self.tracked);
        for condition in observation.conditions {
            let key = table::key(condition.alert, &condition.about);
            let record = table.firing(&key);
            let version = record.map(|record| record.version).unwrap_or_default();
            let mut tracked =
                former.remove(&key).filter(|it| it.since.is_some()).unwrap_or(TrackedCondition {
                    condition: condition.clone(),
                    since: Some(clock.now),
                    since_ms: clock.wall_ms,
                    version: (version, clock.now),
                    lowest_stage: u64::MAX,
                });
            if tracked.version.0 != version {
                tracked.version = (version, clock.now);
                tracked.lowest_stage = u64::MAX;
            }
            tracked.lowest_stage = tracked.lowest_stage.min(condition.stage);
            tracked.since_ms = condition.since_ms.unwrap_or(tracked.since_ms);
            tracked.condition = condition;
            self.tracked.insert(key, tracked);
        }
        for (key, tracked) in former.into_iter().filter(|(key, _)| table.firing(key).is_some()) {
            self.tracked.insert(key, TrackedCondition { since: None, ..tracked });
        }
        let firing = table.records.keys().filter(|key| table.firing(key).is_some()).cloned().collect_btree();
        self.firing = [std::mem::take(&mut self.firing[1]), firing];
        self.past = observation.past;
        self.undecided = observation.undecided;
        self.is_impaired = observation.is_impaired;
    }

    /// Fires alerts, and reminds of them. This must directly follow an observation: an older one could revive an alert
    /// that the other members have resolved since.
    pub(super) fn fire(
        &self,
        clock: &AlertClock,
        table: &mut AlertTable,
        members: &Members,
        channels: &[&str],
    ) {
        for (key, tracked) in &self.tracked {
            let Some(since) = tracked.since else { continue };
            let details = |table: &AlertTable| {
                describe(clock, table, &tracked.condition, tracked.since_ms, members.own)
            };
            match table.firing(key) {
                // The resolution may be on its way, and would cause a repetition.
                None if self.firing[0].contains(key) => {}
                None if clock.now >= since + tracked.condition.delay => {
                    table.fire(key, details(table), channels);
                }
                Some(record) if tracked.needs_reminder(clock, record) => {
                    let rank = |member| record.rank(member);
                    if members.holders(key).all(|member| rank(members.own) < rank(member)) {
                        let details = AlertDetails { since_ms: record.details.since_ms, ..details(table) };
                        let record = table.records.get_mut(key).expect("the alert fires");
                        record.version.reminders += 1;
                        record.details = details;
                    }
                }
                _ => {}
            }
        }
        // A minority could otherwise resolve an occurrence that the majority fires meanwhile.
        for past in self.past.iter().filter(|_| members.has_majority()) {
            let key = table::key(past.condition.alert, &past.condition.about);
            let record = table.records.get(&key);
            let is_covered = record.and_then(|it| it.covered).is_some_and(|it| it.join(past.raised_at) == it);
            if !is_covered && table.firing(&key).is_none() {
                let since_ms = past.condition.since_ms.unwrap_or(clock.wall_ms);
                let details = describe(clock, table, &past.condition, since_ms, members.own);
                table.fire(&key, details.clone(), channels);
                table.resolve(&key, details);
            }
            table.records.get_mut(&key).into_iter().for_each(|record| record.cover(past.ended_at));
        }
    }

    pub(super) fn resolve(&mut self, clock: &AlertClock, table: &mut AlertTable, members: &Members) {
        let mut former = std::mem::take(&mut self.absent_since);
        let mut ended = Vec::new();
        for (key, record) in table.records.iter().filter(|(_, record)| record.is_firing()) {
            if self.is_held(key, members) || !self.can_judge(clock, key, record, members) {
                continue;
            }
            let since = former.remove(key).unwrap_or(clock.now);
            match clock.has_elapsed(since, RESOLVE_DELAY_S) {
                true => ended.push((key.clone(), self.final_details(key, record))),
                false => _ = self.absent_since.insert(key.clone(), since),
            }
        }
        for (key, details) in ended {
            table.resolve(&key, AlertDetails { changed_ms: table.change_time(clock.wall_ms), ..details });
        }
    }

    /// Discards the evidence for resolutions, because conditions may have held unobserved.
    pub(super) fn restart_resolutions(&mut self) {
        self.absent_since.clear();
    }

    /// Whether this node or another member observes the condition of the alert `key`.
    pub(super) fn is_held(&self, key: &str, members: &Members) -> bool {
        self.holds(key) || members.holders(key).next().is_some()
    }

    /// Whether this node cannot evaluate the rule of the alert `key`.
    pub(super) fn is_undecided(&self, key: &str) -> bool {
        self.undecided.contains(&table::split_key(key).0)
    }

    pub(super) fn holding(&self) -> BTreeSet<u64> {
        self.tracked.keys().filter(|key| self.holds(key)).map(|key| key_hash(key)).collect_btree()
    }

    /// The notification of `record`. That of a firing alert has this node's latest description, if there is one.
    pub(super) fn notification(&self, key: &str, record: &AlertRecord) -> Notification {
        let latest = self.tracked.get(key).filter(|_| record.is_firing() && self.holds(key));
        record.notification(key, &with_texts(&record.details, latest.map(|it| &it.condition)))
    }

    pub(super) fn active(&self, table: &AlertTable, members: &Members) -> impl Iterator<Item = Notification> {
        let is_shown = |key: &str| self.holds(key) || (self.is_undecided(key) && !self.is_held(key, members));
        let shown = table.records.iter().filter(move |(key, record)| record.is_firing() && is_shown(key));
        shown.map(|(key, record)| self.notification(key, record))
    }

    fn holds(&self, key: &str) -> bool {
        self.tracked.get(key).is_some_and(|tracked| tracked.since.is_some())
    }

    /// Whether this node would know of the alert's condition.
    fn can_judge(&self, clock: &AlertClock, key: &str, record: &AlertRecord, members: &Members) -> bool {
        let has_evidence = match record.owner().filter(|owner| members.contains(*owner)) {
            Some(owner) => owner == members.own,
            None => members.has_majority() && !self.is_impaired,
        };
        has_evidence && clock.has_elapsed(self.started, WARM_UP_S) && !self.is_undecided(key)
    }

    fn final_details(&self, key: &str, record: &AlertRecord) -> AlertDetails {
        let past = self.past.iter().map(|past| &past.condition);
        let own_end = past.filter(|it| table::key(it.alert, &it.about) == key).max_by_key(|it| it.since_ms);
        let own_end = own_end.filter(|it| it.since_ms >= Some(record.details.since_ms));
        with_texts(&record.details, own_end.or(self.tracked.get(key).map(|tracked| &tracked.condition)))
    }
}

impl TrackedCondition {
    fn needs_reminder(&self, clock: &AlertClock, record: &AlertRecord) -> bool {
        self.condition.stage > record.details.stage.min(self.lowest_stage)
            && (record.version.reminders == 0 || clock.has_elapsed(self.version.1, REMINDER_INTERVAL_S))
    }
}

fn describe(
    clock: &AlertClock,
    table: &AlertTable,
    condition: &Condition,
    since_ms: u64,
    reporter: NodeId,
) -> AlertDetails {
    let details = AlertDetails {
        since_ms,
        reporter,
        is_local: condition.scope == AlertScope::Node,
        changed_ms: table.change_time(clock.wall_ms),
        stage: condition.stage,
        ..AlertDetails::default()
    };
    with_texts(&details, Some(condition))
}

fn with_texts(details: &AlertDetails, condition: Option<&Condition>) -> AlertDetails {
    match condition.cloned() {
        Some(Condition { text, reading, link, .. }) => {
            AlertDetails { text, reading, link, ..details.clone() }
        }
        None => details.clone(),
    }
}
