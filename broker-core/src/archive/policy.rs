//! The replicated setting of the archive. All times are Unix milliseconds.

use crate::membership::settings::Settings;
use crate::topic::TopicFilter;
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

/// Deleted readings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    /// Their topic filter.
    pub filter: String,
    /// The first arrival time.
    pub since_ms: i64,
    /// The end of the arrival times, which is excluded.
    pub until_ms: i64,
    /// The time of the request, which the cluster sets. It tells two deletions of the same readings apart.
    #[serde(default)]
    pub requested_ms: i64,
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
