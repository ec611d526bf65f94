//! The frames with which members carry out administrative commands, from feature level 3 on.

use crate::admin::AdminError;
use crate::admin::backup::{ExportChunk, ExportRequest};
use crate::base::feature_level::FeatureLevel;
use crate::membership::metadata::MetadataUpdate;
use crate::membership::settings::{ChangeId, SettingsChange, SettingsRefusal};
use crate::shard::FencingToken;
use crate::shard::admin::record::Qos2Exchanges;
use bytes::Bytes;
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
    Exported { id: (u64, u64), result: Result<ExportChunk, AdminError> },
    /// The open QoS 2 exchanges of a restored session. Directly precedes the answer to its attach.
    Exchanges { session: FencingToken, exchanges: Qos2Exchanges },
    /// The sender's copy of the metadata, without the settings that the receiver is expected to have.
    MetadataUpdate(MetadataUpdate),
    /// Asks for the receiver's metadata. The sender has this revision of the settings.
    MetadataRequest { revision: u64 },
    /// A call or a reply of the archive, which encodes it.
    Archive(Bytes),
}

impl AdminFrame {
    /// The lowest feature level that can decode this frame.
    pub(super) fn level(&self) -> FeatureLevel {
        match self {
            AdminFrame::Archive(_) => FeatureLevel::ARCHIVE_FRAMES,
            AdminFrame::MetadataUpdate(_) | AdminFrame::MetadataRequest { .. } => {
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
    use super::{AdminError, AdminFrame, ChangeId, ExportChunk, ExportRequest, FencingToken, MetadataUpdate};
    use crate::architecture::ownership::peer::frame::Frame;
    use crate::architecture::ownership::peer::frame::tests::check_golden_frames;
    use crate::base::ids::{NodeId, SessionEpoch, SessionId, ShardId};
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
        let session = FencingToken { session_id: SessionId(300), epoch: SessionEpoch(2) };
        let frames = [
            AdminFrame::ChangeSettings { id: change, change: settings_change(5) },
            AdminFrame::SettingsChanged { id: change, result: Ok(6) },
            AdminFrame::Export { id, request: open },
            AdminFrame::Export { id, request: ExportRequest::Next { id: 77, holder, chunk: 1 } },
            AdminFrame::Exported {
                id,
                result: Ok(ExportChunk { holder, records: records(), is_last: true }),
            },
            AdminFrame::Exported { id, result: Err(AdminError::Unavailable) },
            AdminFrame::Exported { id, result: Err(AdminError::Invalid("why".to_owned())) },
            AdminFrame::Exchanges { session, exchanges: exchanges() },
            AdminFrame::MetadataUpdate(MetadataUpdate::example()),
            AdminFrame::MetadataRequest { revision: 300 },
            AdminFrame::Archive("call".into()),
        ];
        let frames = frames.map(|frame| ("Admin", Frame::Admin(Box::new(frame))));
        check_golden_frames(&frames);
    }
}
