//! The rules of one client, as parts that it can share with other clients.

use super::AclEntry;
use std::sync::Arc;

/// An ordered list of access rules. Its memory grows with its parts, and not with their rules.
#[derive(Clone, Debug, Default)]
pub struct AclEntries(Vec<Arc<[AclEntry]>>);

impl AclEntries {
    /// Adds the rules of `part` at the end.
    pub fn append(&mut self, part: Arc<[AclEntry]>) {
        if !part.is_empty() {
            self.0.push(part);
        }
    }

    /// The rules, in order.
    pub fn iter(&self) -> impl Iterator<Item = &AclEntry> + Clone {
        self.0.iter().flat_map(|part| part.iter())
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<AclEntry> for AclEntries {
    fn from_iter<I: IntoIterator<Item = AclEntry>>(rules: I) -> Self {
        let mut entries = AclEntries::default();
        entries.append(rules.into_iter().collect());
        entries
    }
}

impl From<Vec<AclEntry>> for AclEntries {
    fn from(rules: Vec<AclEntry>) -> Self {
        AclEntries::from_iter(rules)
    }
}

impl PartialEq for AclEntries {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for AclEntries {}
