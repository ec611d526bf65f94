//! Replicated access rules, which are evaluated before the rules in a node's configuration file.

use super::stored::{decode, encode};
use super::{FileUsersAndRules, SettingUpdate};
use broker_core::internal::admin::Settings;
use quorate_common::config::{AclAccess, AclAction, AclRule};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The settings key of the rule list. The key stays after the last rule is removed, so that the empty list
/// denies everything.
pub(crate) const KEY: &str = "acl";

/// The replicated rules in the order of evaluation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleList {
    /// The highest identifier assigned so far. Identifiers are not reused.
    last_id: u64,
    pub rules: Vec<StoredRule>,
}

/// A rule and its identifier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRule {
    pub id: u64,
    pub rule: AclRule,
}

impl RuleList {
    /// The list in `settings`. `None` if no rule was ever added.
    pub fn read(settings: &Settings) -> Option<Self> {
        settings.get(KEY).map(|value| Self::decode(value))
    }

    pub(super) fn decode(value: &[u8]) -> Self {
        decode(KEY, value)
            .unwrap_or_else(|| RuleList { last_id: 0, rules: vec![StoredRule { id: 0, rule: deny_all() }] })
    }

    /// Inserts `rule` at `index`, and returns its identifier.
    pub fn insert(&mut self, index: usize, rule: AclRule) -> u64 {
        self.last_id += 1;
        self.rules.insert(index, StoredRule { id: self.last_id, rule });
        self.last_id
    }

    /// The settings entry that stores this list.
    pub fn entry(&self) -> SettingUpdate {
        (KEY.to_owned(), Some(encode(self)))
    }
}

/// The replicated rules followed by those of the file. An empty result allows everything.
pub fn effective(files: &FileUsersAndRules, settings: &Settings) -> Arc<[AclRule]> {
    match RuleList::read(settings) {
        None => files.acl.clone(),
        Some(list) if list.rules.is_empty() && files.acl.is_empty() => Arc::from([match_nobody()]),
        Some(list) => list.rules.into_iter().map(|stored| stored.rule).chain(files.acl.to_vec()).collect(),
    }
}

fn deny_all() -> AclRule {
    let (access, action) = (AclAccess::Deny, AclAction::All);
    AclRule { user: None, client: None, access, action, filter: "#".to_owned() }
}

/// Stands in for an emptied list, so that access is denied because no rule matches. No client identifier contains
/// U+0000.
fn match_nobody() -> AclRule {
    AclRule { client: Some("\0".to_owned()), ..deny_all() }
}
