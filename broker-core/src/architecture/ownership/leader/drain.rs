//! Delivers all QoS 0 messages in flight before a leadership transfer, because nobody resends them.
//!
//! ```text
//!   leader                             each gateway
//!   refuses requests
//!   Drain(n) ────────────────────────► has handled the first n messages, and holds its new ones
//!            ◄──────────────────────── Drained(n), behind the messages that it has already sent
//!   repeats until n is current
//!   starts Raft's transfer             sends the held messages to the next leader that announces itself
//! ```

use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::ids::{NodeId, Term};
use crate::base::time::{Duration, Instant};
use crate::raft::RaftGroup;
use std::collections::BTreeMap;

/// After this time the transfer starts anyway, because a member or a disk has failed.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// The progress of a drain.
#[derive(Debug)]
pub(super) struct DrainProgress {
    since: Instant,
    gateways: BTreeMap<NodeId, DrainRound>,
    /// Whether the entries of other shards are accepted. Buffered messages can wait for their `Bind`.
    accepts_forwards: bool,
}

/// The last `DrainProgress` frame that was sent to a gateway.
#[derive(Clone, Copy, Debug)]
struct DrainRound {
    sent: u64,
    is_confirmed: bool,
}

impl DrainProgress {
    pub(super) fn accepts_forwards(&self) -> bool {
        self.accepts_forwards
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.gateways.remove(&peer);
    }
}

impl ShardLeader {
    /// Starts or continues the drain. Returns whether the leadership transfer may start.
    pub(crate) fn poll_drain(&mut self, group: &RaftGroup, cx: &mut LeaderContext<'_>) -> bool {
        let (shard, term, sent) = (self.shard, self.term, self.qos0_sent);
        let drain = self.drain.get_or_insert_with(|| DrainProgress {
            since: cx.clock.now,
            gateways: BTreeMap::new(),
            accepts_forwards: true,
        });
        let mut is_confirmed = true;
        for &to in cx.linked {
            let round = drain.gateways.get(&to).copied();
            if round.is_none_or(|round| round.is_confirmed && round.sent < sent) {
                drain.gateways.insert(to, DrainRound { sent, is_confirmed: false });
                cx.out.push(OutgoingFrame { to, frame: Frame::Drain { shard, term, sent } });
            }
            is_confirmed &= round.is_some_and(|round| round.is_confirmed && round.sent == sent);
        }
        let is_awaited = |session| self.pushes.waiting_since(session, cx.state).is_some();
        // Once forwarded entries are refused, a session's `Bind` cannot arrive before the transfer.
        let awaits_bind = drain.accepts_forwards && self.reconnect_buffer.sessions().any(is_awaited);
        let is_delivered = is_confirmed && !awaits_bind;
        // A steady stream of forwarded entries would keep the log from being applied to its end.
        drain.accepts_forwards &= !is_delivered;
        let has_timed_out = cx.clock.now.saturating_since(drain.since) >= DRAIN_TIMEOUT;
        has_timed_out || (is_delivered && group.has_applied_all_proposals(term))
    }

    /// Forgets the drain, after the transfer has started or failed.
    pub(crate) fn end_drain(&mut self) {
        self.drain = None;
    }

    /// Handles a gateway's `Drained` frame.
    pub(crate) fn on_drained(&mut self, from: NodeId, term: Term, sent: u64) {
        let round = self.drain.as_mut().and_then(|drain| drain.gateways.get_mut(&from));
        if let Some(round) = round.filter(|round| term == self.term && round.sent == sent) {
            round.is_confirmed = true;
        }
    }
}
