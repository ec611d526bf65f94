//! The replicated state of the alerts. Members change their own tables, and merge them in any order.

use super::condition::ReadingPosition;
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh64::xxh64;

/// A longer subject is shortened, so that long topics cannot inflate the table.
pub(super) const SUBJECT_BYTES_MAX: usize = 512;
/// The number of resolved alerts that are remembered. A member that has missed more resolutions can repeat one.
const RESOLVED_MAX: usize = 300;

/// The latest occurrence of each alert, and its deliveries. Its JSON form is stored, and sent to other members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertTable {
    /// The alerts, by their [`key`].
    pub(super) records: BTreeMap<String, AlertRecord>,
    /// The highest sequence number of an evicted record. New records continue from it.
    evicted: u64,
    /// The number of each member's last claim. A table has all claims of a member up to that number.
    pub(super) last_claims: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AlertRecord {
    pub(super) version: AlertVersion,
    pub(super) details: AlertDetails,
    /// The last reading of a past condition that an occurrence has covered.
    pub(super) covered: Option<ReadingPosition>,
    /// The channels that have existed while the alert fired.
    pub(super) deliveries: BTreeMap<String, Delivery>,
}

/// Members that make the same change at the same time give it the same version, so it is notified once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct AlertVersion {
    /// The number of changes between firing and resolved. It is odd while the alert fires.
    pub(super) sequence: u64,
    pub(super) reminders: u64,
}

/// Of two descriptions of one version, the lower one wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct AlertDetails {
    pub(super) since_ms: u64,
    /// The member that has fired the alert. It is the first choice for the notifications.
    pub(super) reporter: NodeId,
    /// Whether only the reporter can observe the condition.
    pub(super) is_local: bool,
    pub(super) changed_ms: u64,
    pub(super) stage: u64,
    pub(super) text: String,
    pub(super) reading: Option<String>,
    pub(super) link: Option<String>,
}

/// The knowledge about the notifications of one alert at one channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delivery {
    /// Each member's latest claim for a resolution, and that for a firing alert.
    pub(super) claims: BTreeMap<NodeId, [Claim; 2]>,
    pub(super) receipt: Receipt,
}

/// A member's announcement that it sends notifications of one state. Each change increases the value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Claim(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimPhase {
    /// The member may be sending.
    Open = 1,
    /// The member has been unreachable for longer than an attempt lasts.
    Expired = 2,
    /// The member itself has ended the claim.
    Ended = 3,
}

/// The proof that a channel has accepted a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Receipt {
    version: AlertVersion,
    /// The sum of the claims for the opposite state, before the attempt. If that has grown since, an outdated
    /// notification may have arrived after this one.
    opposite_claims: u64,
}

/// The state of an alert, for a destination or a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notification {
    /// The name of the alert.
    pub alert: String,
    /// Its subject.
    pub about: String,
    /// Whether the alert fires, or is resolved.
    pub is_firing: bool,
    /// Increases each time that the alert fires. A resolution has the number of the occurrence that it ends.
    pub occurrence: u64,
    /// The Unix time at which the condition began.
    pub since_ms: u64,
    /// See [`Condition::text`](super::Condition::text).
    pub text: String,
    /// See [`Condition::reading`](super::Condition::reading).
    pub reading: Option<String>,
    /// See [`Condition::link`](super::Condition::link).
    pub link: Option<String>,
}

/// Identifies an alert by its name, which has no space, and its subject.
pub(super) fn key(alert: &str, about: &str) -> String {
    match about.floor_char_boundary(SUBJECT_BYTES_MAX) {
        end if end == about.len() => format!("{alert} {about}"),
        end => format!("{alert} {}... {:016x}", &about[..end], xxh64(about.as_bytes(), 0)),
    }
}

pub(super) fn split_key(key: &str) -> (&str, &str) {
    key.split_once(' ').unwrap_or((key, ""))
}

impl AlertTable {
    pub(super) fn firing(&self, key: &str) -> Option<&AlertRecord> {
        self.records.get(key).filter(|record| record.is_firing())
    }

    /// Starts the next occurrence of an alert that is not firing. All `channels` will learn of its end.
    pub(super) fn fire(&mut self, key: &str, details: AlertDetails, channels: &[&str]) -> &mut AlertRecord {
        let record = self.records.entry(key.to_owned()).or_default();
        let previous = if record.version.sequence == 0 { self.evicted } else { record.version.sequence };
        record.version = AlertVersion { sequence: previous + 1, reminders: 0 };
        record.details = details;
        for channel in channels {
            record.deliveries.entry((*channel).to_owned()).or_default();
        }
        record
    }

    /// Ends the occurrence of a firing alert.
    pub(super) fn resolve(&mut self, key: &str, details: AlertDetails) {
        let record = self.records.get_mut(key).expect("a firing alert has a record");
        record.version = AlertVersion { sequence: record.version.sequence + 1, reminders: 0 };
        record.details = details;
        self.evict();
    }

