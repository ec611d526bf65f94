//! Requests are answered in time whenever their shards are available.

use super::{client_delays, if_exact, seconds, served_until, transfer_time};
use crate::checkers::cases::is_judged;
use crate::checkers::causes::may_have_refused;
use crate::checkers::{Checker, Violation};
use crate::model::availability::{
    Availability, ImpairmentKind, ImpairmentTarget, Interval, RequiredShards, before, deadline,
};
use crate::model::requests::{self, Request, RequestKind};
use crate::model::{Conn, Model};
use broker_core::TopicName;
use broker_core::event::Event;
use broker_core::ids::ShardId;
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, Packet};

/// Exemptions:
/// - Runs outside the simulator, and the federated architectures.
/// - The deadline restarts after each outage of a shard that the request needs, after a fault that delays the
///   client, and at the response to an earlier request. A PUBLISH needs the shards of its session and of its
///   connection's topics. Any other request needs all shards.
/// - A CONNECT may wait 1 s for the previous connection of its session, if that connection has unanswered
///   requests or any node or link is impaired. It may wait four commits for each competing CONNECT, and
///   another 1 s for each that an impaired node accepts first: that connection must be taken over too.
/// - A CONNECT may wait until its node has applied the packets of a closed earlier connection, for at most
///   three commits for each unanswered SUBSCRIBE or UNSUBSCRIBE: these are applied one at a time.
/// - If a node or link fails or is slow, a PUBLISH to a clean session may wait 2 s for a delivery that
///   bypasses the Raft log to time out. Any other PUBLISH may then wait 0.25 s for its leader to ask further
///   voters.
/// - A member of a new cluster serves only once it has learned of the rise to feature level 6.
/// - A link counts as failing until both of its nodes have noticed that it is down.
/// - In a cluster, a clean session's SUBSCRIBE may wait for the clean-session queue to drain if its node
///   delivers at least 4,096 retained messages to clean sessions at that time: one commit for every 1,024 of
///   them.
/// - For 1 s after a resumed session's CONNACK or a SUBACK, a PUBLISH needs all shards, because its
///   acknowledgement must follow the queued or retained messages of every shard.
/// - No response is due after a DISCONNECT, malformed bytes, the client's next connection, or the end of the
///   node's process.
/// - A refusal and a close count as responses. The close for a full queue takes 1 s.
pub(in crate::checkers) const SERVED_IN_TIME: Checker = Checker {
    number: 69,
    name: "ServedInTime",
    statement: "while its shards are available, a request is answered within a round trip, three commits (six for CONNECT) and 0.15 s, whatever other faults persist",
    clause: "ours",
    check: |model| {
        if_exact(model, |availability| {
            let late = model.conns.values().filter_map(|conn| late_request(model, availability, conn));
            late.min_by_key(|violation| violation.at)
        })
    },
};

/// During a session takeover, the shard leader waits at most this long for the previous connection's gateway.
const YIELD_TIMEOUT: Duration = Duration::from_secs(1);
/// If the first voters do not confirm a publish that bypasses the Raft log, the leader asks all voters after
/// this time: 50 ms, plus a timer tick that an idle node may skip.
const ASK_ALL_VOTERS: Duration = Duration::from_millis(150);
/// After a CONNACK or SUBACK, the broker holds back later responses at most this long, so that queued or
/// retained messages go first. This includes a timer tick that an idle node skips.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(1_100);
/// A gateway retries a publish that bypassed the Raft log through the log, if it is unconfirmed after this
/// time.
const UNLOGGED_TIMEOUT: Duration = Duration::from_secs(2);
/// An MQTT 3.1.1 connection stays open for this long after a full queue has refused its publish.
const LINGER_TIME: Duration = Duration::from_secs(1);
/// A subscription may be deferred while its gateway's clean-session queue holds this many retained messages.
const HUB_RETAINED_MAX: u32 = 4_096;
/// A leader pushes this many messages of a clean-session queue beyond the gateway's committed progress.
const HUB_WINDOW: u32 = 1_024;

