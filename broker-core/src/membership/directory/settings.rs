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
