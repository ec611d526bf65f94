//! Detects shadowed access rules, which never apply because earlier rules always match first.
//!
//! A rule is reported if, for each of its actions, a single earlier rule covers all of its clients
//! and topics. A rule that is only covered by a combination of earlier rules is not detected.

use super::{ANONYMOUS, AclAccess, AclRule, RuleExpansion, glob};
use broker_core::TopicFilter;
use broker_core::auth::{AclEntry, Action, Permissions};
use std::collections::BTreeMap;

/// Returns a warning for each shadowed rule. Rules are numbered from 1.
pub fn shadowed_rules(acl: &[AclRule]) -> Vec<String> {
    // Index the earlier rules by literal user and client, to avoid a quadratic comparison in lists
    // with many per-device rules.
    let mut earlier: BTreeMap<(Option<&str>, Option<&str>), Vec<usize>> = BTreeMap::new();
    let mut warnings = Vec::new();
    for (index, rule) in acl.iter().enumerate() {
        let (user, client) = (literal(rule.user.as_deref()), literal(rule.client.as_deref()));
        let keys = [(user, client), (user, None), (None, client), (None, None)];
        let first_covering = |action: &Action| {
            let candidates = keys.iter().filter_map(|key| earlier.get(key)).flatten().copied();
            candidates.filter(|other| covers(acl, &acl[*other], rule, *action)).min()
        };
        let shadows: Option<Vec<usize>> = rule.action.actions().iter().map(first_covering).collect();
        let describe = |shadows| format!("[[acl]] {}", warning(acl, index, shadows, "move it up"));
        warnings.extend(shadows.map(describe));
        earlier.entry((user, client)).or_default().push(index);
    }
    warnings
}

/// Returns a warning if the replicated rule at `index` is shadowed. Rules are numbered from 1.
pub fn shadow_warning(acl: &[AclRule], index: usize) -> Option<String> {
    let first_covering =
        |action: &Action| (0..index).find(|other| covers(acl, &acl[*other], &acl[index], *action));
    let shadows: Option<Vec<usize>> = acl[index].action.actions().iter().map(first_covering).collect();
    let shadows = shadows?;
    // A replicated rule cannot be moved.
    let reorder = format!("remove it, and add it again at position {}", shadows.iter().min()? + 1);
    Some(warning(acl, index, shadows, &reorder))
}

/// Returns a warning if the rule at `index` allows an action on all topics for which a later rule
/// denies it. Rules are numbered from 1.
pub fn overridden_denial_warning(acl: &[AclRule], index: usize) -> Option<String> {
    let rule = Some(&acl[index]).filter(|rule| rule.access == AclAccess::Allow)?;
    let (denial, position) = acl.iter().zip(1..).skip(index + 1).find(|(later, _)| {
        later.access == AclAccess::Deny
            && later.action.actions().iter().any(|action| covers(acl, rule, later, *action))
    })?;
    Some(format!(
        "this rule overrides the rule at position {position} (deny {:?}); to keep that denial, add it again \
         at position {}",
        denial.filter,
        index + 1
    ))
}

fn literal(pattern: Option<&str>) -> Option<&str> {
    pattern.filter(|pattern| !pattern.contains('*'))
}

fn warning(acl: &[AclRule], index: usize, mut shadows: Vec<usize>, reorder: &str) -> String {
    shadows.dedup();
    let rule = &acl[index];
    let verb = |rule: &AclRule| if rule.access == AclAccess::Allow { "allow" } else { "deny" };
    let name = |at: usize| format!("number {} ({} {:?})", at + 1, verb(&acl[at]), acl[at].filter);
    let is_redundant = shadows.iter().all(|other| acl[*other].access == rule.access);
    let remedy =
        if is_redundant { "remove it".to_owned() } else { format!("the first match decides, so {reorder}") };
    let shadows: Vec<String> = shadows.into_iter().map(name).collect();
    format!("rule {} never applies: it is shadowed by {}; {remedy}", name(index), shadows.join(" and "))
}