fn late_request(model: &Model<'_>, availability: &Availability, conn: &Conn<'_>) -> Option<Violation> {
    let (budget, end) = (&availability.budget, served_until(model, conn));
    let mut previous_answer = Instant::ZERO;
    for request in requests::of(model, conn) {
        let answered_at = request.answered.map_or(end, |index| model.at(index).min(end));
        let from = model.at(request.sent).max(previous_answer);
        previous_answer = previous_answer.max(answered_at);
        let bound = if request.kind == RequestKind::Connect { budget.connack() } else { budget.response() };
        if answered_at <= from + bound {
            model.cases.judged("requests");
            continue;
        }
        let bound = bound + transfer_time(model, availability, conn, (before(from, bound), answered_at));
        let queueing = if request.kind == RequestKind::Connect {
            budget.commit * 4 * competing_connects(model, conn, answered_at)
                + predecessor_backlog(model, availability, conn, &request)
        } else if matches!(request.kind, RequestKind::Subscribe(_)) {
            // The subscriber's own retained messages follow its SUBACK.
            budget.commit * retained_windows(model, conn, (before(from, bound), answered_at + bound))
        } else {
            Duration::ZERO
        };
        let bound = bound + queueing + lingering(model, availability, conn, &request);
        let due_at = due_at(model, availability, conn, &request, from, bound);
        if is_judged!(model, "requests", answered_at <= due_at => "an outage or a fault extended the deadline")
        {
            let outcome =
                if request.answered.is_some() { "was answered only at" } else { "was unanswered at" };
            let what = format!(
                "{} to node {} {outcome} {}; it was sent at {} and due at {}, after its shards had been \
                 available for {:.3} s",
                request.kind,
                conn.node,
                seconds(answered_at),
                seconds(model.at(request.sent)),
                seconds(due_at),
                bound.as_secs_f64()
            );
            let violation = Violation::at(model, request.sent, what).after(request.answered);
            return Some(Violation { at: due_at, ..violation });
        }
    }
    None
}

/// The time for which the broker may leave a refused PUBLISH of an MQTT 3.1.1 client unanswered.
fn lingering(model: &Model<'_>, availability: &Availability, conn: &Conn<'_>, request: &Request) -> Duration {
    let until = conn.closed.map_or(model.history.records.len() - 1, |(index, ..)| index);
    let mut unanswered = requests::of(model, conn).into_iter().filter(|it| it.answered.is_none());
    let may_linger = !conn.is_v5()
        && request.answered.is_none()
        && unanswered.any(|it| may_have_refused(model, it.sent, until));
    if may_linger { availability.budget.timeout(LINGER_TIME) } else { Duration::ZERO }
}

/// When the response to a request is due, if the broker could start processing it at `from`.
fn due_at(
    model: &Model<'_>,
    availability: &Availability,
    conn: &Conn<'_>,
    request: &Request,
    from: Instant,
    bound: Duration,
) -> Instant {
    let topic = published_topic(model, request.sent);
    let shards = topic.as_ref().and_then(|_| publish_shards(model, availability, conn, request));
    let mut excused = availability.outages(
        conn.node,
        shards.as_deref().map_or(RequiredShards::All, RequiredShards::Shards),
        from,
    );
    excused.extend(client_delays(model, conn));
    excused.extend(barrier_outages(model, availability, conn, request, from));
    let due_at = deadline(from, bound, excused.clone());
    let waiting = (model.at(request.sent), due_at);
    let timeout = match (request.kind, topic) {
        (RequestKind::Connect, _) if may_wait_for_yield(model, availability, conn, waiting) => {
            YIELD_TIMEOUT * (1 + impaired_winners(model, availability, conn, waiting))
        }
        (_, Some(topic)) if may_lose_confirmation(model, availability, &topic, waiting) => UNLOGGED_TIMEOUT,
        (_, Some(_)) if availability.impaired(waiting.0, waiting.1).next().is_some() => ASK_ALL_VOTERS,
        _ => return due_at,
    };
    deadline(from, bound + availability.budget.timeout(timeout), excused)
}

