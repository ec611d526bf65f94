//! The reasons why an administrative command fails.

use crate::membership::settings::{SETTINGS_BYTES_MAX, SETTINGS_TOTAL_BYTES_MAX, SettingsRefusal};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Why a [`Command`](super::AdminCommand) failed. Only after [`AdminError::Undecided`] may the command
/// have taken effect. The variant order is part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminError {
    /// The settings no longer have the expected revision.
    Conflict,
    /// The settings would exceed their size limit.
    SettingsFull,
    /// The cluster has not reached the feature level that the command needs.
    NotUpgraded,
    /// The node cannot serve the command at present.
    Unavailable,
    /// The outcome is unknown, because no quorum responded in time.
    Undecided,
    /// There is no disk space for the command's data.
    DiskFull,
    /// A limit on retained messages is reached.
    RetainedFull,
    /// The node does not support the command, for the given reason.
    Unsupported(String),
    /// The command is invalid, for the given reason.
    Invalid(String),
    /// The node has reached its memory limit.
    OutOfMemory,
    /// A full queue has refused the message.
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

impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AdminError::Conflict => f.write_str("the settings were changed concurrently; try again"),
            AdminError::SettingsFull => write!(
                f,
                "the replicated settings would exceed their limit: {} MiB in total, or {} MiB in one change; \
                 remove unused users, rules or bans, or keep users in a password file",
                SETTINGS_TOTAL_BYTES_MAX >> 20,
                SETTINGS_BYTES_MAX >> 20
            ),
            AdminError::NotUpgraded => f.write_str(
                "this command needs a feature that the cluster enables once all members are running a \
                 version that supports it; upgrade all members, start those that are down, and try again",
            ),
            AdminError::Unavailable => {
                f.write_str("the node cannot serve this command now; check `quorate health`, and try again")
            }
            AdminError::Undecided => f.write_str(
                "no quorum responded in time, so the command may or may not have taken effect; check \
                 `quorate members`, and try again",
            ),
            AdminError::DiskFull => f.write_str("the disk is full; free some space, and try again"),
            AdminError::RetainedFull => f.write_str(
                "a limit on retained messages is reached; delete some, or raise \
                 `limits.retained_messages_max` or `limits.retained_bytes_max`",
            ),
            AdminError::QueueFull => f.write_str(
                "the message is refused, because a subscriber's queue is full; `quorate sessions list` shows \
                 the queues",
            ),
            AdminError::OutOfMemory => f.write_str(
                "the node has reached its memory limit; raise `protection.memory_max_mib`, or add memory",
            ),
            AdminError::Unsupported(why) | AdminError::Invalid(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for AdminError {}
