//! Computes the rules of one user, or of the anonymous clients, from their roles.
//!
//! Mosquitto has separate ACL lists for subscribing and for receiving, and Quorate has one for both. A topic
//! becomes readable if both lists allow it. That grants no new access: in mosquitto, a client could receive
//! that topic by subscribing to the topic itself or to the literal filter that allows it.

use super::file::DefaultAcls;
use super::roles::{AclLists, RoleAcl};
use quorate_common::config::{ANONYMOUS, AclAccess, AclAction, AclRule};
use quorate_common::filter_sets::{covers, intersect_with};
use std::collections::BTreeSet;

/// The filters that replace a default access of "allow". They omit the `$` topics other than `$SYS`, because
/// no filter matches all of those.
const ALL_TOPICS: [&str; 2] = ["#", "$SYS/#"];
/// Maximum length of a rule list from which redundant rules are removed, which takes quadratic time.
const PRUNED_RULES_MAX: usize = 200;

/// A user, or the anonymous clients.
pub(super) struct AclSubject<'a> {
    pub(super) user: Option<&'a str>,
    /// The only client identifier that the user may have.
    pub(super) client_id: Option<&'a str>,
    /// The roles in the order in which mosquitto checks them.
    pub(super) roles: Vec<&'a AclLists>,
}

pub(super) struct ConvertedRules {
    pub(super) list: Vec<AclRule>,
    /// Whether mosquitto allows a subscription that no rule of `list` covers.
    pub(super) needs_wide_subscriptions: bool,
    /// The work that computing the rules took, roughly in comparisons of filters.
    pub(super) cost: usize,
}

impl AclSubject<'_> {
    /// Computes the subject's rules. `None` if that would take more than `cost_max` comparisons of filters.
    pub(super) fn rules(&self, defaults: &DefaultAcls, cost_max: usize) -> Option<ConvertedRules> {
        let (subscribe, receive) = (self.subscribe_entries(), self.entries(|role| &role.receive));
        let entries: usize = self.roles.iter().map(|role| role.len()).sum();
        let mut cost = entries + subscribe.len().saturating_mul(receive.len());
        if cost > cost_max {
            return None;
        }
        let mut writes: Vec<_> = self
            .entries(|role| &role.send)
            .iter()
            .map(|entry| self.rule(&entry.filter, entry.allows))
            .collect();
        if defaults.send {
            writes.extend(["#", "$SYS/broker/connection/+/state"].map(|filter| self.rule(filter, true)));
        }
        let mut reads = self.read_rules(&subscribe, &receive, defaults);
        for rules in [&mut writes, &mut reads] {
            if rules.len() <= PRUNED_RULES_MAX {
                cost += rules.len().pow(2);
                prune(rules);
            }
        }
        // If receiving is allowed by default and never denied, the rules cover every allowed subscription.
        let restricts_receiving = !defaults.receive || receive.iter().any(|entry| !entry.allows);
        if restricts_receiving {
            cost += subscribe.len().saturating_mul(reads.len()) + receive.len().pow(2);
        }
        let needs_wide_subscriptions = restricts_receiving && cost <= cost_max && {
            let allowed = subscribe.iter().filter(|entry| entry.allows).map(|entry| &*entry.filter);
            let mut allowed = allowed.chain(ALL_TOPICS.into_iter().filter(|_| defaults.subscribe));
            has_exception(&receive) || allowed.any(|filter| !self.is_granted(filter, &reads))
        };
        let writes = writes.into_iter().map(|rule| AclRule { action: AclAction::Publish, ..rule });
        let list = writes.chain(reads).collect();
        (cost <= cost_max).then_some(ConvertedRules { list, needs_wide_subscriptions, cost })
    }

    /// Whether `reads` allow a subscription to `filter`, whatever the client identifier.
    fn is_granted(&self, filter: &str, reads: &[AclRule]) -> bool {
        let is_whole =
            |rule: &&AclRule| rule.client.as_deref() == self.client_id && covers(&rule.filter, filter);
        reads.iter().find(is_whole).is_some_and(|rule| rule.access == AclAccess::Allow)
    }

    /// The rules for reading, which allow the topics that both `subscribe` and `receive` allow. In each list,
    /// the first match decides.
    fn read_rules(&self, subscribe: &[RoleAcl], receive: &[RoleAcl], defaults: &DefaultAcls) -> Vec<AclRule> {
        // Mosquitto's default access never applies to `$CONTROL` topics.
        let by_default = |is_allowed: bool, filter: &str| is_allowed && !filter.starts_with("$CONTROL");
        let mut rules = Vec::new();
        for RoleAcl { filter, allows } in subscribe {
            if *allows {
                rules.extend(receive.iter().filter_map(|entry| self.common_rule(filter, entry)));
            }
            rules.push(self.rule(filter, *allows && by_default(defaults.receive, filter)));
        }
        if defaults.subscribe {
            let rule =
                |entry: &RoleAcl| self.rule(&entry.filter, entry.allows && by_default(true, &entry.filter));
            rules.extend(receive.iter().map(rule));
            rules.extend(ALL_TOPICS.map(|filter| self.rule(filter, defaults.receive)));
        }
        rules
    }

    /// A rule that allows or denies, as `entry` does, the topics that match both `entry` and `filter`.
    fn common_rule(&self, filter: &str, entry: &RoleAcl) -> Option<AclRule> {
        let mut client_id = self.client_id.map(str::to_owned);
        let common = intersect_filters(filter, &entry.filter, &mut client_id)?;
        // Omit an allow rule for a client identifier with `*`, which Quorate would treat as a wildcard.
        let is_too_wide = entry.allows && client_id.as_ref().is_some_and(|id| id.contains('*'));
        (!is_too_wide).then(|| AclRule { client: client_id, ..self.rule(&common, entry.allows) })
    }

    /// Converts the roles' ACLs for subscribing into entries that allow or deny the subscribed topics.
    fn subscribe_entries(&self) -> Vec<RoleAcl> {
        let (mut entries, mut literals) = (Vec::new(), BTreeSet::new());
        for role in &self.roles {
            for entry in role.subscribe_literal.iter().filter(|entry| literals.insert(&entry.filter)) {
                // Skip a literal denial of a wildcard filter: other filters can still read its topics.
                entries.extend((entry.allows || !entry.filter.contains(['+', '#'])).then(|| entry.clone()));
            }
            entries.extend(role.subscribe_pattern.iter().filter_map(|entry| self.substitute(entry)));
        }
        entries.extend(self.entries(|role| &role.shared));
        entries
    }

    fn entries(&self, list: fn(&AclLists) -> &Vec<RoleAcl>) -> Vec<RoleAcl> {
        self.roles.iter().flat_map(|role| list(role)).filter_map(|entry| self.substitute(entry)).collect()
    }

    /// Replaces `%u`. `None` if the result matches no topic in mosquitto.
    fn substitute(&self, entry: &RoleAcl) -> Option<RoleAcl> {
        if !entry.filter.contains("%u") {
            return Some(entry.clone());
        }
        let user = self.user.filter(|user| !user.contains(['/', '+', '#']))?;
        let is_dollar = user.starts_with('$') && entry.filter.starts_with("%u");
        (!is_dollar).then(|| RoleAcl { filter: entry.filter.replace("%u", user), allows: entry.allows })
    }

    /// A rule for reading.
    fn rule(&self, filter: &str, allows: bool) -> AclRule {
        AclRule {
            user: Some(self.user.unwrap_or(ANONYMOUS).to_owned()),
            client: self.client_id.map(str::to_owned),
            access: if allows { AclAccess::Allow } else { AclAccess::Deny },
            action: AclAction::Subscribe,
            filter: filter.to_owned(),
        }
    }
}

