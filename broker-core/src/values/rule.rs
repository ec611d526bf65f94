//! A value rule, and its verdict on one value.

use super::sample_value::{SampleValue, Verdict, format_number};
use crate::archive::policy::can_record;
use crate::topic::{TopicFilter, filter_sets};
use quorate_samples::numeric_text::NumericText;
use quorate_samples::{unit, value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of rules.
pub const VALUE_RULES_MAX: usize = 256;
const EXCLUSIONS_MAX: usize = 32;
/// The length of a filter or a field.
const NAME_BYTES_MAX: usize = 1_024;
/// The margin of a limit is at least this share of the limit.
const MARGIN_SHARE: f64 = 0.05;
/// A larger margin for limits near an arbitrary zero, such as that of temperatures.
const MARGIN_NEAR_ZERO: f64 = 1.0;
/// A margin is at most this share of a limit other than zero, and of the range between two limits.
const MARGIN_SHARE_MAX: f64 = 0.25;

/// Raises an alert for each matching topic whose value is out of range or unreadable. The filter and the field
/// identify the rule. It has either limits or a state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ValueRule {
    /// The watched topics, which must be archived.
    pub filter: String,
    /// The field of the payload, such as `air.celsius`. The empty field is the whole payload.
    #[serde(default)]
    pub field: String,
    /// Up to 32 filters of topics that the rule does not watch.
    #[serde(default)]
    pub except: Vec<String>,
    /// A greater value is out of range.
    pub above: Option<f64>,
    /// A smaller value is out of range.
    pub below: Option<f64>,
    /// The unit of the limits, such as `kW`, or empty.
    #[serde(default)]
    pub unit: String,
    /// The state that is out of range, such as `OPEN`, in any case.
    pub is: Option<String>,
    /// The seconds for which a value must be out of range or unreadable before its alert fires.
    #[serde(default)]
    pub for_s: u32,
}

/// Why a [`ValueRule`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RuleError {
    #[error("`{0}` is invalid: {1}")]
    Filter(&'static str, String),
    #[error("`{0}` is longer than {NAME_BYTES_MAX} bytes")]
    TooLong(&'static str),
    #[error("the archive cannot record this filter, so its values cannot be checked")]
    NotRecordable,
    #[error("`except` has more than {EXCLUSIONS_MAX} filters; combine some with wildcards")]
    TooManyExclusions,
    #[error("`except` excludes every topic of `filter`")]
    ExcludesAll,
    #[error("give a limit with `above` or `below`, or else a state with `is`")]
    NoCondition,
    #[error("a limit must be a finite number, such as -70, 8°C or 1.2kW")]
    NotANumber,
    #[error("`below` must not exceed `above`, or every value would raise the alert")]
    EmptyRange,
    #[error("the two limits have different units")]
    DifferentUnits,
    #[error("a unit is one short word such as kW, and needs a limit")]
    Unit,
    #[error(
        "`is` must be a short word such as OPEN, or a number; a missing value raises an alert in any case"
    )]
    State,
}

impl ValueRule {
    /// Sets the limits and their unit from text such as `-70` or `1.2 kW`.
    ///
    /// # Errors
    /// If a limit is no number, or the units are not convertible.
    pub fn set_limits(&mut self, above: Option<&str>, below: Option<&str>) -> Result<(), RuleError> {
        let mut common = "";
        for (limit, text) in [(&mut self.above, above), (&mut self.below, below)] {
            let Some(text) = text else { continue };
            let (digits, unit) = match NumericText::parse(text) {
                Some(NumericText::WithUnit(digits, unit)) if text.parse::<f64>().is_err() => (digits, unit),
                _ => (text.trim().to_owned(), ""),
            };
            let number =
                digits.parse().ok().filter(|it: &f64| it.is_finite()).ok_or(RuleError::NotANumber)?;
            common = if common.is_empty() { unit } else { common };
            let converted = if unit.is_empty() { Some(number) } else { unit::convert(number, unit, common) };
            *limit = Some(converted.ok_or(RuleError::DifferentUnits)?);
        }
        self.unit = common.to_owned();
        Ok(())
    }

