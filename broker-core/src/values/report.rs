//! The result of an evaluation of the value rules.

use super::rule_set::ActiveRule;
use super::sample_value::SampleValue;
use crate::alerts::ReadingPosition;
use std::sync::Arc;

/// Tells whether the alert with a name and a subject is firing.
pub type FiringTest<'a> = &'a dyn Fn(&str, &str) -> bool;

/// The alerts of a value rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValueAlert {
    /// The last readable value is beyond a limit, or in the rule's state.
    OutOfRange,
    /// The last value is missing, or not comparable with the rule.
    Unreadable,
}

/// A period in which the samples of one topic have violated one rule. Its times are measured times.
#[derive(Clone, Debug, PartialEq)]
pub struct Excursion {
    /// The time of the first violating sample.
    pub since_ms: i64,
    /// The time of the last violating sample, or of the first good one after it.
    pub until_ms: i64,
    /// The time of the sample before the excursion, if one is known.
    pub preceded_ms: Option<i64>,
    /// The value that is farthest from the limit.
    pub extreme: SampleValue,
    pub(super) excess: f64,
    /// The value of the last sample, which can be a good one.
    pub latest: SampleValue,
    /// The reading with which it had lasted long enough.
    pub raised_at: ReadingPosition,
    /// The last violating reading.
    pub last_at: ReadingPosition,
    /// Whether it is known only from readings that arrived late.
    pub is_late: bool,
    /// The number of excursions that this one combines, because they became known together.
    pub count: u32,
}

/// An excursion with its rule and its topic.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueFinding {
    /// The alert that it raises.
    pub alert: ValueAlert,
    /// The violated rule.
    pub rule: Arc<ActiveRule>,
    /// The topic.
    pub topic: String,
    /// The period and the values.
    pub excursion: Excursion,
    /// The number of half hours for which the alert has been due.
    pub stage: u64,
    /// Whether the value is good again, but not for long enough.
    pub is_recovering: bool,
}

/// The knowledge of one node about the value rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ValueReport {
    /// The excursions whose alerts must fire, sorted by topic.
    pub current: Vec<ValueFinding>,
    /// The excursions that have ended in the last minutes.
    pub past: Vec<ValueFinding>,
    /// Whether `current` may lack excursions.
    pub is_undecided: bool,
    /// The rules whose topics the archive does not record.
    pub unarchived: Vec<Arc<ActiveRule>>,
    /// Why this node checks no values, or only some, although it should.
    pub problem: Option<String>,
}

impl ValueAlert {
    pub(super) const ALL: [ValueAlert; 2] = [ValueAlert::OutOfRange, ValueAlert::Unreadable];

    /// The name in notifications.
    pub const fn name(self) -> &'static str {
        match self {
            ValueAlert::OutOfRange => "value_out_of_range",
            ValueAlert::Unreadable => "value_unreadable",
        }
    }
}

impl Excursion {
    /// Adds the period and the values of `other`.
    pub(super) fn absorb(&mut self, other: Excursion) {
        if other.since_ms < self.since_ms {
            self.since_ms = other.since_ms;
            self.preceded_ms = other.preceded_ms;
        }
        self.until_ms = self.until_ms.max(other.until_ms);
        if other.excess > self.excess {
            self.extreme = other.extreme;
            self.excess = other.excess;
        }
    }

    pub(super) fn overlaps(&self, other: &Excursion) -> bool {
        self.since_ms <= other.until_ms && other.since_ms <= self.until_ms
    }
}
