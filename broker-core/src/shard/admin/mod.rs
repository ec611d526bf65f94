//! The administrative operations of a shard's log, their results, and the state that only they
//! change.

use crate::membership::settings::{Settings, SettingsChange, SettingsRefusal};
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// An administrator's operation on a shard. The variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AdminOp {
    /// Changes the settings of a standalone node.
    ChangeSettings(SettingsChange),
    /// Ends the session of a client, and closes its connection.
    DeleteSession(ByteString),
    /// Ends all sessions of a user whose home is this shard.
    DeleteSessionsOf(ByteString),
}

/// The result of an [`AdminOp`]. The variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AdminVerdict {
    /// The new revision of the settings, or the reason for refusing the change.
    Settings(Result<u64, SettingsRefusal>),
    /// The number of sessions that ended.
    Deleted(u64),
}

impl AdminOp {
    /// The approximate size of the data that this operation adds to the state.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            AdminOp::ChangeSettings(change) => change.bytes() as u64,
            AdminOp::DeleteSession(_) | AdminOp::DeleteSessionsOf(_) => 0,
        }
    }
}

/// The part of a shard's state that is empty until an administrator changes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct AdminState {
    /// The settings of a standalone node.
    pub(super) settings: Settings,
}

impl AdminState {
    pub(super) fn is_empty(&self) -> bool {
        *self == AdminState::default()
    }
}
