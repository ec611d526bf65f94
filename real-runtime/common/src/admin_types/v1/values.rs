//! The rules that raise alerts for the values of archived readings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use broker_core::internal::values::ValueRule;

/// A value rule and its alerts.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ValueRuleStatus {
    pub rule: ValueRule,
    /// The values that raise the alert, such as `above -70`.
    pub limit: String,
    /// False if the archive no longer records the rule's topics, so that it checks nothing.
    pub is_archived: bool,
    /// The topics with the alert `value_out_of_range`.
    pub out_of_range: Vec<String>,
    /// The topics with the alert `value_unreadable`.
    pub unreadable: Vec<String>,
}

/// Selects value rules.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ValueRuleQuery {
    pub filter: String,
    /// The field of one rule, which is empty for the whole payload. By default, all rules with the filter.
    pub field: Option<String>,
}

/// The last archived values of the topics that a rule matches.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ValuePreview {
    /// The number of matching topics.
    pub total: u64,
    /// The number of those that were checked: at most 2,000.
    pub checked: u64,
    /// The number of checked topics whose last value is out of range.
    pub out_of_range: u64,
    /// The number of checked topics whose last value is unreadable.
    pub unreadable: u64,
    /// Up to 20 of the checked topics, those that would raise an alert first.
    pub topics: Vec<CurrentValue>,
    /// Why the rule may not work as intended.
    pub warnings: Vec<String>,
}

/// The last archived value of a topic.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CurrentValue {
    pub topic: String,
    /// The number with its unit, the state, or the start of unreadable text. Null if the value is missing.
    pub value: Option<String>,
    pub state: ValueState,
    /// The seconds since its measurement.
    pub age_s: u64,
}

/// The verdict of a rule on a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ValueState {
    /// Beyond a limit, or in the rule's state.
    OutOfRange,
    /// Missing, or not comparable with the rule.
    Unreadable,
    /// Healthy.
    InRange,
}
