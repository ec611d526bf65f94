//! Lists, resends and discards the set-aside messages in the shards that one member leads.

use super::page::{Pager, PartialPage};
use super::payload::Reveal;
use crate::node::Node;
use crate::node::member_calls::{MemberCall, ShardRead};
use crate::production::ProductionNode;
use broker_core::internal::admin::browse::Browser;
use broker_core::internal::admin::{Command, Outcome};
use broker_core::internal::bridge::SetAside;
use futures_util::future::join_all;
use quorate_common::admin_types::v1::bridges::{SetAsideMessage, SetAsideRemoved, SetAsideSelection};
use serde::{Deserialize, Serialize};

/// The number of messages that one call removes. It bounds the duration of the call.
const REMOVED_MAX: usize = 250;

/// Lists this member's candidates for one page of the set-aside messages, oldest first.
#[derive(Serialize, Deserialize)]
pub struct ListSetAside {
    pub bridge: String,
    pub reveal: Reveal,
    pub pager: Pager<u64>,
}

impl ShardRead for ListSetAside {
    const NAME: &'static str = "set_aside.list";
    type Output = PartialPage<SetAsideMessage>;
}

impl ListSetAside {
    pub fn run(self, browser: &Browser<'_>) -> PartialPage<SetAsideMessage> {
        self.pager.partial(browser.set_aside(&self.bridge), |stored| stored.id).map(|stored| {
            SetAsideMessage {
                id: stored.id,
                message: self.reveal.apply(&stored.message),
                reason: stored.reason,
            }
        })
    }
}

/// Removes the oldest selected messages, after queueing them again if `resends` is set.
#[derive(Serialize, Deserialize)]
pub struct RemoveSetAside {
    pub selection: SetAsideSelection,
    pub resends: bool,
    /// The highest message ID to remove. It keeps resends in order: another member has the next message.
    pub until: u64,
}

impl MemberCall for RemoveSetAside {
    const NAME: &'static str = "set_aside.remove";
    type Response = SetAsideRemoved;
}

impl RemoveSetAside {
    pub async fn run(self, node: ProductionNode) -> Result<SetAsideRemoved, String> {
        let SetAsideSelection { bridge, id, id_max } = &self.selection;
        let is_selected = |stored: &SetAside| {
            id.is_none_or(|id| stored.id == id) && id_max.is_none_or(|id_max| stored.id <= id_max)
        };
        let mut selected: Vec<SetAside> = {
            let node = node.borrow();
            node.browse().map_err(|error| error.to_string())?.set_aside(bridge).filter(is_selected).collect()
        };
        selected.sort_unstable_by_key(|stored| stored.id);
        let count = selected.partition_point(|stored| stored.id <= self.until).min(REMOVED_MAX);
        let removed = SetAsideRemoved { messages: count as u64, remaining: (selected.len() - count) as u64 };
        let results =
            join_all(selected.into_iter().take(count).map(|stored| self.remove(&node, stored))).await;
        results.into_iter().collect::<Result<(), String>>().map(|()| removed)
    }

    /// Deletes the set-aside copy after any resend, so a failure can duplicate the message but not lose it.
    async fn remove(&self, node: &ProductionNode, stored: SetAside) -> Result<(), String> {
        let execute =
            async |command| Node::execute_command(node, command).await.map_err(|error| error.to_string());
        let (bridge, id) = (self.selection.bridge.clone(), stored.id);
        if self.resends {
            let command = Command::ResendSetAside { bridge: bridge.clone(), message: Box::new(stored) };
            if execute(command).await? != (Outcome::Published { matched: true }) {
                return Err(
                    "the bridge's queue is full or missing; see `quorate bridges`, and try again".to_owned()
                );
            }
        }
        execute(Command::DiscardSetAside { bridge, id }).await.map(drop)
    }
}