/// The outages of any shard shortly after a SUBACK or a resumed session's CONNACK. They delay the response to
/// `request`, which must follow the retained or queued messages of all shards.
fn barrier_outages(
    model: &Model<'_>,
    availability: &Availability,
    conn: &Conn<'_>,
    request: &Request,
    from: Instant,
) -> Vec<Interval> {
    let mut earlier =
        conn.indexes.iter().rev().filter(|index| request.answered.is_none_or(|at| **index < at));
    let raised = earlier.find(|index| match &model.record(**index).kind {
        EventKind::Received { packet: Packet::ConnAck(connack), .. } => connack.session_present,
        kind => matches!(kind, EventKind::Received { packet: Packet::SubAck(_), .. }),
    });
    let Some(&raised) = raised else { return Vec::new() };
    let end = model.at(raised) + availability.budget.timeout(BARRIER_TIMEOUT);
    let outages = availability.outages(conn.node, RequiredShards::All, from).into_iter();
    outages.filter(|(begin, _)| *begin < end).map(|(begin, until)| (begin, until.min(end))).collect()
}

/// The number of other CONNECTs with the same client identifier that may be pending between the opening of
/// `conn` and `until`. The broker processes them one at a time, even if their clients have disconnected.
fn competing_connects(model: &Model<'_>, conn: &Conn<'_>, until: Instant) -> u32 {
    let timeouts = model.scenario.topology.nodes.iter().map(|spec| spec.limits.connect_timeout_ms);
    let timeout = Duration::from_millis(timeouts.max().unwrap_or(0).into());
    let pending = model.rivals(conn).filter(|other| {
        let decided_at = other.connack.map_or(other.opened_at + timeout, |(_, at, _)| at);
        other.opened_at <= until && conn.opened_at <= decided_at
    });
    pending.count() as u32
}

/// How long `connect` may wait while its node applies the pipelined SUBSCRIBE and UNSUBSCRIBE packets of
/// earlier connections that the client has closed.
fn predecessor_backlog(
    model: &Model<'_>,
    availability: &Availability,
    conn: &Conn<'_>,
    connect: &Request,
) -> Duration {
    let closed = model.namesakes(conn).filter(|other| {
        other.node == conn.node && other.closed.is_some_and(|(index, ..)| index < connect.sent)
    });
    let is_barrier = |request: &&Request| {
        matches!(request.kind, RequestKind::Subscribe(_) | RequestKind::Unsubscribe(_))
            && request.answered.is_none()
    };
    let wait = |other: &Conn<'_>| {
        let barriers = requests::of(model, other).iter().filter(is_barrier).count() as u32;
        if barriers == 0 {
            return Duration::ZERO;
        }
        let end = model.history.records[other.opened..].iter().find(|record| match &record.kind {
            EventKind::Broker { event: Event::Disconnected { conn: ended, .. }, .. } => *ended == other.id,
            EventKind::NodeDown { node, .. } => *node == other.node,
            _ => false,
        });
        let ended_at = end.map_or(model.faults.last_at, |record| record.at);
        ended_at.saturating_since(model.at(connect.sent)).min(availability.budget.commit * 3 * barriers)
    };
    closed.map(wait).max().unwrap_or(Duration::ZERO)
}

/// The number of clean-session queue windows of retained messages that a SUBSCRIBE on `conn` may wait for,
/// judging by the deliveries of its node in an interval.
fn retained_windows(model: &Model<'_>, conn: &Conn<'_>, (from, until): Interval) -> u32 {
    let uses_clean_queue = |other: &Conn<'_>| other.node == conn.node && other.expiry_s().0 == 0;
    if !model.faults.is_cluster() || !uses_clean_queue(conn) {
        return 0;
    }
    let records = model.history.records[model.index_at(from)..].iter();
    let retained = records.take_while(|record| record.at <= until).filter(|record| match &record.kind {
        EventKind::Received { conn: id, packet: Packet::Publish(publish), .. } => {
            publish.retain && model.conns.get(id).is_some_and(uses_clean_queue)
        }
        _ => false,
    });
    let count = retained.count() as u32;
    if count < HUB_RETAINED_MAX { 0 } else { count / HUB_WINDOW }
}

