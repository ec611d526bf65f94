//! The replicated read permissions of a session.
//!
//! Shards use these rules only to choose a member of a shared subscription, and to tell a withdrawal of access from
//! a standing denial. The gateway enforces access at delivery.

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
        self.allow_text(topic.as_str())
    }

    /// Whether no topic may be read.
    pub(in crate::shard) fn allow_nothing(&self) -> bool {
        !self.otherwise && self.rules.iter().all(|(_, allow)| !allow)
    }

    /// Whether the most general topic of `filter` may be read.
    pub(in crate::shard) fn allow_most_of(&self, filter: &TopicFilter) -> bool {
        self.allow_text(&most_general_topic(&filter.levels().collect::<Vec<_>>()))
    }

    /// Whether these rules deny a topic of `filter` that the `earlier` rules allow.
    ///
    /// Such a topic matches `filter`, an earlier grant and a present denial. If any topic in that intersection
    /// qualifies, the most general one does, because the fewest other rules match it.
    pub(in crate::shard) fn withdraw(&self, earlier: Option<&ReadRules>, filter: &TopicFilter) -> bool {
        let levels: Vec<&str> = filter.levels().collect();
        let granted = earlier.map_or_else(|| vec![levels.clone()], |earlier| earlier.parts_of(&levels, true));
        granted.iter().flat_map(|part| self.parts_of(part, false)).any(|part| {
            let topic = most_general_topic(&part);
            filter.matches_text(&topic)
                && earlier.is_none_or(|earlier| earlier.allow_text(&topic))
                && !self.allow_text(&topic)
        })
    }

    fn allow_text(&self, topic: &str) -> bool {
        let first = self.rules.iter().find(|(filter, _)| filter.matches_text(topic));
        first.map_or(self.otherwise, |(_, allow)| *allow)
    }

    /// The intersections of the filter `levels` with the rules that have the result `allow`, including the default.
    fn parts_of<'f>(&'f self, levels: &[&'f str], allow: bool) -> Vec<Vec<&'f str>> {
        let filters = self.rules.iter().filter(|rule| rule.1 == allow).map(|(filter, _)| filter);
        let parts = filters.filter_map(|filter| intersection(levels, &filter.levels().collect::<Vec<_>>()));
        parts.chain((self.otherwise == allow).then(|| levels.to_vec())).collect()
    }
}

/// The levels of the filter that matches the topics which both filters match.
fn intersection<'f>(mut one: &[&'f str], mut other: &[&'f str]) -> Option<Vec<&'f str>> {
    let mut levels = Vec::new();
    loop {
        match (one, other) {
            (["#"], rest) | (rest, ["#"]) => return Some([&levels[..], rest].concat()),
            ([], []) => return Some(levels),
            (["+", ..], [level, ..]) | ([level, ..], ["+", ..]) => levels.push(level),
            ([level, ..], [same, ..]) if level == same => levels.push(level),
            _ => return None,
        }
        one = &one[1..];
        other = &other[1..];
    }
}

/// A pseudo-topic of the filter `levels` that only wider filters match: only a wildcard matches a level `+`, and
/// hardly any filter without `#` has that many levels.
fn most_general_topic(levels: &[&str]) -> String {
    levels.join("/").replace('#', &["+"; 32].join("/"))
}

#[cfg(test)]
mod tests {
    use super::{Action, Permissions, ReadRules, TopicFilter, TopicName};
    use crate::auth::AclEntry;
    use proptest::prelude::{Strategy, any, proptest};
    use proptest::{collection, sample};

    fn rule() -> impl Strategy<Value = AclEntry> {
        let actions = sample::select(&[Action::Publish, Action::Subscribe][..]);
        let filters = sample::select(&["a", "a/b", "a/#", "+/b", "#"][..]);
        (any::<bool>(), actions, filters).prop_map(|(allow, action, filter)| AclEntry {
            allow,
            action,
            filter: TopicFilter::parse(&filter.into()).expect("valid"),
        })
    }

    proptest! {
        #[test]
        fn a_withdrawal_is_found_exactly_if_a_topic_is_affected(
            earlier in collection::vec(rule(), 0..4),
            later in collection::vec(rule(), 0..4),
            otherwise in any::<[bool; 2]>(),
            subscribed in rule(),
        ) {
            let earlier = Permissions { rules: earlier.into(), otherwise: otherwise[0] };
            let later = Permissions { rules: later.into(), otherwise: otherwise[1] };
            let is_affected = ["a", "a/b", "a/c", "a/c/c", "c/b", "c"].into_iter().any(|topic| {
                let topic = TopicName::parse(topic.into()).expect("valid");
                subscribed.filter.matches(&topic)
                    && earlier.allows(Action::Subscribe, &topic)
                    && !later.allows(Action::Subscribe, &topic)
            });
            let (earlier, later) = (ReadRules::of(&earlier), ReadRules::of(&later));
            let is_found = later.is_some_and(|later| later.withdraw(earlier.as_deref(), &subscribed.filter));
            assert_eq!(is_found, is_affected);
        }

        /// Shards and gateways must agree on which topics a client may read. Otherwise a shard
        /// could keep assigning a shared subscription's message to members whose gateways decline
        /// it.
        #[test]
        fn shards_and_gateways_agree(rules in collection::vec(rule(), 0..5), otherwise in any::<bool>()) {
            let permissions = Permissions { rules: rules.into(), otherwise };
            let replicated = ReadRules::of(&permissions);
            for topic in ["a", "a/b", "a/c", "c/b", "$c"] {
                let topic = TopicName::parse(topic.into()).expect("valid");
                let allowed = replicated.as_ref().is_none_or(|rules| rules.allow(&topic));
                assert_eq!(allowed, permissions.allows(Action::Subscribe, &topic));
            }
        }
    }
}
