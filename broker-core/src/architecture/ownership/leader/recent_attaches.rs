//! Keeps a CONNECT whose client has hung up from taking over a later connection.
//!
//! A gateway still carries out such a CONNECT if packets follow it, or if it has not read the end of the stream
//! yet. Meanwhile the client may have connected to another node. The leader then answers the session query with
//! `Superseded`, and the gateway decides.

use super::takeover::SessionQuery;
use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::ids::{NodeId, SessionId};
use crate::base::time::{Duration, Instant};
use std::collections::BTreeMap;

/// The minimum time for which a leader remembers an attach. It exceeds the default connect timeout.
const RETENTION: Duration = Duration::from_secs(15);

/// The time of each session's latest attach, if it is recent.
#[derive(Debug, Default)]
pub(super) struct RecentAttaches {
    attached_at: BTreeMap<SessionId, Instant>,
    /// `attached_at` has every attach from this time on.
    complete_from: Instant,
}

impl RecentAttaches {
    pub(super) fn on_term_started(&mut self, now: Instant) {
        self.complete_from = now;
    }

    pub(super) fn on_attached(&mut self, session: SessionId, now: Instant) {
        self.attached_at.insert(session, now);
    }

    /// Forgets old attaches. Called each tick.
    pub(super) fn on_timer(&mut self, now: Instant) {
        if now.saturating_since(self.complete_from) >= 2 * RETENTION {
            let complete_from = now.saturating_sub(RETENTION);
            self.attached_at.retain(|_, at| *at >= complete_from);
            self.complete_from = complete_from;
        }
    }

    fn may_have_attached_since(&self, session: SessionId, since: Instant) -> bool {
        since < self.complete_from || self.attached_at.get(&session).is_some_and(|at| since <= *at)
    }
}

impl ShardLeader {
    /// Handles the session query of a connection that was opened at most `age` ago.
    pub(crate) fn on_query_with_age(
        &mut self,
        requester: NodeId,
        query: SessionQuery,
        age: Duration,
        cx: &mut LeaderContext<'_>,
    ) {
        let opened_at = cx.clock.now.saturating_sub(age);
        let has_later_connection = cx.state.session_of(&query.client_id).is_some_and(|record| {
            // A gateway orders its own connections, and an unreachable one cannot report a close.
            let is_elsewhere = |node| node != requester && cx.linked.contains(&node);
            record.gateway.is_some_and(|gateway| is_elsewhere(gateway.node))
                && self.recent_attaches.may_have_attached_since(record.session_id, opened_at)
        });
        if has_later_connection {
            let frame = Frame::Superseded { shard: self.shard, client_id: query.client_id };
            cx.out.push(OutgoingFrame { to: requester, frame });
        } else {
            self.takeovers.on_session_query(requester, query, cx);
        }
    }
}
