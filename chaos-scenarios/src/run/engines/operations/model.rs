//! The reference model of access control.
//!
//! The operator appends a version before each change. A node has some version between the last one that it is
//! known to have applied and the newest. A statement is judged only if all those versions agree on it.

use super::topology::JOINER;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub(super) const USERS: usize = 5;
/// The operator changes only the first users through the API, so that the files decide about the others.
pub(super) const API_USERS: usize = 3;
pub(super) const TOPICS: usize = 2;
pub(super) const CERTIFICATES: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AccessRule {
    pub(super) user: Option<usize>,
    pub(super) topic: usize,
    pub(super) action: &'static str,
    pub(super) access: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BanTarget {
    User(usize),
    /// The client identifier with which the first login task logs in as this user.
    Client(usize),
    Guests,
}

/// The replicated settings. Passwords are numbers, and are never reused.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    /// `None` marks a removed user.
    pub(super) users: BTreeMap<usize, Option<u64>>,
    pub(super) rules: [Vec<AccessRule>; TOPICS],
    /// Each ban's index in [`SettingsModel::ban_ends`].
    pub(super) bans: BTreeMap<BanTarget, usize>,
    pub(super) revoked: BTreeSet<usize>,
    pub(super) address_limit: Option<u64>,
    pub(super) has_temporary_webhook: bool,
}

/// The reloadable content of one node's files.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeFiles {
    pub(super) users: BTreeMap<usize, u64>,
    pub(super) rules: Vec<AccessRule>,
    pub(super) address_limit: u64,
    pub(super) token: u64,
    pub(super) has_chat: bool,
}

impl fmt::Display for AccessRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.map_or_else(|| "everyone".to_owned(), |user| format!("user-{user}"));
        write!(f, "{} {} on topic-{}/# for {user}", self.access, self.action, self.topic)
    }
}

impl fmt::Display for NodeFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (user, password) in &self.users {
            write!(f, "user-{user} with password {password}, ")?;
        }
        for rule in &self.rules {
            write!(f, "{rule}, ")?;
        }
        let chat = if self.has_chat { "a" } else { "no" };
        write!(f, "address limit {}, token {}, {chat} chat webhook", self.address_limit, self.token)
    }
}

/// The oldest versions that a node can have.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AppliedVersions {
    pub(super) settings: usize,
    pub(super) files: usize,
    /// Like `settings`, but kept across restarts: a node that is catching up may refuse too much, but must
    /// not admit a client whose removal it has confirmed.
    pub(super) confirmed: usize,
}

pub(super) struct SettingsModel {
    pub(super) settings: Vec<Settings>,
    /// The newest version of the settings that is known to be committed.
    pub(super) committed: usize,
    pub(super) files: [Vec<NodeFiles>; JOINER + 1],
    pub(super) applied: [AppliedVersions; JOINER + 1],
    /// The earliest and the latest time at which each ban can end.
    pub(super) ban_ends: Vec<(u64, u64)>,
    /// All passwords that each user has had.
    pub(super) passwords: [Vec<u64>; USERS],
}

/// One state in which a node can be.
pub(super) struct PossibleNodeState<'a> {
    pub(super) settings: &'a Settings,
    pub(super) files: &'a NodeFiles,
    is_ban_active: &'a dyn Fn(usize) -> bool,
}

impl PossibleNodeState<'_> {
    pub(super) fn password(&self, user: usize) -> Option<u64> {
        self.settings.users.get(&user).copied().unwrap_or_else(|| self.files.users.get(&user).copied())
    }

    pub(super) fn bans_any(&self, targets: &[BanTarget]) -> bool {
        targets
            .iter()
            .filter_map(|target| self.settings.bans.get(target))
            .any(|ban| (self.is_ban_active)(*ban))
    }

    pub(super) fn allows(&self, user: usize, action: &str, topic: usize) -> bool {
        let matches = |rule: &&AccessRule| {
            rule.topic == topic
                && rule.user.is_none_or(|only| only == user)
                && [action, "all"].contains(&rule.action)
        };
        self.settings.rules[topic]
            .iter()
            .chain(&self.files.rules)
            .find(matches)
            .is_some_and(|rule| rule.access == "allow")
    }
}

impl SettingsModel {
    pub(super) fn new() -> Self {
        let files = NodeFiles {
            users: (1..USERS).map(|user| (user, 0)).collect(),
            rules: (0..TOPICS)
                .map(|topic| AccessRule { user: None, topic, action: "all", access: "allow" })
                .collect(),
            ..NodeFiles::default()
        };
        SettingsModel {
            settings: vec![Settings::default()],
            committed: 0,
            files: std::array::from_fn(|_| vec![files.clone()]),
            applied: Default::default(),
            ban_ends: Vec::new(),
            passwords: std::array::from_fn(|_| vec![0]),
        }
    }

    pub(super) fn new_password(&mut self, user: usize) -> u64 {
        let password = self.passwords[user].len() as u64;
        self.passwords[user].push(password);
        password
    }

    pub(super) fn newest_files(&self, node: usize) -> &NodeFiles {
        self.files[node].last().expect("a node starts with files")
    }

    /// Records that `node` has applied this version of the settings.
    pub(super) fn confirm(&mut self, node: usize, version: usize) {
        let AppliedVersions { settings, confirmed, .. } = &mut self.applied[node];
        (*settings, *confirmed) = (version.max(*settings), version.max(*confirmed));
    }

    /// The values of `read` in all states that `node` can have had between the times `from` and `until`.
    pub(super) fn possible<T: PartialEq>(
        &self,
        node: usize,
        applied: AppliedVersions,
        (from, until): (u64, u64),
        read: &dyn Fn(&PossibleNodeState<'_>) -> T,
    ) -> Vec<T> {
        let bounds: [&dyn Fn(usize) -> bool; 2] =
            [&|ban| until < self.ban_ends[ban].0, &|ban| from < self.ban_ends[ban].1];
        let mut values = Vec::new();
        for settings in &self.settings[applied.settings..] {
            for files in &self.files[node][applied.files..] {
                for is_ban_active in bounds {
                    let value = read(&PossibleNodeState { settings, files, is_ban_active });
                    if !values.contains(&value) {
                        values.push(value);
                    }
                }
            }
        }
        values
    }
}