    /// Validates the rule, and returns its filter and its exclusions.
    pub(super) fn parse_filters(&self) -> Result<(TopicFilter, Vec<TopicFilter>), RuleError> {
        let filter = parse_filter("filter", &self.filter)?;
        let except = self.except.iter().map(|text| parse_filter("except", text));
        let except = except.collect::<Result<Vec<_>, _>>()?;
        let has_limit = self.above.is_some() || self.below.is_some();
        let is_unit = |unit: &str| {
            let sample = format!("1 {unit}");
            matches!(NumericText::parse(&sample), Some(NumericText::WithUnit(_, it)) if it == unit)
        };
        let is_state = |state: &str| match SampleValue::of_text(state) {
            SampleValue::State(word) => *word == *state,
            SampleValue::Number(_, unit) => unit.is_empty() && state.parse::<f64>().is_ok(),
            SampleValue::Missing | SampleValue::Absent | SampleValue::Unreadable(_) => false,
        };
        let checks = [
            (can_record(&filter), RuleError::NotRecordable),
            (self.field.len() <= NAME_BYTES_MAX, RuleError::TooLong("field")),
            (except.len() <= EXCLUSIONS_MAX, RuleError::TooManyExclusions),
            (!self.except.iter().any(|it| filter_sets::covers(it, &self.filter)), RuleError::ExcludesAll),
            (has_limit != self.is.is_some(), RuleError::NoCondition),
            (self.above.iter().chain(&self.below).all(|it| it.is_finite()), RuleError::NotANumber),
            (self.above.zip(self.below).is_none_or(|(above, below)| below <= above), RuleError::EmptyRange),
            (self.unit.is_empty() || (has_limit && is_unit(&self.unit)), RuleError::Unit),
            (self.is.as_deref().is_none_or(is_state), RuleError::State),
        ];
        checks.into_iter().find(|(holds, _)| !holds).map_or(Ok((filter, except)), |(_, error)| Err(error))
    }

    /// The values that raise the alert, such as `above -70`, `below 2 or above 8 °C`, or `OPEN`.
    pub fn describe_limit(&self) -> String {
        let limits = [("below", self.below), ("above", self.above)].into_iter();
        let limits = limits.filter_map(|(side, limit)| Some(format!("{side} {}", format_number(limit?))));
        let limits = format!("{} {}", Vec::from_iter(limits).join(" or "), self.unit);
        self.is.clone().unwrap_or_else(|| limits.trim_end().to_owned())
    }

    /// The subject of this rule's alerts for `topic`, such as `lab/1/freezer: celsius above -70`.
    pub fn subject(&self, topic: &str) -> String {
        let separator = if self.field.is_empty() { "" } else { " " };
        format!("{topic}: {}{separator}{}", self.field, self.describe_limit())
    }

    /// Compares `value` with the rule. A value that could never raise the alert is unreadable, so that a wrong rule
    /// does not look healthy.
    pub fn judge(&self, value: &SampleValue) -> Verdict {
        let verdict = |is_equal| if is_equal { Verdict::Beyond(0.0) } else { Verdict::Clear };
        match (&self.is, value) {
            (None, SampleValue::Number(number, unit)) => {
                self.in_own_unit(*number, unit).map_or(Verdict::Unreadable, |it| self.judge_number(it))
            }
            (Some(state), SampleValue::Number(number, _)) => {
                state.parse().map_or(Verdict::Unreadable, |state: f64| verdict(state == *number))
            }
            (Some(state), SampleValue::State(word)) if state.starts_with(char::is_alphabetic) => {
                let is_equal = state.eq_ignore_ascii_case(word);
                // `true` is not the opposite of `OPEN`.
                let is_comparable = |pair: [String; 2]| pair.iter().any(|it| it.eq_ignore_ascii_case(word));
                match is_equal || value::pair(state).is_none_or(is_comparable) {
                    true => verdict(is_equal),
                    false => Verdict::Unreadable,
                }
            }
            _ => Verdict::Unreadable,
        }
    }

