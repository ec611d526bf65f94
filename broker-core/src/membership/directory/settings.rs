//! The replicated settings of a cluster, which the directory carries to every member.

use super::Directory;
use crate::membership::settings::{ChangeId, Settings, SettingsChange, SettingsRefusal};

impl Directory {
    /// The replicated settings.
    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The result that applying `change` would have.
    pub(crate) fn check_settings(
        &self,
        id: ChangeId,
        change: &SettingsChange,
    ) -> Result<u64, SettingsRefusal> {
        self.settings.clone().apply_once(id, change)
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
