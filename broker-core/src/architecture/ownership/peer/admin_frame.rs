//! The frames with which members carry out administrative commands, from feature level 3 on.

use crate::admin::AdminError;
use crate::admin::backup::{Chunk, ExportRequest};
use crate::membership::settings::{ChangeId, SettingsChange, SettingsRefusal};
use crate::shard::Attachment;
use crate::shard::admin::record::Exchanges;
use serde::{Deserialize, Serialize};

/// The content of `Frame::Admin`. The variant order is part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::architecture::ownership) enum AdminFrame {
    /// Asks the meta group's leader to change the settings.
    ChangeSettings { id: ChangeId, change: SettingsChange },
    /// The revision that includes the change, or the reason for refusing it.
    SettingsChanged { id: ChangeId, result: Result<u64, SettingsRefusal> },
    /// Asks for a chunk of an export. The sender's boot epoch and request number identify the answer.
    Export { id: (u64, u64), request: ExportRequest },
    /// The answer to `Export`.
    Exported { id: (u64, u64), result: Result<Chunk, AdminError> },
    /// The open QoS 2 exchanges of a restored session. Directly precedes the answer to its attach.
    Exchanges { session: Attachment, exchanges: Exchanges },
}
