//! The records of the operator of bridged sites, who reads the nodes as the admin API does.

use super::MessageId;
use bytestring::ByteString;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// An observation by the operator of bridged sites.
#[derive(Clone, Debug, Serialize)]
pub enum BridgeEvent {
    /// The operator has found a dead letter.
    DeadLetter {
        /// The message's topic at its own site.
        topic: ByteString,
        /// The message's tag. `None` for an empty payload.
        tag: Option<MessageId>,
        /// The reason that the bridge has stored.
        reason: String,
        /// The operator's action.
        fate: DeadLetterAction,
    },
    /// The retained messages of a site, at the end of a run in which the bridges have settled.
    Retained {
        /// The index of the site.
        site: usize,
        /// The payload of each topic. Simulated payloads are text.
        messages: BTreeMap<ByteString, String>,
    },
}

/// The operator's action on a dead letter. A command is recorded when it is submitted, so it may fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum DeadLetterAction {
    /// The operator queues the message again, and deletes the dead letter if that succeeds.
    Resent,
    /// The operator deletes the dead letter.
    Discarded,
    /// The dead letter exists at the end of the run.
    Kept,
}

impl fmt::Display for BridgeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BridgeEvent::DeadLetter { topic, tag, reason, fate } => {
                let action = match fate {
                    DeadLetterAction::Resent => "resends",
                    DeadLetterAction::Discarded => "discards",
                    DeadLetterAction::Kept => "lists",
                };
                write!(f, "the operator {action} the dead letter ")?;
                tag.iter().try_for_each(|tag| write!(f, "{tag} "))?;
                write!(f, "on '{topic}': {reason}")
            }
            BridgeEvent::Retained { site, messages } => {
                write!(f, "site {} has {} retained messages", site + 1, messages.len())
            }
        }
    }
}
