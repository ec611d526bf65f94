//! Detects a name that turns a rule with `%u` or `%c` into the topics of other clients.
//!
//! With the rules `lab/%u/#` and `%u/#`, the second one would give the user `lab` the topics of all users. Of two
//! such rules, the one with more literal text in the contested level keeps the topics.

use super::{AclAccess, AclRule, glob};

/// The first other rule of `acl` whose topics `rule` would grant, when its filter is `expanded` for one client.
pub(super) fn invaded_rule<'a>(rule: &AclRule, expanded: &str, acl: &'a [AclRule]) -> Option<&'a AclRule> {
    // A rule for one user has the meaning that its author has seen.
    let is_literal = rule.only_user().is_some() && !rule.filter.contains("%c");
    if is_literal || rule.access == AclAccess::Deny || !has_placeholder(&rule.filter) {
        return None;
    }
    acl.iter().find(|other| {
        other.access == AclAccess::Allow
            && has_placeholder(&other.filter)
            && yields_to(&rule.filter, &other.filter)
            && overlaps(expanded, &other.filter)
    })
}

pub(super) fn has_placeholder(text: &str) -> bool {
    text.contains("%u") || text.contains("%c")
}

/// Whether `own` has a placeholder in a level where `other` is more specific, and `other` has a placeholder in
/// that level or a later one.
fn yields_to(own: &str, other: &str) -> bool {
    let literal_bytes = |level: &str| level.replace("%u", "").replace("%c", "").len();
    let other = Vec::from_iter(other.split('/'));
    own.split('/').zip(&other).enumerate().any(|(index, (own_level, other_level))| {
        has_placeholder(own_level)
            && !matches!(*other_level, "+" | "#")
            && literal_bytes(other_level) > literal_bytes(own_level)
            && other[index..].iter().any(|level| has_placeholder(level))
    })
}

/// Whether `filter` has a topic in common with `pattern`, for some names in place of the pattern's placeholders.
fn overlaps(filter: &str, pattern: &str) -> bool {
    let (mut levels, mut patterns) = (filter.split('/'), pattern.split('/'));
    loop {
        match (levels.next(), patterns.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some("+"), Some(_)) | (Some(_), Some("+")) => {}
            (Some(level), Some(pattern)) if glob(&pattern.replace("%u", "*").replace("%c", "*"), level) => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{AclRule, explain_names, permissions, reader_permissions, shadowed_rules};
    use broker_core::TopicName;
    use broker_core::auth::Action;

    /// Parses allow rules of the form `FILTER [KEY=VALUE]`.
    fn acl(rules: &[&str]) -> Vec<AclRule> {
        let parse = |rule: &&str| {
            let (filter, subject) = rule.split_once(' ').unwrap_or((rule, ""));
            toml::from_str(&format!("access = 'allow'\naction = 'all'\nfilter = '{filter}'\n{subject}"))
        };
        rules.iter().map(|rule| parse(rule).expect(rule)).collect()
    }

    #[test]
    fn a_name_does_not_grant_the_topics_of_other_clients() {
        for (rules, name, topic, expected) in [
            (&["lab/%u/#", "%u/#"][..], "lab", "lab/freezer/t", false),
            (&["%u/#", "lab/%u/#"], "lab", "lab/freezer/t", false),
            (&["lab/%u/#", "%u/#"], "lab", "lab/lab/t", true),
            (&["lab/%u/#", "%u/#"], "freezer", "lab/freezer/t", true),
            (&["lab/%u/#", "%u/#"], "freezer", "freezer/t", true),
            (&["lab/%u/#", "%c/#"], "lab", "lab/freezer/t", false),
            (&["lab/%u/#", "lab/commands/%c"], "commands", "lab/commands/door", false),
            (&["%u/#", "dev-%u/#"], "dev-bob", "dev-bob/t", false),
            (&["%u/#", "dev-%u/#"], "bob", "dev-bob/t", true),
            (&["%u/status", "devices/%u"], "devices", "devices/status", false),
            (&["%u/status", "devices/%u"], "status", "devices/status", true),
            (&["%u/a/b", "lab/%u"], "lab", "lab/a/b", true),
            (&["%u/#", "+/%u/#"], "lab", "lab/t", true),
            (&["%u/#"], "$bridge", "$bridge", false),
            // Sharing a user's topics does not take them from that user.
            (&["lab/%u/#", "lab/freezer/# user='maria'"], "freezer", "lab/freezer/t", true),
            (&["lab/%u/#", "lab/weather/#"], "weather", "lab/weather/t", true),
            (&["lab/%u/#", "%u/# user='lab'"], "lab", "lab/freezer/t", true),
        ] {
            let (acl, topic) = (acl(rules), TopicName::parse(topic.into()).expect("a topic"));
            let own = permissions(&acl, name, Some(name)).expect("the client may connect");
            assert_eq!(own.allows(Action::Publish, &topic), expected, "{rules:?}, {name}");
            let history = reader_permissions(&acl, "", Some(name)).expect("the user may log in");
            assert_eq!(history.allows(Action::Subscribe, &topic), expected, "{rules:?}, {name}");
        }
    }

    #[test]
    fn the_skipped_rule_is_explained_and_shadows_no_explicit_grant() {
        let acl = acl(&["lab/%u/#", "%u/#", "lab/# user='lab'"]);
        let problem = explain_names(&acl, "c1", Some("lab")).expect("a rule is skipped").to_string();
        assert!(problem.contains("`%u/#` is skipped") && problem.contains("`lab/%u/#`"), "{problem}");
        assert!(explain_names(&acl, "c1", Some("freezer")).is_none());
        assert_eq!(shadowed_rules(&acl), [""; 0]);
    }
}