    /// Why `value` is not comparable with the rule, if it is neither comparable nor missing.
    pub fn explain(&self, value: &SampleValue) -> Option<&'static str> {
        Some(match value {
            SampleValue::Missing | SampleValue::Absent => return None,
            _ if self.judge(value) != Verdict::Unreadable => return None,
            _ if self.is.is_some() => "it is not comparable with the rule's state",
            SampleValue::Number(..) if self.unit.is_empty() => {
                "its unit has a prefix, so the limit needs a unit"
            }
            SampleValue::Number(..) => "its unit is not that of the limit",
            SampleValue::State(_) | SampleValue::Unreadable(_) => "it is not a number",
        })
    }

    /// Why the rule may be mistaken, although `value` is in range.
    pub fn doubt(&self, value: &SampleValue) -> Option<String> {
        match (self.is.as_deref(), value) {
            (Some(state), SampleValue::State(word)) if value::pair(state).is_none() => {
                let [first, second] = value::pair(word)?;
                Some(format!("usually reports {first} or {second}; check the spelling of {state}"))
            }
            (None, SampleValue::Number(number, _)) if *number == 0.0 && self.above == Some(0.0) => Some(
                "is at the limit, where an alert ends only after 30 minutes; for a flag, use `--is 1`"
                    .to_owned(),
            ),
            _ => None,
        }
    }

    /// The description and the position of each limit, on an axis of numbers in `unit`, or of these `states`.
    pub fn limits_on_axis(&self, unit: &str, states: &[String]) -> Vec<(String, f64)> {
        if let Some(state) = &self.is {
            let index = states.iter().position(|it| it.eq_ignore_ascii_case(state)).map(|index| index as f64);
            let number = state.parse().ok().filter(|_| states.is_empty());
            return Vec::from_iter(index.or(number).map(|position| (state.clone(), position)));
        }
        let convert = |limit| match self.unit.as_str() {
            own if own.is_empty() || unit.is_empty() => self.in_own_unit(limit, unit),
            own => unit::convert(limit, own, unit),
        };
        let sides = [ValueRule { below: None, ..self.clone() }, ValueRule { above: None, ..self.clone() }];
        let place = |side: &ValueRule| Some((side.describe_limit(), convert(side.above.or(side.below)?)?));
        sides.iter().filter(|_| states.is_empty()).filter_map(place).collect()
    }

    /// Without a unit, a limit of 1000 could mean watts or kilowatts, so a value with a prefix is not comparable.
    fn in_own_unit(&self, number: f64, unit: &str) -> Option<f64> {
        match (unit, self.unit.as_str()) {
            ("", _) => Some(number),
            (_, "") => unit::scale(unit).is_none_or(|(_, power)| power == 0).then_some(number),
            (from, to) => unit::convert(number, from, to),
        }
    }

    fn judge_number(&self, number: f64) -> Verdict {
        let judge = |limit: f64, excess: f64| match excess {
            _ if excess > 0.0 => Verdict::Beyond(excess),
            _ if -excess > self.margin(limit) => Verdict::Clear,
            _ => Verdict::Near,
        };
        let above = self.above.map_or(Verdict::Clear, |limit| judge(limit, number - limit));
        let below = self.below.map_or(Verdict::Clear, |limit| judge(limit, limit - number));
        if above > below { above } else { below }
    }

    /// The distance beyond which a value is clearly within `limit`.
    fn margin(&self, limit: f64) -> f64 {
        let range = self.above.zip(self.below).map(|(above, below)| above - below);
        let scales = range.into_iter().chain((limit != 0.0).then_some(limit.abs()));
        let margin = (MARGIN_SHARE * limit.abs()).max(MARGIN_NEAR_ZERO);
        scales.map(|scale| MARGIN_SHARE_MAX * scale).fold(margin, f64::min)
    }
}

fn parse_filter(name: &'static str, text: &str) -> Result<TopicFilter, RuleError> {
    let filter =
        TopicFilter::parse(&text.into()).map_err(|error| RuleError::Filter(name, error.to_string()))?;
    match filter.share() {
        _ if text.len() > NAME_BYTES_MAX => Err(RuleError::TooLong(name)),
        Some(_) => Err(RuleError::Filter(name, "it is a shared subscription".to_owned())),
        None => Ok(filter),
    }
}
