//! Backpressure from hub queues to publishers.
//!
//! While a hub queue is congested, the leader delays the answers to the publishes that add to it. Each
//! connection has a bounded number of unanswered publishes, so the queue is bounded too. Refusing the
//! requests instead would block the gateway's progress reports, which share their stream.

use super::{LeaderContext, ShardLeader};
use crate::shard::hub::HubQueue;
use crate::shard::{Effect, GatewayId, ShardState, Verdict};

/// The delayed answer to a committed publish.
#[derive(Debug)]
pub(super) struct ThrottledAnswer {
    pub(super) to: GatewayId,
    pub(super) sequence: u64,
    pub(super) verdict: Verdict,
}

impl ShardLeader {
    /// A congested hub queue to which an entry with these `effects` has added a message.
    pub(super) fn congested_hub(&self, effects: &[Effect], state: &ShardState) -> Option<GatewayId> {
        effects.iter().find_map(|effect| match effect {
            Effect::HubReady(hub) if self.throttles(*hub, state) => Some(*hub),
            _ => None,
        })
    }

    /// Sends the answers that wait for `hub`, unless it is still congested.
    pub(super) fn release_throttled(&mut self, hub: GatewayId, cx: &mut LeaderContext<'_>) {
        if self.throttled.is_empty() || self.throttles(hub, cx.state) {
            return;
        }
        for ThrottledAnswer { to, sequence, verdict } in self.throttled.remove(&hub).unwrap_or_default() {
            self.push_answer(to, sequence, verdict, cx);
        }
    }

    /// A gateway without a link slows no publisher down. Its lease bounds its queue.
    fn throttles(&self, hub: GatewayId, state: &ShardState) -> bool {
        state.hub(hub).is_some_and(HubQueue::is_congested) && self.hub_feeds.contains_key(&hub)
    }
}
