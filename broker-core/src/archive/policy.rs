//! The replicated setting of the archive. All times are Unix milliseconds.

use super::row::LATEST_MS;
use crate::membership::settings::Settings;
use crate::topic::{TopicFilter, TopicName};
use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The first byte of a replicated setting whose remainder is JSON.
pub(crate) const JSON_SETTING: u8 = 1;

/// The replicated setting of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ArchivePolicy {
    /// A random name of the data set, which is part of its file names.
    pub id: String,
    /// The members that keep a copy.
    pub holders: Vec<u32>,
    /// The topics that are being archived.
    pub filters: Vec<ArchiveFilter>,
    /// The latest filters that were removed.
    pub removed_filters: Vec<String>,
    /// The retentions of removed filters, which still apply to their readings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_retentions: Vec<RetentionRule>,
    /// The latest periods in which a filter that has ever been removed was not in effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pauses: Vec<FilterPause>,
    /// The deletions, which each copy carries out once.
    pub deletions: Vec<Deletion>,
    /// The latest imports. The first one also covers the periods of all earlier ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub imports: Vec<ArchiveImport>,
    /// The number of times that a filter has taken effect.
    pub filter_starts: u64,
    /// When the first filter took effect.
    pub started_ms: Option<i64>,
    /// The time from which the ages of readings are measured.
    pub retention_ms: i64,
}

/// A filter of the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveFilter {
    /// The topic filter.
    pub filter: String,
    /// The age in seconds at which readings are deleted. Null keeps them for ever.
    pub keep_s: Option<u32>,
    /// Whether `keep_s` also applies inside a wider filter with a longer retention. False for a retention that was
    /// set before feature level 7.
    #[serde(default)]
    pub overrides_wider: bool,
    /// When the filter was requested.
    pub added_ms: i64,
    /// When the reachable holders had subscribed. Null until then.
    pub since_ms: Option<i64>,
}

/// The retention of a current or a removed filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RetentionRule {
    /// The topic filter.
    pub filter: String,
    /// The age in seconds at which readings are deleted. Null keeps them for ever.
    pub keep_s: Option<u32>,
    /// Whether `keep_s` also applies inside a wider filter with a longer retention.
    pub overrides_wider: bool,
    /// When the filter was removed. The rule applies to the readings from before that.
    pub removed_ms: Option<i64>,
}

/// A period in which a filter was not in effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilterPause {
    /// The topic filter.
    pub filter: String,
    /// The time of its removal or 0, and that of its next start.
    pub period: ArrivalPeriod,
}

/// Deleted readings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    /// Their topic filter.
    pub filter: String,
    /// The first time.
    pub since_ms: i64,
    /// The end of the times, which is excluded.
    pub until_ms: i64,
    /// The time of the request, which the cluster sets. It tells two deletions of the same readings apart.
    #[serde(default)]
    pub requested_ms: i64,
    /// Whether the period has arrival times, and not measured times. If it is missing, a request has measured times,
    /// and a deletion in the policy has arrival times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrival_time: Option<bool>,
}

/// Names one deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "DeletionName")]
pub struct DeletionSelector {
    /// Its exact topic filter.
    pub filter: String,
    /// Its `requested_ms`. It is needed if several deletions have this filter.
    pub id: Option<i64>,
}

/// A finished import. A copy that has not stored it has a gap in its period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveImport {
    /// A random number.
    pub id: u64,
    /// The arrival times of its readings.
    pub period: ArrivalPeriod,
}

/// The earliest and the latest arrival time of some readings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArrivalPeriod {
    /// The earliest time.
    pub from_ms: i64,
    /// The latest time.
    pub to_ms: i64,
}

impl ArrivalPeriod {
    /// The times that both have, if there are any.
    pub fn intersection(self, other: Self) -> Option<Self> {
        let (from_ms, to_ms) = (self.from_ms.max(other.from_ms), self.to_ms.min(other.to_ms));
        (from_ms <= to_ms).then_some(ArrivalPeriod { from_ms, to_ms })
    }

    /// The shortest period that covers both.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        ArrivalPeriod { from_ms: self.from_ms.min(other.from_ms), to_ms: self.to_ms.max(other.to_ms) }
    }
}

impl ArchivePolicy {
    /// The key in the replicated settings.
    pub const KEY: &str = "archive";

    /// The policy in `settings`, if there is one that this version can decode.
    pub fn of(settings: &Settings) -> Option<Self> {
        Self::decode(settings.get(Self::KEY)?)
    }

    /// Decodes the value of the setting.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes.strip_prefix(&[JSON_SETTING])?).ok()
    }

    /// The periods in which no filter or import has covered `topic`, as far as the policy remembers, sorted by time.
    pub fn unarchived(&self, topic: &TopicName) -> Vec<ArrivalPeriod> {
        let mut unarchived = vec![ArrivalPeriod { from_ms: 0, to_ms: LATEST_MS }];
        let matches = |filter: &str| TopicFilter::parse(&filter.into()).is_ok_and(|it| it.matches(topic));
        for rule in self.retentions().filter(|rule| matches(&rule.filter)) {
            let pauses = self.pauses.iter().filter(|it| it.filter == rule.filter);
            let mut absent = Vec::from_iter(pauses.map(|it| it.period));
            let first = self.filters.iter().find(|it| it.filter == rule.filter && absent.is_empty());
            absent.extend(first.map(|it| ArrivalPeriod { from_ms: 0, to_ms: it.added_ms }));
            absent.extend(rule.removed_ms.map(|from_ms| ArrivalPeriod { from_ms, to_ms: LATEST_MS }));
            let common = |one: ArrivalPeriod| absent.iter().filter_map(move |other| one.intersection(*other));
            unarchived = unarchived.into_iter().flat_map(common).collect();
        }
        // The policy does not know the topics of an import. A pause among imported readings is a silence.
        for ArchiveImport { period, .. } in &self.imports {
            let outside = [(0, period.from_ms - 1), (period.to_ms + 1, LATEST_MS)];
            let outside = outside.map(|(from_ms, to_ms)| ArrivalPeriod { from_ms, to_ms });
            let common =
                |one: ArrivalPeriod| outside.into_iter().filter_map(move |other| one.intersection(other));
            unarchived = unarchived.into_iter().flat_map(common).collect();
        }
        unarchived
    }

    /// The value of the setting.
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![JSON_SETTING];
        serde_json::to_writer(&mut bytes, self).expect("a policy is representable as JSON");
        bytes.into()
    }
}

/// Whether the archive can record `filter`. The broker's own topics have no arrival times.
pub fn can_record(filter: &TopicFilter) -> bool {
    filter.share().is_none()
        && !["$SYS", "$dead-letter"].contains(&filter.levels().next().unwrap_or_default())
}
