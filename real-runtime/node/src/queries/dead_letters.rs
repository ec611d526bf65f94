//! Lists, resends and discards the dead letters in the shards that one member leads.

use super::page::{Pager, PartialPage};
use super::payload::PayloadVisibility;
use crate::node::Node;
use crate::node::member_calls::{MemberCall, ShardRead};
use crate::production::ProductionNode;
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::internal::admin::{AdminCommand, AdminOutcome};
use broker_core::internal::bridge::DeadLetter as StoredDeadLetter;
use futures_util::future::join_all;
use quorate_common::admin_types::v1::bridges::{DeadLetter, DeadLetterSelection, DeadLettersRemoved};
use serde::{Deserialize, Serialize};

/// The number of messages that one call removes. It bounds the duration of the call.
const REMOVED_MAX: usize = 250;

/// Lists this member's candidates for one page of the dead letters, oldest first.
#[derive(Serialize, Deserialize)]
pub struct ListDeadLetters {
    pub bridge: String,
    pub reveal: PayloadVisibility,
    pub pager: Pager<u64>,
}

impl ShardRead for ListDeadLetters {
    const NAME: &'static str = "dead_letters.list";
    type Output = PartialPage<DeadLetter>;
}

impl ListDeadLetters {
    pub fn run(self, browser: &NodeBrowser<'_>) -> PartialPage<DeadLetter> {
        self.pager.partial(browser.dead_letters(&self.bridge), |stored| stored.id).map(|stored| DeadLetter {
            id: stored.id,
            message: self.reveal.apply(&stored.message),
            reason: stored.reason,
        })
    }
}

/// Removes the oldest selected messages, after queueing them again if `resends` is set.
#[derive(Serialize, Deserialize)]
pub struct RemoveDeadLetters {
    pub selection: DeadLetterSelection,
    pub resends: bool,
    /// The highest message ID to remove. It keeps resends in order: another member has the next message.
    pub until: u64,
}

impl MemberCall for RemoveDeadLetters {
    const NAME: &'static str = "dead_letters.remove";
    type Response = DeadLettersRemoved;
}

impl RemoveDeadLetters {
    pub async fn run(self, node: ProductionNode) -> Result<DeadLettersRemoved, String> {
        let DeadLetterSelection { bridge, id, id_max } = &self.selection;
        let is_selected = |stored: &StoredDeadLetter| {
            id.is_none_or(|id| stored.id == id) && id_max.is_none_or(|id_max| stored.id <= id_max)
        };
        let mut selected: Vec<StoredDeadLetter> = {
            let node = node.borrow();
            node.browse()
                .map_err(|error| error.to_string())?
                .dead_letters(bridge)
                .filter(is_selected)
                .collect()
        };
        selected.sort_unstable_by_key(|stored| stored.id);
        let count = selected.partition_point(|stored| stored.id <= self.until).min(REMOVED_MAX);
        let removed =
            DeadLettersRemoved { messages: count as u64, remaining: (selected.len() - count) as u64 };
        let results =
            join_all(selected.into_iter().take(count).map(|stored| self.remove(&node, stored))).await;
        results.into_iter().collect::<Result<(), String>>().map(|()| removed)
    }

    /// Deletes the dead letter after any resend, so a failure can duplicate the message but not lose it.
    async fn remove(&self, node: &ProductionNode, stored: StoredDeadLetter) -> Result<(), String> {
        let execute =
            async |command| Node::execute_command(node, command).await.map_err(|error| error.to_string());
        let (bridge, id) = (self.selection.bridge.clone(), stored.id);
        if self.resends {
            let command =
                AdminCommand::ResendDeadLetter { bridge: bridge.clone(), message: Box::new(stored) };
            if execute(command).await? != (AdminOutcome::Published { matched: true }) {
                return Err(
                    "the bridge's queue is full or missing; see `quorate bridges`, and try again".to_owned()
                );
            }
        }
        execute(AdminCommand::DiscardDeadLetter { bridge, id }).await.map(drop)
    }
}
