//! Finds and skips the message on which a session is stuck, in the shards that one member leads.

use super::payload::PayloadVisibility;
use crate::node::Node;
use crate::node::member_calls::MemberCall;
use crate::production::ProductionNode;
use crate::util::clock;
use broker_core::internal::admin::browse::{NodeBrowser, QueuedMessageId};
use broker_core::internal::admin::{AdminCommand, Message};
use broker_core::internal::bridge::DeadLetter;
use quorate_common::admin_types::v1::sessions::StuckMessage;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::sleep;

/// How often, and at which interval, to look for a message that is being read from disk.
const READ_ATTEMPTS: u32 = 40;
const READ_INTERVAL: Duration = Duration::from_millis(50);

/// A message on which a session is stuck.
#[derive(Clone, Serialize, Deserialize)]
pub struct StuckMessageInfo {
    pub id: QueuedMessageId,
    pub details: StuckMessage,
}

/// The message at which the most connections of `client` have ended.
pub(super) fn find(
    browser: &NodeBrowser<'_>,
    client: &str,
    reveal: PayloadVisibility,
) -> Option<StuckMessageInfo> {
    let candidates = browser.stuck_messages().filter(|stuck| stuck.client == client && stuck.is_blocking());
    let stuck = candidates.max_by_key(|stuck| stuck.closes)?;
    let message = stuck.message.map(|message| reveal.apply(message));
    Some(StuckMessageInfo { id: stuck.id, details: StuckMessage { closes: stuck.closes, message } })
}

/// Removes a message from a session's queue, if this member leads its shard and the session is stuck on it.
#[derive(Serialize, Deserialize)]
pub struct SkipMessage {
    pub client: String,
    pub id: QueuedMessageId,
    /// The ID under which to keep a dead letter, if any.
    pub dead_letter: Option<u64>,
}

impl MemberCall for SkipMessage {
    const NAME: &'static str = "sessions.skip";
    /// The topic of the skipped message.
    type Response = Option<String>;
}

impl SkipMessage {
    /// Skips the message at `id`, and keeps a dead letter unless `discards` is set.
    pub fn new(client: String, id: QueuedMessageId, discards: bool) -> Self {
        SkipMessage { client, id, dead_letter: (!discards).then(|| clock::wall().as_millis() * 1_000) }
    }

    /// Stores the dead letter first, so a failure can duplicate the message but not lose it.
    pub async fn run(self, node: ProductionNode) -> Result<Option<String>, String> {
        let Some(message) = self.read(&node).await? else { return Ok(None) };
        let topic = message.topic.to_string();
        if let Some(id) = self.dead_letter {
            let reason = "the client has closed its connection on this message".to_owned();
            let message = Box::new(DeadLetter { id, reason, message });
            let command = AdminCommand::StoreDeadLetter { client_id: self.client.into(), message };
            Node::execute_command(&node, command).await.map_err(|error| {
                format!("cannot store the dead letter: {error}; to keep none, use `discard`")
            })?;
        }
        Node::execute_command(&node, AdminCommand::SkipMessage(self.id))
            .await
            .map_err(|error| error.to_string())?;
        Ok(Some(topic))
    }

    async fn read(&self, node: &ProductionNode) -> Result<Option<Message>, String> {
        for _ in 0..READ_ATTEMPTS {
            let found = {
                let node = node.borrow();
                let browser = node.browse().map_err(|error| error.to_string())?;
                let mut all = browser.stuck_messages();
                let stuck = all.find(|stuck| stuck.id == self.id && stuck.client == self.client);
                stuck.map(|stuck| stuck.message.cloned())
            };
            match found {
                Some(None) => sleep(READ_INTERVAL).await,
                found => return Ok(found.flatten()),
            }
        }
        Err("the message could not be read from disk in time; try again".to_owned())
    }
}
