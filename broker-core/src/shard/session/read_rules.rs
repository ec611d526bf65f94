//! The replicated read permissions of a member of a shared subscription.
//!
//! Shards use these rules only to choose a member. The gateway enforces access at delivery.

use crate::auth::{Action, Permissions};
use crate::topic::{TopicFilter, TopicName};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The read rules of a client's [`Permissions`], in the form that is replicated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRules {
    /// Topic filters, each with whether it allows reading. The first match decides.
    rules: Vec<(TopicFilter, bool)>,
    /// Whether reading is allowed if no filter matches.
    otherwise: bool,
}

impl ReadRules {
    /// Extracts the read rules from `permissions`. `None` if they allow every topic.
    pub(crate) fn of(permissions: &Permissions) -> Option<Rc<Self>> {
        let reading = permissions.rules.iter().filter(|rule| rule.action == Action::Subscribe);
        let otherwise = permissions.otherwise;
        if otherwise && reading.clone().all(|rule| rule.allow) {
            return None;
        }
        Some(Rc::new(ReadRules {
            rules: reading.map(|rule| (rule.filter.clone(), rule.allow)).collect(),
            otherwise,
        }))
    }

    /// Whether messages of `topic` may be read.
    pub(in crate::shard) fn allow(&self, topic: &TopicName) -> bool {
        self.rules
            .iter()
            .find(|(filter, _)| filter.matches(topic))
            .map_or(self.otherwise, |(_, allow)| *allow)
    }
}

#[cfg(test)]
mod tests {
    use super::{Action, Permissions, ReadRules, TopicFilter, TopicName};
    use crate::auth::Rule;
    use proptest::prelude::{Strategy, any, proptest};
    use proptest::{collection, sample};

    fn rule() -> impl Strategy<Value = Rule> {
        let actions = sample::select(&[Action::Publish, Action::Subscribe][..]);
        let filters = sample::select(&["a", "a/b", "a/#", "+/b", "#"][..]);
        (any::<bool>(), actions, filters).prop_map(|(allow, action, filter)| Rule {
            allow,
            action,
            filter: TopicFilter::parse(&filter.into()).expect("valid"),
        })
    }

    proptest! {
        /// Shards and gateways must agree on which topics a client may read. Otherwise a shard
        /// could keep assigning a shared subscription's message to members whose gateways decline
        /// it.
        #[test]
        fn shards_and_gateways_agree(rules in collection::vec(rule(), 0..5), otherwise in any::<bool>()) {
            let permissions = Permissions { rules, otherwise };
            let replicated = ReadRules::of(&permissions);
            for topic in ["a", "a/b", "a/c", "c/b", "$c"] {
                let topic = TopicName::parse(topic.into()).expect("valid");
                let allowed = replicated.as_ref().is_none_or(|rules| rules.allow(&topic));
                assert_eq!(allowed, permissions.allows(Action::Subscribe, &topic));
            }
        }
    }
}
