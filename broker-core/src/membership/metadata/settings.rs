//! The replicated settings of a cluster, which the metadata carries to every member.

use super::ClusterMetadata;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::FormatError;
use crate::membership::settings::{ChangeId, Settings, SettingsChange, SettingsDelta, SettingsRefusal};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Cluster metadata that holds only the recent changes of its settings. From feature level 4 on, members send
/// and store this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataUpdate {
    /// The encoded metadata without its settings.
    membership: Bytes,
    settings: SettingsDelta,
}

impl MetadataUpdate {
    /// The new metadata without its settings.
    pub(crate) fn membership(&self) -> Result<ClusterMetadata, FormatError> {
        ClusterMetadata::decode(&self.membership)
    }

    /// Completes `membership` with the settings of `earlier` plus this update's changes. `None` if the
    /// changes do not apply to the settings revision of `earlier`.
    pub(crate) fn complete(
        &self,
        membership: ClusterMetadata,
        earlier: &ClusterMetadata,
    ) -> Option<ClusterMetadata> {
        Some(ClusterMetadata { settings: earlier.settings.with_delta(&self.settings)?, ..membership })
    }

    /// The new metadata. `None` if the update is malformed, or does not follow `earlier`.
    pub(crate) fn apply_to(&self, earlier: &ClusterMetadata) -> Option<ClusterMetadata> {
        self.complete(self.membership().ok()?, earlier)
    }

    /// The size of the changed keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.settings.bytes()
    }
}

impl ClusterMetadata {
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
    #[must_use]
    pub fn without_settings(&self) -> ClusterMetadata {
        ClusterMetadata { settings: Settings::default(), ..self.clone() }
    }

    /// The update for a member that has `revision` of the settings. `None` if the whole metadata must be
    /// used: the feature level is too low, there are no settings, or the changes are no longer known.
    pub(crate) fn update_since(&self, revision: u64) -> Option<MetadataUpdate> {
        if self.level < FeatureLevel::SETTINGS_DELTAS || self.settings.revision() == 0 {
            return None;
        }
        let settings = self.settings.delta_since(revision)?;
        Some(MetadataUpdate { membership: self.without_settings().encode(), settings })
    }
}

#[cfg(test)]
impl MetadataUpdate {
    /// An update that stores one key and removes another, for the golden files.
    pub(crate) fn example() -> Self {
        use super::{Member, MetaOp, NodeId};
        let node = NodeId(1);
        let mut metadata = ClusterMetadata::bootstrap(1, 1, [(node, Member::plain(node, "a"))].into());
        metadata.apply(&MetaOp::Raise { version: 1, level: FeatureLevel::FOURTH }).expect("valid");
        for (request, key, value) in [(1, "a", Some("1")), (2, "b", Some("2")), (3, "a", None)] {
            let entries = vec![(key.to_owned(), value.map(Bytes::from))];
            let change = SettingsChange { expected_revision: None, entries };
            let id = ChangeId { node, boot_epoch: 300, request };
            metadata.apply(&MetaOp::Settings { id, change }).expect("valid");
        }
        metadata.update_since(1).expect("the journal has all revisions")
    }
}

#[cfg(test)]
mod tests {
    use super::{ChangeId, ClusterMetadata, SettingsChange};
    use crate::base::feature_level::FeatureLevel;
    use crate::base::format::tests::{check_golden_bytes, check_golden_nested};
    use crate::base::ids::NodeId;
    use crate::membership::metadata::{Member, MetaOp};

    #[test]
    fn encodings_are_stable() {
        let node = NodeId(1);
        let mut metadata = ClusterMetadata::bootstrap(1, 1, [(node, Member::plain(node, "a"))].into());
        metadata.apply(&MetaOp::Raise { version: 1, level: FeatureLevel::THIRD }).expect("valid");
        let change =
            SettingsChange { expected_revision: None, entries: vec![("a".to_owned(), Some("1".into()))] };
        let op = MetaOp::Settings { id: ChangeId { node, boot_epoch: 300, request: 5 }, change };
        metadata.apply(&op).expect("valid");
        assert_eq!(metadata.settings().revision(), 1);
        let decode = |bytes: &bytes::Bytes| ClusterMetadata::decode(bytes).ok();
        check_golden_bytes(
            "Directory",
            decode,
            ClusterMetadata::encode,
            &[("shard key", metadata.clone().with_key_levels(2)), ("settings changed", metadata)],
        );
        check_golden_nested("MetaOp", &[("Settings", op)]);
    }
}
