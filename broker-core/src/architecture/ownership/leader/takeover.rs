//! The leader's side of a session takeover. The old connection is closed, and its delivery progress
//! and detach are committed, before the new connection attaches.

use super::LeaderContext;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::shard::{FencingToken, OwnerClaim};
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::ops::RangeBounds;

/// How long a session takeover waits for a reachable gateway to confirm that it has closed the old
/// connection. After this timeout, the new CONNECT proceeds without the confirmation.
const YIELD_TIMEOUT: Duration = Duration::from_secs(1);

/// A query for a client's session, with the connecting user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionQuery {
    pub(crate) client_id: ByteString,
    pub(crate) claim: OwnerClaim,
}

/// One gateway's session queries, whose answers are delayed until the session's old connection has
/// closed.
#[derive(Debug)]
struct BlockedQueries {
    queries: Vec<SessionQuery>,
    /// The node of the old connection.
    node: NodeId,
    since: Instant,
}

/// The leader's state for session takeovers: the gateways' session queries that are not answered
/// yet.
#[derive(Debug, Default)]
pub(crate) struct PendingTakeovers {
    /// The blocked queries, by old connection and querying node.
    waiting: BTreeMap<(FencingToken, NodeId), BlockedQueries>,
    /// The queries that are ready to be answered, each with the querying node and the session's most
    /// recent connection when the query arrived.
    ready: Vec<(NodeId, SessionQuery, Option<FencingToken>)>,
}

impl PendingTakeovers {
    fn end(
        &mut self,
        among: impl RangeBounds<(FencingToken, NodeId)>,
        which: impl Fn(&BlockedQueries) -> bool,
    ) {
        let ended = self.waiting.extract_if(among, |_, blocked| which(blocked));
        let ready = ended.flat_map(|((awaited, requester), blocked)| {
            blocked.queries.into_iter().map(move |query| (requester, query, Some(awaited)))
        });
        self.ready.extend(ready);
    }

    /// The connections on `node` whose close a query waits for.
    pub(super) fn awaited_at(&self, node: NodeId) -> impl Iterator<Item = FencingToken> {
        self.waiting.iter().filter(move |(_, blocked)| blocked.node == node).map(|((session, _), _)| *session)
    }

    /// Whether any query is ready to be answered.
    pub(super) fn has_ended(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Handles the loss of the link to `peer`: drops its session queries, and unblocks the
    /// takeovers that wait for it to close a connection. The peer closes such a connection when its
    /// lease expires, or is told to close it when the link is restored.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.waiting.retain(|(_, requester), _| *requester != peer);
        self.end(.., |blocked| blocked.node == peer);
    }

    /// Unblocks the queries that have timed out. Called each tick.
    pub(super) fn on_timer(&mut self, now: Instant) {
        self.end(.., |blocked| now.saturating_since(blocked.since) >= YIELD_TIMEOUT);
    }

    /// Handles a query for the most recent connection of a client's session. If the session is
    /// connected through a reachable gateway, that gateway is asked to close the connection, and
    /// the answer waits. No connection is closed if the session belongs to another user.
    pub(crate) fn on_session_query(
        &mut self,
        requester: NodeId,
        query: SessionQuery,
        cx: &mut LeaderContext<'_>,
    ) {
        let SessionQuery { client_id, claim } = &query;
        let is_other_user = cx.state.conflicting_owner(client_id, claim).is_some();
        let record = cx.state.session_of(client_id).filter(|_| !is_other_user);
        // A gateway resends its queries. By then the old connection may have detached, while its delivery
        // progress in other shards is not committed yet.
        let blocked = record.and_then(|record| self.waiting.get(&(record.fencing_token(), requester)));
        if blocked.is_some_and(|blocked| blocked.queries.contains(&query)) {
            return;
        }
        let attached = record.and_then(|record| Some((record.fencing_token(), record.gateway?.node)));
        // An unreachable gateway cannot confirm. The attach fences its connection, and its lease closes it.
        let Some((earlier, node)) = attached.filter(|(_, node)| cx.linked.contains(node)) else {
            let observed = cx.state.last_fencing_token(client_id);
            self.ready.push((requester, query, observed));
            return;
        };
        let blocked = self.waiting.entry((earlier, requester)).or_insert_with(|| {
            cx.out.push(OutgoingFrame { to: node, frame: Frame::Yield { session: earlier } });
            BlockedQueries { queries: Vec::new(), node, since: cx.clock.now }
        });
        marker!(TakeoverWaiting);
        blocked.queries.push(query);
    }

