//! The value rules in the replicated settings, and the readings that their evaluation needs.

use super::rule::{RuleError, ValueRule};
use super::sample::samples_of;
use super::sample_value::{NEAR_HOLD_MS, SampleValue, Verdict};
use crate::archive::policy::{ArchivePolicy, JSON_SETTING};
use crate::archive::row::Row;
use crate::archive::tail::TailDemand;
use crate::membership::settings::Settings;
use crate::topic::{TopicFilter, filter_sets};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const KEY_PREFIX: &str = "value-rule/";
/// The start of an excursion is sought among this many rows, or more if these span less than the rule's duration.
const SEARCHED_ROWS: usize = 1_024;

/// A valid rule.
#[derive(Clone, Debug, PartialEq)]
pub struct ActiveRule {
    /// Its definition.
    pub rule: ValueRule,
    /// The Unix time of its creation. Excursions that had ended by then are not reported.
    pub created_ms: i64,
    pub(super) filter: TopicFilter,
    except: Vec<TopicFilter>,
}

#[derive(Serialize, Deserialize)]
struct StoredRule {
    rule: ValueRule,
    created_ms: i64,
}

/// Some rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleSet {
    /// The rules, sorted by filter and field.
    pub rules: Vec<Arc<ActiveRule>>,
    /// The number of further rules, which this version cannot decode.
    pub unreadable: usize,
}

impl ValueRule {
    /// The key in the replicated settings. It is JSON, because both parts can have any character.
    pub fn key(filter: &str, field: &str) -> String {
        format!("{KEY_PREFIX}{}", serde_json::json!([filter, field]))
    }
}

impl ActiveRule {
    /// Validates `rule`.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn new(rule: ValueRule, created_ms: i64) -> Result<Self, RuleError> {
        let (filter, except) = rule.parse_filters()?;
        Ok(ActiveRule { rule, created_ms, filter, except })
    }

    /// The key and the value of the rule's setting.
    pub fn entry(&self) -> (String, Option<Bytes>) {
        let (mut bytes, stored) =
            (vec![JSON_SETTING], StoredRule { rule: self.rule.clone(), created_ms: self.created_ms });
        serde_json::to_writer(&mut bytes, &stored).expect("a rule is representable as JSON");
        (ValueRule::key(&self.rule.filter, &self.rule.field), Some(bytes.into()))
    }

    /// Whether the rule watches `topic`.
    pub fn matches(&self, topic: &str) -> bool {
        self.filter.matches_text(topic) && !self.except.iter().any(|filter| filter.matches_text(topic))
    }

    /// Whether one filter of `policy` has all topics of the rule.
    pub fn is_archived(&self, policy: &ArchivePolicy) -> bool {
        policy.filters.iter().any(|archived| filter_sets::covers(&archived.filter, &self.rule.filter))
    }

    /// The measured time and the value of the latest sample in `row`.
    pub fn latest_value(&self, row: &Row) -> (i64, SampleValue) {
        let latest = samples_of(row, 0, &[&self.rule]).into_iter().flatten().last();
        latest.map(|sample| (sample.time_ms, sample.value)).expect("each row has a sample")
    }

    pub(super) fn for_ms(&self) -> i64 {
        i64::from(self.rule.for_s) * 1_000
    }

    /// Whether the rows before `rows` have no effect on the rule's alerts, or are too many to search.
    fn is_determined_by(&self, rows: &[Row]) -> bool {
        let (mut has_near, mut has_beyond) = (false, false);
        for sample in rows.iter().rev().flat_map(|row| samples_of(row, 0, &[&self.rule])).flatten() {
            match sample.verdict {
                Verdict::Clear => return true,
                Verdict::Near => has_near = true,
                Verdict::Unreadable => {}
                Verdict::Beyond(_) => has_beyond = true,
            }
        }
        let time_ms = |row: Option<&Row>| row.map_or(0, |row| row.raw().times().time_ms);
        let spare_ms = time_ms(rows.last()) - time_ms(rows.first()) - self.for_ms();
        let is_long = spare_ms >= 0 && (rows.len() >= SEARCHED_ROWS || !(has_near || has_beyond));
        is_long || (has_near && spare_ms >= NEAR_HOLD_MS)
    }
}

impl RuleSet {
    /// The rules in `settings`.
    pub fn of(settings: &Settings) -> Self {
        let decode = |bytes: &[u8]| {
            let stored: StoredRule = serde_json::from_slice(bytes.strip_prefix(&[JSON_SETTING])?).ok()?;
            ActiveRule::new(stored.rule, stored.created_ms).ok()
        };
        let mut set = RuleSet::default();
        for (_, bytes) in settings.with_prefix(KEY_PREFIX) {
            match decode(bytes) {
                Some(rule) => set.rules.push(Arc::new(rule)),
                None => set.unreadable += 1,
            }
        }
        set
    }
}

impl TailDemand for RuleSet {
    fn selects(&self, topic: &str) -> bool {
        self.rules.iter().any(|rule| rule.matches(topic))
    }

    fn is_satisfied(&self, topic: &str, rows: &[Row]) -> bool {
        self.rules.iter().filter(|rule| rule.matches(topic)).all(|rule| rule.is_determined_by(rows))
    }
}
