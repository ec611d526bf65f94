//! Prepares the access rules for logins, so that a client neither reads nor copies the rules one by one.

use super::{AclRule, UnsafeName, has_placeholder};
use broker_core::auth::{AclEntry, Permissions};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The access rules in effect.
#[derive(Debug)]
pub struct AccessList {
    rules: Arc<[AclRule]>,
    /// The rules with `%c` or `%u`. Only they can claim the topics that another such rule would give to a client.
    templates: Vec<AclRule>,
    /// The groups for one user, and else those for one client identifier.
    by_user: BTreeMap<String, Vec<RuleGroup>>,
    by_client: BTreeMap<String, Vec<RuleGroup>>,
    others: Vec<RuleGroup>,
}

/// One rule with `%c` or `%u`, or consecutive rules without them that select the same clients.
#[derive(Debug)]
struct RuleGroup {
    /// The index of the first rule.
    first: usize,
    /// The entries, if they are the same for all selected clients.
    shared: Option<Arc<[AclEntry]>>,
}

impl AccessList {
    /// Groups and indexes `rules`.
    pub fn new(rules: Arc<[AclRule]>) -> Self {
        let templates = rules.iter().filter(|rule| has_placeholder(&rule.filter)).cloned().collect();
        let (mut by_user, mut by_client) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        let mut others = Vec::new();
        let expanded = Vec::from_iter(rules.iter().map(fixed_entries).enumerate());
        let groups = expanded.chunk_by(|(one, own), (next, theirs)| {
            let (one, next) = (&rules[*one], &rules[*next]);
            own.is_some() && theirs.is_some() && (&one.user, &one.client) == (&next.user, &next.client)
        });
        for group in groups {
            let (first, rule) = (group[0].0, &rules[group[0].0]);
            let entries = group.iter().flat_map(|(_, entries)| entries.iter().flatten().cloned());
            let shared = group[0].1.is_some().then(|| entries.collect());
            let candidates = match (rule.only_user(), rule.client.as_ref().filter(|it| !it.contains('*'))) {
                (Some(user), _) => by_user.entry(user.to_owned()).or_default(),
                (None, Some(client)) => by_client.entry(client.clone()).or_default(),
                (None, None) => &mut others,
            };
            candidates.push(RuleGroup { first, shared });
        }
        AccessList { rules, templates, by_user, by_client, others }
    }

    /// The rules, in the order of evaluation.
    pub fn rules(&self) -> &Arc<[AclRule]> {
        &self.rules
    }

    /// The permissions of one client. An empty list allows everything. Otherwise, anything that no rule allows is
    /// denied.
    ///
    /// # Errors
    /// If substituting the client identifier or user name would change the meaning of a rule's filter.
    // With `#[inline]`, this is compiled in the caller's optimised crate.
    #[inline]
    pub fn permissions(&self, client_id: &str, user: Option<&str>) -> Result<Permissions, UnsafeName> {
        let named = [user.and_then(|user| self.by_user.get(user)), self.by_client.get(client_id)];
        let candidates = named.into_iter().flatten().flatten().chain(&self.others);
        let mut groups =
            Vec::from_iter(candidates.filter(|it| self.rules[it.first].selects(client_id, user)));
        groups.sort_by_key(|group| group.first);
        let mut permissions = Permissions { otherwise: self.rules.is_empty(), ..Permissions::none() };
        for RuleGroup { first, shared } in groups {
            let mut own = Vec::new();
            if shared.is_none() {
                self.rules[*first].rules_for(&self.templates, client_id, user, &mut own)?;
            }
            permissions.rules.append(shared.clone().unwrap_or_else(|| own.into()));
        }
        Ok(permissions)
    }
}

/// The entries of a valid rule without `%c` and `%u`.
fn fixed_entries(rule: &AclRule) -> Option<Vec<AclEntry>> {
    let filter = rule.filter_for("", None).ok()??;
    Some(rule.entries(filter).collect())
}

#[cfg(test)]
mod tests {
    use super::{AccessList, AclRule};
    use crate::config::{ANONYMOUS, AclAccess, AclAction};
    use broker_core::internal::base::rng::Rng;

    fn random_rule(rng: &mut Rng) -> AclRule {
        let mut pick = |names: &[Option<&str>]| rng.pick(names).map(str::to_owned);
        AclRule {
            user: pick(&[None, None, None, Some("a"), Some("lab"), Some("a*"), Some(ANONYMOUS)]),
            client: pick(&[None, None, None, Some("a"), Some("*")]),
            access: *rng.pick(&[AclAccess::Allow, AclAccess::Deny]),
            action: *rng.pick(&[AclAction::Publish, AclAction::All]),
            filter: (*rng.pick(&["x", "y/#", "%", "%u/#", "lab/%u/#", "%c/t", "a/#/b"])).to_owned(),
        }
    }

    #[test]
    fn a_client_gets_the_entries_of_each_rule_in_order() {
        let mut rng = Rng::from_seed(1);
        for length in (1..9).cycle().take(2_000) {
            let rules = Vec::from_iter((0..length).map(|_| random_rule(&mut rng)));
            let (client, user) =
                (*rng.pick(&["a", "b", "", "+"]), *rng.pick(&[None, Some("a"), Some("lab")]));
            let mut expected = Vec::new();
            let result =
                rules.iter().try_for_each(|rule| rule.rules_for(&rules, client, user, &mut expected));
            let found = AccessList::new(rules.clone().into()).permissions(client, user);
            assert_eq!(found.map(|it| it.rules), result.map(|()| expected.into()), "{rules:?}");
        }
    }

    #[test]
    fn clients_share_the_rules_that_do_not_name_them() {
        let rule = |filter: &str| AclRule {
            user: None,
            client: None,
            filter: filter.to_owned(),
            ..random_rule(&mut Rng::from_seed(1))
        };
        let list = AccessList::new([rule("own/%c"), rule("common")].into());
        let [one, other] = ["a", "b"].map(|client| list.permissions(client, None).expect("safe names"));
        assert!(std::ptr::eq(
            one.rules.iter().last().expect("a rule"),
            other.rules.iter().last().expect("a rule")
        ));
    }
}
