//! Compares a gateway with the shard leaders of a node whenever no frame is in transit between the two.
//!
//! Each side has then handled everything that the other has sent, so their volatile states must agree,
//! whatever faults are active elsewhere. Timeouts, elections and reconnects repair a disagreement, so
//! clients seldom see one.

use super::CheckResult;
use super::cluster::ClusterMonitor;
use crate::history::{StateInvariant, StateViolation};
use broker_core::broker::Node;
use broker_core::ids::NodeId;
use broker_core::internal::inspect::{LeaderView, QueueView, StateView, StreamView};
use broker_core::internal::shard::{FencingToken, RequestSender, SessionRecord};
use broker_core::membership::META;
use broker_core::time::{Duration, Instant};
use broker_core::{Input, Output};
use std::collections::BTreeMap;

/// The minimum interval between two comparisons of one node's gateway state with another node's shard
/// leaders.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(300);

/// The frame counters at one node's end of a peer link, which tell whether frames are in transit.
#[derive(Clone, Copy, Debug, Default)]
struct FrameCounters {
    /// The numbers of frames that the node has sent and handled since the peer link came up.
    sent: u64,
    handled: u64,
    next_comparison: Instant,
}

/// The frame counters of all peer links, by node and peer. Each node also has an entry for itself, so that
/// its gateway is compared with its own shard leaders.
#[derive(Debug, Default)]
pub(super) struct LinkCounters(BTreeMap<NodeId, BTreeMap<NodeId, FrameCounters>>);

impl LinkCounters {
    pub(super) fn on_start(&mut self, node: NodeId) {
        self.0.insert(node, [(node, FrameCounters::default())].into());
    }

    /// Updates the frame counters of the peer links of `node` for an input that the node handles.
    pub(super) fn on_input(&mut self, node: NodeId, input: &Input) {
        match input {
            Input::PeerUp { peer } => {
                _ = self.0.entry(node).or_default().insert(*peer, FrameCounters::default());
            }
            Input::PeerDown { peer } => _ = self.0.entry(node).or_default().remove(peer),
            Input::PeerFrame { peer, .. } => self.update(node, *peer, |end| end.handled += 1),
            _ => {}
        }
    }

    pub(super) fn on_output(&mut self, node: NodeId, output: &Output) {
        if let Output::SendPeer { peer, .. } = output {
            self.update(node, *peer, |end| end.sent += 1);
        }
    }

    /// The peers whose link to `node` has no frame in transit, and whose state is due to be compared with its
    /// state.
    pub(super) fn due_peers(&self, node: NodeId, now: Instant) -> Vec<NodeId> {
        let ends = self.0.get(&node).into_iter().flatten();
        let due = ends.filter(|(peer, own)| {
            let other = || self.0.get(peer)?.get(&node);
            own.next_comparison <= now
                && other().is_some_and(|other| (own.sent, own.handled) == (other.handled, other.sent))
        });
        due.map(|(peer, _)| *peer).collect()
    }

    pub(super) fn on_compared(&mut self, node: NodeId, peer: NodeId, now: Instant) {
        for (node, peer) in [(node, peer), (peer, node)] {
            self.update(node, peer, |end| end.next_comparison = now + COMPARISON_INTERVAL);
        }
    }

    fn update(&mut self, node: NodeId, peer: NodeId, change: impl FnOnce(&mut FrameCounters)) {
        if let Some(end) = self.0.get_mut(&node).and_then(|ends| ends.get_mut(&peer)) {
            change(end);
        }
    }
}

/// Checks that the gateway (client-facing layer) of one node agrees with the shard leaders on another node,
/// or on the same node. `running` lists the broker cores of all running nodes.
pub(super) fn compare(
    cluster: &ClusterMonitor,
    (gateway_node, gateway): (NodeId, &Node),
    (leader_node, leader): (NodeId, &Node),
    running: &[(NodeId, &Node)],
) -> CheckResult {
    let internals = leader.internals();
    for (shard, history) in cluster.groups.iter().filter(|(group, _)| **group != META) {
        // Skips a deposed leader, which lacks entries whose effects the gateway may have seen.
        let view = internals.leader_view(*shard, gateway_node);
        let Some(view) = view.filter(|view| view.applied == history.reference.last()) else { continue };
        let Some(stream) = gateway.stream_view(*shard) else { continue };
        let is_current = |session| is_current(cluster, running, session);
        disagreement(leader_node, &view, &stream, is_current).map_or(Ok(()), |problem| {
            let message = format!(
                "the gateway of node {gateway_node} and the leader of shard {shard} disagree although no frame is \
                 in transit: {problem}; node {leader_node} leads in term {}",
                view.term
            );
            Err(StateViolation::new(StateInvariant::StateConsistent, message))
        })?;
    }
    Ok(())
}

