//! Describes the retention of the archive.

use crate::admin_types::archive::RetentionRule;
use crate::duration;
use crate::filter_sets::intersect;

/// Formats a retention, as `for ever` or `for 365 d`.
pub fn describe(keep_s: Option<u32>) -> String {
    let Some(seconds) = keep_s else { return "for ever".to_owned() };
    format!("for {}", duration::format(seconds.into()).split(" 0 ").next().unwrap_or_default())
}

/// Says which of `rule` and `other` decides for their common topics.
pub fn describe_meeting(rule: &RetentionRule, other: &RetentionRule) -> String {
    let name = if other.removed_ms.is_some() { "the removed filter" } else { "the filter" };
    let fact = format!("{name} {} keeps its readings {}", other.filter, describe(other.keep_s));
    let Some(winner) = rule.prevailing(other) else { return format!("{fact} too") };
    let common = intersect(&rule.filter, &other.filter).unwrap_or_default();
    format!("{fact}; where both apply, on {common}, readings are kept {}", describe(winner.keep_s))
}

#[cfg(test)]
mod tests {
    use super::{RetentionRule, describe_meeting};

    fn rule(filter: &str, keep_s: Option<u32>) -> RetentionRule {
        RetentionRule { filter: filter.to_owned(), keep_s, overrides_wider: true, removed_ms: None }
    }

    #[test]
    fn a_meeting_names_the_retention_that_applies() {
        let new = rule("lab/a/#", Some(5));
        assert_eq!(
            describe_meeting(&new, &rule("lab/#", None)),
            "the filter lab/# keeps its readings for ever; where both apply, on lab/a/#, readings are kept for 5 s"
        );
        assert!(
            describe_meeting(&new, &rule("lab/+/b", None))
                .ends_with("on lab/a/b, readings are kept for ever")
        );
    }
}
