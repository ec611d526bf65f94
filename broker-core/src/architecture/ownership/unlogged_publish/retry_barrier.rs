//! Keeps an unlogged publish from overtaking an earlier one that was refused.
//!
//! A gateway keeps sending until the refusal reaches it. Meanwhile the leader may apply a resent
//! duplicate of the connection's last logged publish, which would allow the connection to publish
//! unlogged again. So the connection stays blocked until its gateway reports that the retry through
//! the log is answered.

use crate::base::ids::NodeId;
use crate::shard::{FencingToken, GatewayId, UnloggedPublishId};
use std::collections::BTreeMap;

/// The refused unlogged publishes whose retries may still be outstanding.
#[derive(Debug, Default)]
pub(super) struct RetryBarrier {
    /// For each gateway and connection, the highest number of an unlogged publish that was refused.
    refused: BTreeMap<GatewayId, BTreeMap<FencingToken, u64>>,
}

impl RetryBarrier {
    /// Records that an unlogged publish of `session` was refused.
    pub(super) fn on_refused(
        &mut self,
        session: FencingToken,
        UnloggedPublishId { gateway, number }: UnloggedPublishId,
    ) {
        let highest = self.refused.entry(gateway).or_default().entry(session).or_default();
        *highest = number.max(*highest);
    }

    /// Handles a gateway's report that all its publishes below `answered` are answered.
    pub(super) fn on_answered(&mut self, gateway: GatewayId, answered: u64) {
        if let Some(sessions) = self.refused.get_mut(&gateway) {
            sessions.retain(|_, number| *number >= answered);
        }
    }

    /// Removes the refusals recorded for node `peer`, whose link was lost. The node retries all its
    /// unanswered publishes through the Raft log anyway.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.refused.retain(|gateway, _| gateway.node != peer);
    }

    /// Whether the next unlogged publish of `session` must be refused too.
    pub(super) fn blocks(&self, gateway: GatewayId, session: FencingToken) -> bool {
        self.refused.get(&gateway).is_some_and(|sessions| sessions.contains_key(&session))
    }
}

#[cfg(test)]
mod tests {
    use super::{FencingToken, GatewayId, RetryBarrier, UnloggedPublishId};
    use crate::base::ids::{SessionEpoch, SessionId};

    #[test]
    fn connection_is_blocked_until_its_last_refused_publish_is_answered() {
        let gateway = GatewayId::default();
        let [session, other] =
            [1, 2].map(|epoch| FencingToken { session_id: SessionId(1), epoch: SessionEpoch(epoch) });
        let mut barrier = RetryBarrier::default();
        for number in [7, 4] {
            barrier.on_refused(session, UnloggedPublishId { gateway, number });
        }
        barrier.on_answered(gateway, 7);
        assert!(barrier.blocks(gateway, session) && !barrier.blocks(gateway, other));
        barrier.on_answered(gateway, 8);
        assert!(!barrier.blocks(gateway, session));
    }
}