/// Whether the connection `session` is certainly still attached to its session, according to a replica of the
/// session's shard that has applied the latest entry.
fn is_current(cluster: &ClusterMonitor, running: &[(NodeId, &Node)], session: FencingToken) -> bool {
    let home = session.session_id.shard();
    let (last, mut is_current) = (cluster.groups.get(&home).map(|history| history.reference.last()), false);
    for internals in running.iter().map(|(_, core)| core.internals()) {
        internals.visit_replicas(&mut |replica| {
            if let (true, StateView::Shard(state)) = (replica.group == home, replica.state)
                && Some(replica.applied) == last
                && replica.raft.is_some_and(|raft| !raft.is_applying())
            {
                is_current |= state.session(session.session_id).is_some_and(|record| holds(record, session));
            }
        });
    }
    is_current
}

fn holds(record: &SessionRecord, session: FencingToken) -> bool {
    record.fencing_token() == session && record.gateway.is_some()
}

/// Describes the first disagreement between a gateway and the leader on `leader_node`.
fn disagreement(
    leader_node: NodeId,
    leader: &LeaderView<'_>,
    stream: &StreamView,
    is_current: impl Fn(FencingToken) -> bool,
) -> Option<String> {
    if stream.announced_term > leader.term {
        return None;
    }
    if stream.leader != Some((leader_node, leader.term)) {
        return Some(format!("the gateway does not know the leader; it uses {:?}", stream.leader));
    }
    if let Some(session) = leader.awaited_closes.iter().find(|session| !stream.yielding.contains(session)) {
        return Some(format!(
            "a takeover waits for a close that the gateway has not confirmed; it is {session:?}"
        ));
    }
    // The shard may have discarded the gateway's state. A node that was paused learns of that only later.
    let is_known = leader.state.last_sequence(RequestSender::Gateway(stream.gateway)) > 0;
    let mut queues = stream
        .queues
        .iter()
        .filter_map(|queue| queue_disagreement(leader, stream, queue).filter(|_| is_current(queue.session)));
    queues
        .next()
        .or_else(|| clean_disagreement(leader, stream))
        .or_else(|| if is_known && leader.is_idle { request_disagreement(leader, stream) } else { None })
}

/// Checks a session queue that the gateway reads: the shard leader must be pushing it, the gateway must have
/// all pushed items, and the shard must have the gateway's delivery progress.
fn queue_disagreement(leader: &LeaderView<'_>, stream: &StreamView, queue: &QueueView) -> Option<String> {
    let session_state = leader.state.session_state(queue.session.session_id)?;
    if !session_state.is_bound(queue.session) {
        return None;
    }
    let client = &session_state.client_id;
    let Some((_, pushed)) = leader.feeds.iter().find(|(session, _)| *session == queue.session) else {
        return Some(format!(
            "the leader does not push a session queue that the gateway reads; the client is '{client}'"
        ));
    };
    if let Some((next, end)) = *pushed
        && queue.received.is_none_or(|(received, known_end)| received < next || known_end < end)
    {
        return Some(format!(
            "the gateway lacks a part of a session queue that the leader has pushed; the queue of '{client}' is \
             pushed up to {next} with the window end {end}, and the gateway has {:?}",
            queue.received
        ));
    }
    let base = session_state.queue.base();
    let reported = queue.reported.filter(|reported| stream.is_answered && *reported > base)?;
    Some(format!(
        "the shard lacks delivery progress that the gateway counts as committed; '{client}' has acknowledged all \
         items below {reported}, but its queue starts at {base}"
    ))
}

/// Checks that the leader pushes the gateway's queue for clean sessions if the gateway reads
/// it, and that the gateway has consumed the pushed items.
fn clean_disagreement(leader: &LeaderView<'_>, stream: &StreamView) -> Option<String> {
    let consumed = stream.clean_next.filter(|_| leader.state.clean_queue(stream.gateway).is_some())?;
    match leader.clean_cursors.iter().find(|(gateway, _)| *gateway == stream.gateway) {
        None => Some(format!(
            "the leader does not push the clean-session queue; the gateway waits for item {consumed}"
        )),
        Some((_, next)) if *next > consumed => Some(format!(
            "the gateway lacks a part of the clean-session queue that the leader has pushed; the leader is at item {next}, \
             and the gateway at {consumed}"
        )),
        Some(_) => None,
    }
}

