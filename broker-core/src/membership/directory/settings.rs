//! The replicated settings of a cluster, which the directory carries to every member.

use super::Directory;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::FormatError;
use crate::membership::settings::{ChangeId, Settings, SettingsChange, SettingsDelta, SettingsRefusal};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A directory that holds only the recent changes of its settings. From feature level 4 on, members send
/// and store this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryUpdate {
    /// The encoded directory without its settings.
    membership: Bytes,
    settings: SettingsDelta,
}

impl DirectoryUpdate {
    /// The new directory without its settings.
    pub(crate) fn membership(&self) -> Result<Directory, FormatError> {
        Directory::decode(&self.membership)
    }

    /// Completes `membership` with the settings of `earlier` plus this update's changes. `None` if the
    /// changes do not apply to the settings revision of `earlier`.
    pub(crate) fn complete(&self, membership: Directory, earlier: &Directory) -> Option<Directory> {
        Some(Directory { settings: earlier.settings.with_delta(&self.settings)?, ..membership })
    }

    /// The new directory. `None` if the update is malformed, or does not follow `earlier`.
    pub(crate) fn apply_to(&self, earlier: &Directory) -> Option<Directory> {
        self.complete(self.membership().ok()?, earlier)
    }

    /// The size of the changed keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.settings.bytes()
    }
}

impl Directory {
    /// The replicated settings.
    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the revision or the refusal that `change` would produce, without applying it.
    pub(crate) fn check_settings(
        &self,
        id: ChangeId,
        change: &SettingsChange,
    ) -> Result<u64, SettingsRefusal> {
        self.settings.clone().apply_once(self.level, id, change)
    }

    /// A copy with only the members and their assignments.
    #[doc(hidden)]
    #[must_use]
    pub fn without_settings(&self) -> Directory {
        Directory { settings: Settings::default(), ..self.clone() }
    }

    /// The update for a member that has `revision` of the settings. `None` if the whole directory must be
    /// used: the feature level is too low, there are no settings, or the changes are no longer known.
    pub(crate) fn update_since(&self, revision: u64) -> Option<DirectoryUpdate> {
        if self.level < FeatureLevel::SETTINGS_DELTAS || self.settings.revision() == 0 {
            return None;
        }
        let settings = self.settings.delta_since(revision)?;
        Some(DirectoryUpdate { membership: self.without_settings().encode(), settings })
    }
}

#[cfg(test)]
impl DirectoryUpdate {
    /// An update that stores one key and removes another, for the golden files.
    pub(crate) fn example() -> Self {
        use super::{Member, MetaOp, NodeId};
        let node = NodeId(1);
        let mut directory = Directory::bootstrap(1, 1, [(node, Member::plain(node, "a"))].into());
        directory.apply(&MetaOp::Raise { version: 1, level: FeatureLevel::FOURTH }).expect("valid");
        for (request, key, value) in [(1, "a", Some("1")), (2, "b", Some("2")), (3, "a", None)] {
            let entries = vec![(key.to_owned(), value.map(Bytes::from))];
            let change = SettingsChange { expected_revision: None, entries };
            let id = ChangeId { node, boot_epoch: 300, request };
            directory.apply(&MetaOp::Settings { id, change }).expect("valid");
        }
        directory.update_since(1).expect("the journal has all revisions")
    }
}

#[cfg(test)]
mod tests {
    use super::{ChangeId, Directory, SettingsChange};
    use crate::base::feature_level::FeatureLevel;
    use crate::base::format::tests::{check_golden_bytes, check_golden_nested};
    use crate::base::ids::NodeId;
    use crate::membership::directory::{Member, MetaOp};

    #[test]
    fn encodings_are_stable() {
        let node = NodeId(1);
        let mut directory = Directory::bootstrap(1, 1, [(node, Member::plain(node, "a"))].into());
        directory.apply(&MetaOp::Raise { version: 1, level: FeatureLevel::THIRD }).expect("valid");
        let change =
            SettingsChange { expected_revision: None, entries: vec![("a".to_owned(), Some("1".into()))] };
        let op = MetaOp::Settings { id: ChangeId { node, boot_epoch: 300, request: 5 }, change };
        directory.apply(&op).expect("valid");
        assert_eq!(directory.settings().revision(), 1);
        let decode = |bytes: &bytes::Bytes| Directory::decode(bytes).ok();
        check_golden_bytes(
            "Directory",
            decode,
            Directory::encode,
            &[("shard key", directory.clone().with_key_levels(2)), ("settings changed", directory)],
        );
        check_golden_nested("MetaOp", &[("Settings", op)]);
    }
}