/// Whether `wide` matches every request for `action` that `narrow` matches.
fn covers(acl: &[AclRule], wide: &AclRule, narrow: &AclRule, action: Action) -> bool {
    // A rule with `%u` applies only to clients with a user name, as if it had `user = "*"`.
    let narrow_user = narrow.user.as_deref().or(narrow.filter.contains("%u").then_some("*"));
    // A `*` in the narrow pattern can only be matched by a `*` in the wide one.
    let covers_user = match (wide.user.as_deref(), narrow_user) {
        (None, _) | (Some(ANONYMOUS), Some(ANONYMOUS)) => true,
        (Some(ANONYMOUS), _) | (_, None | Some(ANONYMOUS)) => false,
        (Some(wide), Some(narrow)) => glob(wide, narrow),
    };
    let covers_client = glob(wide.client.as_deref().unwrap_or("*"), narrow.client.as_deref().unwrap_or("*"));
    if !(covers_user && covers_client && wide.action.actions().contains(&action)) {
        return false;
    }
    // Substitute the user name and client identifier of `narrow` into both filters. If `narrow` has
    // no literal name, `%u` or `%c` stays in place and matches only itself.
    let user = narrow.only_user().unwrap_or("%u");
    let client = literal(narrow.client.as_deref()).unwrap_or("%c");
    match (wide.expand(acl, client, Some(user)), narrow.filter_for(client, Some(user))) {
        (Ok(RuleExpansion::Filter(wide)), Ok(Some(narrow))) => filter_covers(wide, &narrow),
        _ => false,
    }
}

fn filter_covers(wide: TopicFilter, narrow: &TopicFilter) -> bool {
    let rules = vec![AclEntry { allow: true, action: Action::Subscribe, filter: wide }];
    Permissions { rules: rules.into(), otherwise: false }.allows_filter(narrow)
}

#[cfg(test)]
mod tests {
    use super::{AclRule, shadow_warning, shadowed_rules};

    /// Parses a rule from `ACCESS ACTION FILTER [KEY=VALUE]`.
    fn rule(text: &str) -> AclRule {
        let words: Vec<&str> = text.split(' ').collect();
        let (access, action, filter, subject) = (words[0], words[1], words[2], words[3..].join("\n"));
        toml::from_str(&format!("access = '{access}'\naction = '{action}'\nfilter = '{filter}'\n{subject}"))
            .expect(text)
    }

    #[test]
    fn a_rule_is_shadowed_only_if_all_its_clients_actions_and_topics_are_covered() {
        for (first, second, expected) in [
            ("allow all lab/#", "deny all lab/door", true),
            ("deny all lab/door", "allow all lab/#", false),
            ("allow all lab/+", "deny all lab/#", false),
            ("allow all #", "deny all $SYS/#", false),
            ("allow publish #", "deny all a", false),
            ("allow all # user='a*'", "deny publish a user='al*'", true),
            ("allow all # user='al*'", "deny publish a user='a*'", false),
            ("allow all # user='alice'", "deny all a user='bob'", false),
            ("allow all # user='*'", "deny all a", false),
            ("allow all # user='*'", "deny all %u/a", true),
            ("allow all # user='*'", "deny all a anonymous=true", false),
            ("allow all # anonymous=true", "deny all a anonymous=true", true),
            ("allow all # anonymous=true", "deny all a", false),
            ("allow all # client='c1'", "deny all a", false),
            ("allow all # client='*'", "deny all a client='c1'", true),
            ("allow all %u/#", "deny all %u/admin", true),
            ("allow all %u/#", "deny all %c/admin", false),
            ("allow all %u/#", "deny all alice/admin", false),
            ("allow all %u/#", "deny all alice/admin user='alice'", true),
        ] {
            assert_eq!(
                shadowed_rules(&[rule(first), rule(second)]).len(),
                usize::from(expected),
                "{first}, {second}"
            );
        }
    }

    #[test]
    fn the_warning_names_the_rules_and_the_remedy() {
        let acl = ["allow publish #", "allow subscribe a/#", "deny all a/b", "allow publish c"].map(rule);
        let expected = [
            "[[acl]] rule number 3 (deny \"a/b\") never applies: it is shadowed by number 1 (allow \"#\") and number 2 \
             (allow \"a/#\"); the first match decides, so move it up",
            "[[acl]] rule number 4 (allow \"c\") never applies: it is shadowed by number 1 (allow \"#\"); remove it",
        ];
        assert_eq!(shadowed_rules(&acl), expected);
        let replicated = shadow_warning(&acl, 2).expect("the rule is shadowed");
        assert!(replicated.starts_with("rule number 3") && replicated.ends_with("again at position 1"));
    }
}