/// Checks that an idle shard leader has lost no request of the gateway, and that the leader and the gateway
/// agree on the attached client connections.
fn request_disagreement(leader: &LeaderView<'_>, stream: &StreamView) -> Option<String> {
    let is_held = |sequence: &&u64| leader.held_answers.contains(&(stream.gateway, **sequence));
    if let Some(sequence) = stream.in_flight.iter().find(|sequence| !is_held(sequence)) {
        let applied = leader.state.last_sequence(RequestSender::Gateway(stream.gateway));
        return Some(format!(
            "the gateway waits for an answer that is not in transit; request {sequence} is unanswered, and \
             the shard has applied {applied} requests"
        ));
    }
    if !stream.is_answered || !leader.held_answers.is_empty() {
        return None;
    }
    let is_attached = |session: &&FencingToken| {
        leader.state.session(session.session_id).is_some_and(|record| holds(record, **session))
    };
    if let Some(session) = stream.fencing_tokens.iter().find(|session| !is_attached(session)) {
        return Some(format!("the gateway keeps a connection that has lost its session; it is {session:?}"));
    }
    let mut connected = leader.state.sessions().filter(|record| record.gateway == Some(stream.gateway));
    let record = connected.find(|record| !stream.fencing_tokens.contains(&record.fencing_token()))?;
    Some(format!(
        "the shard counts a session as connected that has no connection; the client is '{}'",
        record.client_id
    ))
}

#[cfg(test)]
mod tests {
    use super::{
        Input, Instant, LeaderView, LinkCounters, NodeId, Output, StreamView, disagreement,
        request_disagreement,
    };
    use broker_core::ids::{LogIndex, SessionEpoch, SessionId, Term};
    use broker_core::internal::shard::{FencingToken, ShardState};

    const SESSION: FencingToken = FencingToken { session_id: SessionId(1), epoch: SessionEpoch(1) };

    fn idle_leader(state: &ShardState) -> LeaderView<'_> {
        LeaderView {
            term: Term(2),
            applied: LogIndex(1),
            state,
            is_idle: true,
            feeds: Vec::new(),
            clean_cursors: Vec::new(),
            held_answers: Vec::new(),
            awaited_closes: Vec::new(),
        }
    }

    #[test]
    fn a_link_is_compared_only_without_frames_in_transit() {
        let (one, other, mut links) = (NodeId(1), NodeId(2), LinkCounters::default());
        links.on_input(one, &Input::PeerUp { peer: other });
        assert_eq!(links.due_peers(one, Instant::ZERO), []);
        links.on_input(other, &Input::PeerUp { peer: one });
        links.on_output(other, &Output::SendPeer { peer: one, frame: "x".into() });
        assert_eq!(links.due_peers(one, Instant::ZERO), []);
        links.on_input(one, &Input::PeerFrame { peer: other, frame: "x".into() });
        assert_eq!(links.due_peers(one, Instant::ZERO), [other]);
        links.on_compared(one, other, Instant::ZERO);
        assert_eq!(links.due_peers(other, Instant::ZERO), []);
    }

    #[test]
    fn a_gateway_must_know_the_leader_and_its_takeovers() {
        let (state, node) = (ShardState::standalone(), NodeId(1));
        let (mut leader, mut stream) = (idle_leader(&state), StreamView::default());
        assert!(disagreement(node, &leader, &stream, |_| true).is_some());
        stream.leader = Some((node, leader.term));
        assert_eq!(disagreement(node, &leader, &stream, |_| true), None);
        leader.awaited_closes.push(SESSION);
        assert!(disagreement(node, &leader, &stream, |_| true).is_some());
        stream.announced_term = Term(3);
        assert_eq!(disagreement(node, &leader, &stream, |_| true), None, "the leader is deposed");
    }

    #[test]
    fn lost_requests_and_evictions_are_disagreements() {
        let state = ShardState::standalone();
        let (mut leader, stream) =
            (idle_leader(&state), StreamView { in_flight: vec![4], ..StreamView::default() });
        assert!(request_disagreement(&leader, &stream).is_some_and(|problem| problem.contains("request 4")));
        leader.held_answers.push((stream.gateway, 4));
        assert_eq!(request_disagreement(&leader, &stream), None);
        let stream = StreamView { is_answered: true, fencing_tokens: vec![SESSION], ..StreamView::default() };
        assert!(request_disagreement(&idle_leader(&state), &stream).is_some());
    }
}
