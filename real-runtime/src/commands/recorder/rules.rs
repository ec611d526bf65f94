//! Lets the recorder subscribe to its filters, and keeps the rules that deny topics in force.

use super::report::{report, warn};
use crate::commands::admin::api::{ApiClient, with_query};
use quorate_common::admin_types::v1::access::{AclDecision, AclTest, AclTestQuery, NewRule, Rule};
use quorate_common::config::{AclAccess, AclAction};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::filter_sets::intersect;
use std::collections::BTreeSet;

/// The recorder, as the access rules see it.
pub(super) struct RecorderIdentity<'a> {
    pub(super) user: Option<&'a str>,
    pub(super) client_id: &'a str,
    pub(super) filters: &'a BTreeSet<String>,
}

impl RecorderIdentity<'_> {
    /// Fails if a rule denies a whole filter. Only the administrator may override such a rule.
    pub(super) fn check_denials(&self, api: &mut ApiClient) -> Result<(), Failure> {
        for filter in self.filters {
            let decision = self.decide(api, filter)?;
            if let Some(rule) = decision.rule.filter(|rule| !decision.allowed && !is_default(rule)) {
                return Err(Failure::run(plain(&format!(
                    "rule {} of `quorate acl list` denies {}, so {filter} cannot be recorded; choose another \
                     filter, or put a rule before it with `quorate acl add allow subscribe FILTER \
                     --user NAME`, and pass that user with --user",
                    rule.position, rule.filter
                ))));
            }
        }
        Ok(())
    }

    /// Adds the missing rules, and warns of the topics that stay denied.
    pub(super) fn allow_filters(&self, api: &mut ApiClient) -> Result<(), Failure> {
        for filter in self.filters {
            let decision = self.decide(api, filter)?;
            if decision.allowed {
                continue;
            }
            // The new rules must precede a replicated default. They always precede the rules of a file.
            let mut position = decision.rule.and_then(|rule| rule.id.and(Some(rule.position)));
            for (rule, topics) in self.denials(api, filter)? {
                if rule.id.is_none() || position.is_some_and(|position| rule.position >= position) {
                    self.add(api, AclAccess::Deny, &topics, position)?;
                    position = position.map(|position| position + 1);
                }
            }
            self.add(api, AclAccess::Allow, filter, position)?;
        }
        // The broker accepts a filter even if a rule denies some of its topics.
        for filter in self.filters {
            for (rule, topics) in self.denials(api, filter)? {
                let position = rule.position;
                warn(&format!("rule {position} of `quorate acl list` withholds {topics} from the recorder"));
            }
        }
        Ok(())
    }

    /// The rules that deny the recorder a part of `filter`, each with that part.
    fn denials(&self, api: &mut ApiClient, filter: &str) -> Result<Vec<(Rule, String)>, Failure> {
        let mut denials = Vec::new();
        for rule in api.list::<Rule>("/acl", None)?.items {
            if !matches!((rule.access, rule.action), (AclAccess::Deny, AclAction::Subscribe | AclAction::All))
                || is_default(&rule)
            {
                continue;
            }
            let denied = rule.filter.replace("%c", self.client_id).replace("%u", self.user.unwrap_or("%u"));
            let Some(topics) = intersect(filter, &denied) else { continue };
            let decision = self.decide(api, &topics)?;
            // Behind the default, a rule has had no effect so far, but it still marks its topics as private.
            let is_effective =
                |found: Rule| found.position == rule.position || is_default(&found) && is_for_all(&rule);
            if !decision.allowed && decision.rule.is_some_and(is_effective) {
                denials.push((rule, topics));
            }
        }
        Ok(denials)
    }

    fn add(
        &self,
        api: &mut ApiClient,
        access: AclAccess,
        filter: &str,
        position: Option<usize>,
    ) -> Result<(), Failure> {
        let name = self.user.unwrap_or(self.client_id);
        let change = match access {
            AclAccess::Allow => format!("added a rule that lets {name} subscribe to {filter}"),
            AclAccess::Deny => format!("added a rule that keeps {filter} denied to {name}"),
        };
        let rule = NewRule {
            user: self.user.map(str::to_owned),
            anonymous: None,
            client: self.user.is_none().then(|| self.client_id.to_owned()),
            access,
            action: AclAction::Subscribe,
            filter: filter.to_owned(),
            position,
        };
        report(&api.post("/acl", &rule)?, &change)
    }

    fn decide(&self, api: &mut ApiClient, filter: &str) -> Result<AclDecision, Failure> {
        let (user, client) = (self.user.map(str::to_owned), Some(self.client_id.to_owned()));
        let query = AclTestQuery { user, client, topic: filter.to_owned() };
        Ok(api.get::<AclTest>(&with_query("/acl/test", &query))?.subscribe)
    }
}

/// Whether the rule denies everything to everybody, which only spells out the broker's default.
fn is_default(rule: &Rule) -> bool {
    rule.filter == "#" && is_for_all(rule)
}

fn is_for_all(rule: &Rule) -> bool {
    !rule.anonymous && [&rule.user, &rule.client].iter().all(|it| it.as_ref().is_none_or(|it| it == "*"))
}
