//! The frames with which members carry out administrative commands, from feature level 3 on.

use crate::admin::AdminError;
use crate::admin::backup::{Chunk, ExportRequest};
use crate::base::feature_level::FeatureLevel;
use crate::membership::directory::DirectoryUpdate;
use crate::membership::settings::{ChangeId, SettingsChange, SettingsRefusal};
use crate::shard::Attachment;
use crate::shard::admin::record::Exchanges;
use serde::{Deserialize, Serialize};

/// The content of `Frame::Admin`. The variant order is part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum AdminFrame {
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
    /// The sender's copy of the directory, without the settings that the receiver is expected to have.
    DirectoryUpdate(DirectoryUpdate),
    /// Asks for the receiver's directory. The sender has this revision of the settings.
    DirectoryRequest { revision: u64 },
}

impl AdminFrame {
    /// The lowest feature level that can decode this frame.
    pub(super) fn level(&self) -> FeatureLevel {
        match self {
            AdminFrame::DirectoryUpdate(_) | AdminFrame::DirectoryRequest { .. } => {
                FeatureLevel::SETTINGS_DELTAS
            }
            AdminFrame::ChangeSettings { .. }
            | AdminFrame::SettingsChanged { .. }
            | AdminFrame::Export { .. }
            | AdminFrame::Exported { .. }
            | AdminFrame::Exchanges { .. } => FeatureLevel::ADMINISTRATION,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AdminError, AdminFrame, Attachment, ChangeId, Chunk, DirectoryUpdate, ExportRequest};
    use crate::architecture::ownership::peer::frame::Frame;
    use crate::base::feature_level::FeatureLevel;
    use crate::base::format::tests::check_golden_bytes;
    use crate::base::ids::{Epoch, Incarnation, NodeId, ShardId};
    use crate::base::time::WallTime;
    use crate::shard::admin::tests::{BARRIER, exchanges, records, settings_change};
    use crate::shard::state::export::ExportPart;

    #[test]
    fn encodings_are_stable() {
        let change = ChangeId { node: NodeId(2), boot_epoch: 300, request: 5 };
        let (id, holder, wall) = ((300, 5), NodeId(3), WallTime::from_millis(1_797_000_000_000));
        let open = ExportRequest::Open {
            id: 77,
            shard: ShardId(9),
            part: ExportPart::Messages,
            barrier: BARRIER,
            wall,
        };
        let session = Attachment { incarnation: Incarnation(300), epoch: Epoch(2) };
        let frames = [
            AdminFrame::ChangeSettings { id: change, change: settings_change(5) },
            AdminFrame::SettingsChanged { id: change, result: Ok(6) },
            AdminFrame::Export { id, request: open },
            AdminFrame::Export { id, request: ExportRequest::Next { id: 77, holder, chunk: 1 } },
            AdminFrame::Exported { id, result: Ok(Chunk { holder, records: records(), is_last: true }) },
            AdminFrame::Exported { id, result: Err(AdminError::Unavailable) },
            AdminFrame::Exported { id, result: Err(AdminError::Invalid("why".to_owned())) },
            AdminFrame::Exchanges { session, exchanges: exchanges() },
            AdminFrame::DirectoryUpdate(DirectoryUpdate::example()),
            AdminFrame::DirectoryRequest { revision: 300 },
        ];
        let frames = frames.map(|frame| ("Admin", Frame::Admin(Box::new(frame))));
        check_golden_bytes(
            "Frame",
            |bytes| Frame::decode(FeatureLevel::NEWEST, bytes).ok(),
            Frame::encode,
            &frames,
        );
    }
}
