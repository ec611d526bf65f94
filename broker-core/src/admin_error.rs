//! The reasons why an administrative command fails.

use crate::membership::settings::{SETTINGS_BYTES_MAX, SETTINGS_TOTAL_BYTES_MAX, SettingsRefusal};
use serde::{Deserialize, Serialize};

/// Why a command failed. Only after [`AdminError::Undecided`] may the command
/// have taken effect. The variant order is part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AdminError {
    /// The settings no longer have the expected revision.
    #[error("the settings were changed concurrently; try again")]
    Conflict,
    /// The settings would exceed their size limit.
    #[error(
        "the replicated settings would exceed their limit: {} MiB in total, or {} MiB in one change; remove \
         unused users, rules or bans, or keep users in a password file",
        SETTINGS_TOTAL_BYTES_MAX >> 20,
        SETTINGS_BYTES_MAX >> 20
    )]
    SettingsFull,
    /// The cluster has not reached the feature level that the command needs.
    #[error(
        "this command needs a feature that the cluster enables once all members are running a version that \
         supports it; upgrade all members, start those that are down, and try again"
    )]
    NotUpgraded,
    /// The node cannot serve the command at present.
    #[error("the node cannot serve this command now; check `quorate health`, and try again")]
    Unavailable,
    /// The outcome is unknown, because no quorum responded in time.
    #[error(
        "no quorum responded in time, so the command may or may not have taken effect; check \
         `quorate members`, and try again"
    )]
    Undecided,
    /// There is no disk space for the command's data.
    #[error("the disk is full; free some space, and try again")]
    DiskFull,
    /// A limit on retained messages is reached.
    #[error(
        "a limit on retained messages is reached; delete some, or raise `limits.retained_messages_max` or \
         `limits.retained_bytes_max`"
    )]
    RetainedFull,
    /// The node does not support the command, for the given reason.
    #[error("{0}")]
    Unsupported(String),
    /// The command is invalid, for the given reason.
    #[error("{0}")]
    Invalid(String),
    /// The node has reached its memory limit.
    #[error("the node has reached its memory limit; raise `protection.memory_max_mib`, or add memory")]
    OutOfMemory,
    /// A full queue has refused the message.
    #[error(
        "the message is refused, because a subscriber's queue is full; `quorate sessions list` shows the \
         queues"
    )]
    QueueFull,
}

impl From<SettingsRefusal> for AdminError {
    fn from(refusal: SettingsRefusal) -> Self {
        match refusal {
            SettingsRefusal::Conflict => AdminError::Conflict,
            SettingsRefusal::Full => AdminError::SettingsFull,
        }
    }
}