fn published_topic(model: &Model<'_>, index: usize) -> Option<TopicName> {
    match &model.record(index).kind {
        EventKind::Sent { packet: Packet::Publish(publish), .. } => {
            TopicName::parse(publish.topic.clone()).ok()
        }
        _ => None,
    }
}

/// The shards that a PUBLISH may wait for: its session's shard, and the shards of all topics published so far
/// on its connection. `None` means all shards: in a resumed session, any shard may hold the packet identifier
/// of a QoS 2 publish.
pub(super) fn publish_shards(
    model: &Model<'_>,
    availability: &Availability,
    conn: &Conn<'_>,
    request: &Request,
) -> Option<Vec<ShardId>> {
    let earlier = conn.indexes.iter().take_while(|index| **index <= request.sent);
    let topics = earlier.filter_map(|index| published_topic(model, *index));
    let mut shards: Vec<ShardId> = topics.map(|topic| availability.placement.topic_shard(&topic)).collect();
    shards.push(availability.placement.session_shard(conn.client_id()?));
    shards.sort_unstable();
    shards.dedup();
    let is_qos2 = matches!(&model.record(request.sent).kind,
        EventKind::Sent { packet: Packet::Publish(publish), .. } if publish.qos == sim::history::QoS::ExactlyOnce);
    (!(is_qos2 && conn.resumed())).then_some(shards)
}

/// Whether a CONNECT may have to wait for the session's previous connection, because that connection has
/// pending requests or a node or link is impaired.
fn may_wait_for_yield(
    model: &Model<'_>,
    availability: &Availability,
    conn: &Conn<'_>,
    (from, until): Interval,
) -> bool {
    let mut others = model.rivals(conn).filter(|other| other.opened_at <= until).peekable();
    let is_busy = |other: &Conn<'_>| {
        let is_recent = other.closed.is_none_or(|(_, at, _)| at + YIELD_TIMEOUT >= from);
        let is_pending = |request: &&Request| request.answered.is_none_or(|index| model.at(index) >= from);
        is_recent && requests::of(model, other).iter().filter(is_pending).count() > 1
    };
    model.faults.is_cluster()
        && others.peek().is_some()
        && (availability.impaired(from, until).next().is_some() || others.any(is_busy))
}

/// The number of earlier CONNECTs of the same client that an impaired node accepts while `conn` waits.
fn impaired_winners(
    model: &Model<'_>,
    availability: &Availability,
    conn: &Conn<'_>,
    (from, until): Interval,
) -> u32 {
    let is_impaired = |node| {
        availability.impaired(from, until).any(|one| match one.target {
            ImpairmentTarget::Node(other) => other == node,
            ImpairmentTarget::Link(a, b) => a == node || b == node,
        })
    };
    let waiting = conn.opened..conn.connack.map_or(usize::MAX, |(index, ..)| index);
    let winners = model.events().filter(|(index, node, event)| {
        matches!(event, Event::Connected { conn: winner, .. }
            if waiting.contains(index)
                && model.rivals(conn).any(|other| other.id == *winner && other.opened < conn.opened)
                && is_impaired(*node))
    });
    winners.count() as u32
}

/// Whether a publish to `topic` that bypasses the Raft log may have timed out waiting for a subscriber's
/// gateway.
fn may_lose_confirmation(
    model: &Model<'_>,
    availability: &Availability,
    topic: &TopicName,
    (from, until): Interval,
) -> bool {
    let mut impairments = availability.impaired(from, until);
    let is_clean = |conn| model.conns[conn].expiry_s().0 == 0;
    // A partition can hide a crash or a close from the other node, which then keeps using the link.
    let is_half_open = |target: ImpairmentTarget| {
        let ImpairmentTarget::Link(node, peer) = target else { return false };
        let mut current = availability.impaired(from, from);
        !current
            .any(|one| one.effect == ImpairmentKind::Down && one.target == ImpairmentTarget::Link(peer, node))
    };
    impairments.any(|one| {
        one.effect != ImpairmentKind::Down
            || one.from >= before(from, availability.budget.commit)
            || is_half_open(one.target)
    }) && model.sessions().any(|(session, subscriptions, _)| {
        session.conns.iter().any(is_clean) && subscriptions.iter().any(|one| one.matches(topic))
    })
}