    /// Handles a `Yielded` frame, in which node `from` confirms that the old connection `session`
    /// is closed and its last requests are committed. Unblocks the takeovers that waited for it.
    pub(crate) fn on_yielded(&mut self, from: NodeId, session: FencingToken) {
        let of_session = (session, NodeId(0))..=(session, NodeId(u32::MAX));
        self.end(of_session, |blocked| blocked.node == from);
    }

    /// Answers the session queries that are no longer blocked.
    ///
    /// A connection that attached after a query arrived has not been asked to close, so an `Attach`
    /// would evict it with uncommitted progress. The answer then names the connection that the query
    /// observed: the compare-and-set fails, and the gateway queries again if its client still waits.
    /// The leader must not repeat the query itself, because an abandoned query could then close every
    /// new connection of a client that reconnects quickly.
    pub(super) fn answer_session_queries(&mut self, cx: &mut LeaderContext<'_>) {
        let shard = cx.state.shard();
        for (to, SessionQuery { client_id, claim }, observed) in std::mem::take(&mut self.ready) {
            let is_connected = cx.state.session_of(&client_id).is_some_and(|record| record.gateway.is_some());
            let last = if is_connected { observed } else { cx.state.last_fencing_token(&client_id) };
            let frame = Frame::UserSessionResponse { shard, client_id, user: claim.user, last };
            cx.out.push(OutgoingFrame { to, frame });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{LeaderTable, LoopTurn, NodeContext};
    use super::*;
    use crate::base::time::WallTime;
    use crate::shard::tests::attach_as;
    use crate::shard::{GatewayId, Op, RequestSender, SequenceStamp, ShardEntry, ShardState};

    const CLIENT_ID: &str = "sensor 1";
    const HOLDER: NodeId = NodeId(1);
    const REQUESTER: NodeId = NodeId(2);

    /// Applies the attach that is request number `sequence` of the gateway `HOLDER`.
    fn attach(state: &mut ShardState, sequence: u64) -> FencingToken {
        let Op::AttachAs { attach, .. } = attach_as("alice") else { unreachable!("an attach") };
        let gateway = GatewayId { node: HOLDER, boot_epoch: 1, generation: 1 };
        let stamp = SequenceStamp { producer: RequestSender::Gateway(gateway), sequence, answered: 1 };
        state.apply(
            &ShardEntry { at: WallTime::default(), stamp: Some(stamp), op: Op::Attach(attach) },
            &mut Vec::new(),
        );
        state.last_fencing_token(CLIENT_ID).expect("the attach creates a session")
    }

    /// The frames that `handler` sends.
    fn frames(state: &ShardState, handler: impl FnOnce(&mut LeaderContext<'_>)) -> Vec<OutgoingFrame> {
        let (turn, leaders, mut out) = (&mut LoopTurn::default(), &LeaderTable::new(1), Vec::new());
        let mut node = NodeContext { turn, leaders, linked: &[HOLDER, REQUESTER], out: &mut out };
        handler(&mut node.for_leader(state, WallTime::default()));
        out
    }

    fn ask(takeovers: &mut PendingTakeovers, state: &ShardState) -> Vec<Frame> {
        let Op::AttachAs { claim, .. } = attach_as("alice") else { unreachable!("an attach") };
        let query = SessionQuery { client_id: CLIENT_ID.into(), claim };
        let out = frames(state, |cx| takeovers.on_session_query(REQUESTER, query, cx));
        out.into_iter().map(|sent| sent.frame).collect()
    }

    fn answer(takeovers: &mut PendingTakeovers, state: &ShardState) -> Option<FencingToken> {
        let out = frames(state, |cx| takeovers.answer_session_queries(cx));
        let [OutgoingFrame { to: REQUESTER, frame: Frame::UserSessionResponse { last, .. } }] = out[..]
        else {
            panic!("expected one answer, got {out:?}");
        };
        last
    }

    #[test]
    fn answer_never_names_a_connection_that_was_not_asked_to_close() {
        let mut state = ShardState::standalone();
        let mut takeovers = PendingTakeovers::default();
        assert!(ask(&mut takeovers, &state).is_empty());
        let first = attach(&mut state, 1);
        assert_eq!(answer(&mut takeovers, &state), None, "attached between the query and its answer");

        assert!(matches!(ask(&mut takeovers, &state)[..], [Frame::Yield { session }] if session == first));
        let second = attach(&mut state, 2);
        assert_ne!(first, second);
        takeovers.on_yielded(HOLDER, first);
        assert_eq!(answer(&mut takeovers, &state), Some(first), "attached while the query was blocked");

        assert!(matches!(ask(&mut takeovers, &state)[..], [Frame::Yield { session }] if session == second));
        takeovers.on_yielded(HOLDER, second);
        assert_eq!(answer(&mut takeovers, &state), Some(second));
    }
}
