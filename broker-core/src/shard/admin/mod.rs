//! The administrative operations of a shard's log, their results, and the state that only they
//! change.

pub mod record;
pub mod restore;
#[cfg(test)]
pub(crate) mod tests;

use super::request_id::{FencingToken, GatewayId};
use crate::base::ids::PacketId;
use crate::base::ids::SessionId;
use crate::base::shared_map::SharedMap;
use crate::membership::settings::{Settings, SettingsChange, SettingsRefusal};
use bytestring::ByteString;
use record::Qos2Exchanges;
use restore::{RestoreItem, RestoreOp, RestoreProgress, RestoreStatus};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// An administrator's operation on a shard. The variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AdminOp {
    /// Changes the settings of a standalone node.
    ChangeSettings(SettingsChange),
    /// Ends the session of a client, and closes its connection.
    DeleteSession(ByteString),
    /// Ends those sessions of a user that have this shard as their home shard.
    DeleteSessionsOf(ByteString),
    /// A no-op read barrier: a replica that has applied it has applied all previously acknowledged writes.
    Barrier,
    /// A step of loading a backup.
    Restore(RestoreOp),
    /// Removes a restored session's open inbound QoS 2 [`Qos2Exchanges`], which its gateway now tracks.
    ForgetExchanges {
        /// The session.
        session: SessionId,
        /// Whether to remove the outbound exchanges too, because the client has answered all PUBRELs.
        releases_too: bool,
    },
    /// Checks that a bridge's connection is still the latest of its session.
    VerifyEpoch {
        /// The connection.
        session: FencingToken,
        /// Whether to also release the packet identifiers of the session's QoS 2 publishes.
        release_inbound: bool,
    },
    /// Appends a barrier's marker to the queue of an archive's session. Results in [`AdminOpResult::Fenced`]
    /// if the shard has no such queue.
    MarkArchive {
        /// The session.
        session: SessionId,
        /// Identifies the barrier.
        token: u64,
    },
    /// Like [`AdminOp::DeleteSession`], but only if the session belongs to `user`.
    DeleteOwnedSession {
        /// The client identifier.
        client_id: ByteString,
        /// The user name.
        user: ByteString,
    },
}

/// The result of an [`AdminOp`]. The variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AdminOpResult {
    /// The new revision of the settings, or the reason for refusing the change.
    Settings(Result<u64, SettingsRefusal>),
    /// The number of sessions that ended.
    Deleted(u64),
    /// The identity of the applied barrier.
    Barrier(BarrierId),
    /// The status after a step of a restore.
    Restore(RestoreStatus),
    /// A client's attach was refused, because a backup is being loaded.
    Restoring,
    /// The operation has no further result.
    Applied,
    /// The session has a later connection.
    Fenced,
    /// The connection is current. The shard holds these identifiers of its QoS 2 publishes.
    Verified(Vec<PacketId>),
}

/// Identifies an applied [`AdminOp::Barrier`] by its gateway and sequence number. Empty on a
/// standalone node, whose only state is always current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BarrierId(pub(crate) Option<(GatewayId, u64)>);

impl AdminOp {
    /// Whether the operation adds messages or sessions, which a full disk must refuse.
    pub(crate) fn loads_data(&self) -> bool {
        matches!(self, AdminOp::Restore(RestoreOp::Load { .. }))
    }

    /// The approximate size of the data that this operation adds to the state.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            AdminOp::ChangeSettings(change) => change.bytes() as u64,
            AdminOp::Restore(RestoreOp::Load { items, .. }) => items.iter().map(RestoreItem::bytes).sum(),
            AdminOp::DeleteSession(_)
            | AdminOp::DeleteSessionsOf(_)
            | AdminOp::DeleteOwnedSession { .. }
            | AdminOp::Barrier
            | AdminOp::Restore(_)
            | AdminOp::ForgetExchanges { .. }
            | AdminOp::VerifyEpoch { .. }
            | AdminOp::MarkArchive { .. } => 0,
        }
    }
}

/// The part of a shard's state that is empty until an administrator changes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct AdminState {
    /// The settings of a standalone node.
    pub(super) settings: Settings,
    /// The latest restore.
    pub(super) restore: Option<RestoreProgress>,
    /// The open QoS 2 exchanges of restored sessions whose home is this shard.
    pub(super) exchanges: SharedMap<SessionId, Rc<Qos2Exchanges>>,
}

impl AdminState {
    pub(super) fn is_empty(&self) -> bool {
        self.settings.revision() == 0 && self.restore.is_none() && self.exchanges.is_empty()
    }
}