/// Whether a denial overlaps an earlier grant. Quorate refuses a subscription that a denial covers,
/// although the grant would let some messages through.
fn has_exception(entries: &[RoleAcl]) -> bool {
    entries.iter().enumerate().filter(|(_, entry)| !entry.allows).any(|(index, denial)| {
        let overlaps =
            |entry: &RoleAcl| intersect_filters(&entry.filter, &denial.filter, &mut None).is_some();
        entries[..index].iter().any(|entry| entry.allows && overlaps(entry))
    })
}

/// Intersects two filters that may contain `%c`. If `%c` meets a literal topic level, the result holds only
/// for the client identifier equal to that level, which is stored in `client_id`.
fn intersect_filters(one: &str, other: &str, client_id: &mut Option<String>) -> Option<String> {
    intersect_with(one, other, &mut |left, right| {
        let (("%c", level) | (level, "%c")) = (left, right) else { return None };
        (!level.is_empty() && client_id.get_or_insert_with(|| level.to_owned()) == level).then_some(level)
    })
}

/// Removes the rules that an earlier rule shadows, and the deny rules that overlap no later allow rule,
/// because unmatched access is denied anyway.
fn prune(rules: &mut Vec<AclRule>) {
    let hides = |earlier: &AclRule, rule: &AclRule| {
        (earlier.client.is_none() || earlier.client == rule.client) && covers(&earlier.filter, &rule.filter)
    };
    let mut visible: Vec<AclRule> = Vec::new();
    for rule in rules.drain(..) {
        if !visible.iter().any(|earlier| hides(earlier, &rule)) {
            visible.push(rule);
        }
    }
    for (index, rule) in visible.iter().enumerate() {
        let overrules = |later: &AclRule| {
            later.access == AclAccess::Allow
                && intersect_filters(&rule.filter, &later.filter, &mut None).is_some()
        };
        if rule.access == AclAccess::Allow || visible[index + 1..].iter().any(overrules) {
            rules.push(rule.clone());
        }
    }
}