    pub(super) fn import<'c>(
        &mut self,
        alert: &Notification,
        reporter: NodeId,
        channels: impl Iterator<Item = &'c str>,
        is_delivered: bool,
    ) {
        let key = key(&alert.alert, &alert.about);
        if !self.records.contains_key(&key) {
            let (since_ms, text) = (alert.since_ms, alert.text.clone());
            let details = AlertDetails { since_ms, reporter, text, ..AlertDetails::default() };
            let record = self.fire(&key, details, &Vec::from_iter(channels));
            for delivery in record.deliveries.values_mut().filter(|_| is_delivered) {
                delivery.receipt = delivery.receipt_for(record.version);
            }
        }
    }

    pub(super) fn merge(&mut self, other: &AlertTable) {
        for (key, record) in &other.records {
            self.records.entry(key.clone()).or_default().merge(record);
        }
        for (member, number) in &other.last_claims {
            let own = self.last_claims.entry(*member).or_default();
            *own = *number.max(own);
        }
        self.evicted = self.evicted.max(other.evicted);
        self.evict();
    }

    /// Forgets the oldest resolved alerts. All members choose the same ones, so none returns by a merge.
    fn evict(&mut self) {
        let resolved = self.records.iter().filter(|(_, record)| !record.is_firing());
        let Some(excess @ 1..) = resolved.clone().count().checked_sub(RESOLVED_MAX) else { return };
        let mut oldest = Vec::from_iter(resolved.map(|(key, it)| (it.details.changed_ms, key.clone())));
        oldest.sort_unstable();
        for record in oldest[..excess].iter().filter_map(|(_, key)| self.records.remove(key)) {
            self.evicted = self.evicted.max(record.version.sequence);
        }
    }

    /// A time for a change that is later than that of all records, so that a wrong clock evicts no new one.
    pub(super) fn change_time(&self, wall_ms: u64) -> u64 {
        self.records.values().map(|record| record.details.changed_ms + 1).fold(wall_ms, u64::max)
    }
}

impl AlertRecord {
    pub(super) fn is_firing(&self) -> bool {
        self.version.is_firing()
    }

    /// The only member that can observe the condition, if there is one.
    pub(super) fn owner(&self) -> Option<NodeId> {
        self.details.is_local.then_some(self.details.reporter)
    }

    /// Orders the members that could notify or remind of this alert. The lowest one does.
    pub(super) fn rank(&self, member: NodeId) -> (bool, NodeId) {
        (member != self.details.reporter, member)
    }

    /// Whether `channel` may not show this version.
    pub(super) fn is_owed(&self, channel: &str) -> bool {
        match self.deliveries.get(channel) {
            Some(delivery) => delivery.receipt != delivery.receipt_for(self.version),
            None => self.is_firing(),
        }
    }

    pub(super) fn notification(&self, key: &str, details: &AlertDetails) -> Notification {
        let (alert, about) = split_key(key);
        Notification {
            alert: alert.to_owned(),
            about: about.to_owned(),
            is_firing: self.is_firing(),
            occurrence: self.version.sequence.div_ceil(2),
            since_ms: details.since_ms,
            text: details.text.clone(),
            reading: details.reading.clone(),
            link: details.link.clone(),
        }
    }

    pub(super) fn cover(&mut self, position: ReadingPosition) {
        self.covered = Some(self.covered.map_or(position, |covered| covered.join(position)));
    }

    fn merge(&mut self, other: &AlertRecord) {
        if other.version > self.version || (other.version == self.version && other.details < self.details) {
            self.version = other.version;
            self.details.clone_from(&other.details);
        }
        other.covered.into_iter().for_each(|position| self.cover(position));
        for (channel, theirs) in &other.deliveries {
            let own = self.deliveries.entry(channel.clone()).or_default();
            own.receipt = own.receipt.max(theirs.receipt);
            for (member, claims) in &theirs.claims {
                let own = own.claims.entry(*member).or_default();
                *own = [own[0].max(claims[0]), own[1].max(claims[1])];
            }
        }
    }
}

impl AlertVersion {
    pub(super) fn is_firing(self) -> bool {
        self.sequence % 2 == 1
    }
}

impl Delivery {
    pub(super) fn claim(&self, member: NodeId, is_firing: bool) -> Claim {
        self.claims.get(&member).map_or_else(Claim::default, |claims| claims[usize::from(is_firing)])
    }

    /// The receipt for an attempt to deliver `version` that begins now.
    pub(super) fn receipt_for(&self, version: AlertVersion) -> Receipt {
        let opposite = self.claims.values().map(|claims| claims[usize::from(!version.is_firing())].0);
        Receipt { version, opposite_claims: opposite.fold(0, u64::wrapping_add) }
    }
}

impl Receipt {
    pub(super) fn is_firing(self) -> bool {
        self.version.is_firing()
    }
}

impl Claim {
    pub(super) fn open(number: u64) -> Self {
        Claim(number << 2 | ClaimPhase::Open as u64)
    }

    pub(super) fn number(self) -> u64 {
        self.0 >> 2
    }

    pub(super) fn is_open(self) -> bool {
        self.0 & 3 == ClaimPhase::Open as u64
    }

    /// Moves the claim, if there is one, forward to `phase`.
    pub(super) fn advance(&mut self, phase: ClaimPhase) {
        if self.0 > 0 {
            self.0 = self.0.max(self.0 & !3 | phase as u64);
        }
    }
}
