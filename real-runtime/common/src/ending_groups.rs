//! Counts the queued messages of the shared subscriptions that end when a set of sessions is deleted.

use crate::admin_types::v1::sessions::{SessionDetails, SessionSummary};
use std::collections::{BTreeMap, BTreeSet};

/// The text to search for in the session list, to get all shared subscriptions.
pub const SEARCH: &str = "$share/";

/// The shared subscriptions that have queued messages, and no known member outside a set of sessions.
pub struct OrphanedSharedGroups(BTreeMap<String, OrphanCandidate>);

#[derive(Default)]
struct OrphanCandidate {
    messages: u64,
    members: u64,
    known_members: BTreeSet<String>,
}

impl OrphanedSharedGroups {
    /// Selects the groups in `list` that may end with the sessions of `clients`.
    pub fn new(list: &[SessionSummary], clients: &BTreeSet<&str>) -> Self {
        let mut groups: BTreeMap<String, OrphanCandidate> = BTreeMap::new();
        for item in list.iter().filter(|item| item.messages > 0) {
            let Some(group) = &item.group else { continue };
            // Each federated node lists its own members, with the messages of all nodes.
            let candidate = groups.entry(item.client.clone()).or_default();
            candidate.messages = item.messages;
            candidate.members += group.members;
            candidate.known_members.extend(group.clients.iter().cloned());
        }
        groups.retain(|_, group| {
            group.members <= clients.len() as u64
                && group.known_members.iter().all(|it| clients.contains(&**it))
        });
        OrphanedSharedGroups(groups)
    }

    /// Whether a group has more members than the list names. The caller must then [`Self::add`] the sessions.
    pub fn has_unknown_members(&self) -> bool {
        self.0.values().any(|group| (group.known_members.len() as u64) < group.members)
    }

    /// Records the memberships of one of the sessions.
    pub fn add(&mut self, details: &SessionDetails) {
        for group in &details.groups {
            if let Some(candidate) = self.0.get_mut(&group.client) {
                candidate.known_members.insert(details.session.client.clone());
            }
        }
    }

    /// The number of messages of the groups whose members are all among `deleted`, a subset of the sessions.
    pub fn messages(&self, deleted: &BTreeSet<&str>) -> u64 {
        let ends = |group: &&OrphanCandidate| {
            group.known_members.iter().filter(|it| deleted.contains(it.as_str())).count() as u64
                >= group.members
        };
        self.0.values().filter(ends).map(|group| group.messages).sum()
    }
}
