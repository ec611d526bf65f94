//! The frames with which members carry out administrative commands, from feature level 3 on.

use crate::membership::settings::{ChangeId, SettingsChange, SettingsRefusal};
use serde::{Deserialize, Serialize};

/// The content of `Frame::Admin`. The variant order is part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::architecture::ownership) enum AdminFrame {
    /// Asks the meta group's leader to change the settings.
    ChangeSettings { id: ChangeId, change: SettingsChange },
    /// The revision that includes the change, or the reason for refusing it.
    SettingsChanged { id: ChangeId, result: Result<u64, SettingsRefusal> },
}
