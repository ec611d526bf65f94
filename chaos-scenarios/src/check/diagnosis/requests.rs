//! Explains unanswered requests and rejected frames.

use super::describe::{Time, operation, variant};
use super::evidence::{Applied, Evidence, Hop};
use broker_core::ids::ShardId;
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::{Attachment, GatewayId, Op, Producer, ShardState, Verdict};
use broker_core::time::{Duration, Instant};
use chaos_checkers::checkers::Violation;
use std::collections::BTreeSet;

/// A request that is unanswered for longer than this is not merely in flight.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// The first frame that a node has rejected.
pub(super) fn rejected(evidence: &Evidence<'_>) -> Option<String> {
    evidence.probes.iter().enumerate().find_map(|(order, record)| {
        let Probe::FrameRejected { from, frame, reason } = &record.probe else { return None };
        let mut earlier = evidence.probes_of(*from).rev().filter(|(sent, _)| *sent < order);
        let gate = earlier.find_map(|(_, sent)| match &sent.probe {
            Probe::FrameAboveLevel { to, kind, required, active }
                if *to == record.node && *frame == format!("a {kind} frame") && active < required =>
            {
                Some(format!(
                    "; the sender used this frame while the cluster's feature level in its directory was \
                     {active}, so its feature gate for the frame does not wait for level {required}"
                ))
            }
            _ => None,
        });
        Some(format!(
            "node {from} sent {frame}, which node {} rejected, because {reason}{}",
            record.node,
            gate.unwrap_or_default()
        ))
    })
}

/// Explains the oldest request of the violation's connection, or of any gateway, that has no answer.
pub(super) fn unanswered(evidence: &Evidence<'_>, violation: &Violation) -> Option<String> {
    let conn = violation.conn.and_then(|conn| evidence.model.conns.get(&conn));
    let session = conn.and_then(|conn| evidence.connection(conn.id)).map(|connection| connection.session);
    let client_id = conn.and_then(|conn| conn.client_id());
    let answers = evidence.received.iter().filter(|hop| hop.frame.verdict.as_ref().is_some_and(is_final));
    let answered: BTreeSet<_> = answers.filter_map(key).collect();
    // A hub subscription does not name its connection.
    let is_own = |op: &Op| matches!(op, Op::Hear { .. }) || belongs_to(op, session, client_id);
    // Without a connection, ignore requests that are merely in flight, and those of nodes that are gone.
    let is_old = |hop: &Hop<'_>| violation.at.saturating_since(hop.at) > STUCK_AFTER;
    let is_stuck = |hop: &Hop<'_>| {
        is_old(hop)
            && evidence.sent.iter().rfind(|last| last.node == hop.node).is_some_and(|last| !is_old(last))
    };
    let since = conn.map_or(Instant::ZERO, |conn| conn.opened_at);
    let mut sent =
        evidence.sent.iter().filter(|hop| hop.at >= since && conn.is_none_or(|conn| conn.node == hop.node));
    let request = sent.clone().find(|hop| {
        hop.frame.op.as_ref().is_some_and(|op| conn.is_none() || is_own(op))
            && key(hop).is_some_and(|key| !answered.contains(&key) && is_current(evidence, key.0, key.1))
            && (conn.is_some() || is_stuck(hop))
    });
    if let Some(request) = request {
        return of_frame(evidence, request);
    }
    let conn = conn?;
    let is_query = |hop: &Hop<'_>| hop.frame.client_id.as_deref() == client_id && client_id.is_some();
    if let Some(query) = sent
        .clone()
        .rfind(|hop| hop.frame.kind == "SessionQuery" && is_query(hop))
        .filter(|_| session.is_none())
    {
        let mut later = evidence.received.iter().filter(|hop| hop.order > query.order && is_query(hop));
        if !later.any(|hop| hop.frame.kind == "SessionResponse" && hop.node == conn.node) {
            return Some(format!(
                "the gateway on node {} has no answer to its session query, which precedes the \
                 attach; it last sent the query to node {} at {}{}",
                conn.node,
                query.peer,
                Time(query.at),
                current_leader(evidence, query.frame.shard?)
            ));
        }
    }
    sent.find_map(|hop| {
        let item = hop.frame.items.iter().find(|item| {
            hop.frame.kind == "UnloggedPublish"
                && Some(&*item.message.publisher) == client_id
                && !is_settled(evidence, hop, item.unlogged_id.map(|id| id.number))
        })?;
        Some(format!(
            "the gateway on node {} sent unlogged publish {} to node {} at {}, got no positive result, and \
             did not retry it through the log",
            hop.node,
            item.unlogged_id?.number,
            hop.peer,
            Time(hop.at)
        ))
    })
}

/// Describes a connection that waits for a response although its gateway has no unanswered request.
pub(super) fn held_back(evidence: &Evidence<'_>, violation: &Violation) -> Option<String> {
    let conn = evidence.model.conns.get(&violation.conn?)?;
    let unknown = evidence.placement.all().find_map(|shard| {
        let known = evidence
            .received
            .iter()
            .rfind(|hop| hop.node == conn.node && hop.is("LeaderAnnouncement", shard));
        let leader = evidence.log(shard).next_back()?.proposed?.0;
        (known.map(|hop| hop.peer) != Some(leader))
            .then(|| format!("; it has not learned that node {leader} leads shard {shard}"))
    });
    Some(format!(
        "the gateway on node {} has an answer to every request that it sent for connection {}, so the \
         gateway itself holds back the request or the response{}",
        conn.node,
        conn.id,
        unknown.unwrap_or_default()
    ))
}

/// The connection that a client's request names.
pub(super) fn session_of(op: &Op) -> Option<Attachment> {
    match op {
        Op::Publish(publish) | Op::PublishAgain { publish, .. } => Some(publish.session),
        Op::Release { session, .. }
        | Op::Subscribe { session, .. }
        | Op::Unsubscribe { session, .. }
        | Op::Progress { session, .. }
        | Op::Touch { session, .. }
        | Op::AskTaken { session, .. } => Some(*session),
        _ => None,
    }
}

/// Whether `op` is a request of the connection `session`, or an attach of `client_id`.
pub(super) fn belongs_to(op: &Op, session: Option<Attachment>, client_id: Option<&str>) -> bool {
    match op {
        Op::Attach(attach) | Op::AttachAs { attach, .. } => Some(&*attach.client_id) == client_id,
        op => session.is_some() && session_of(op) == session,
    }
}

/// Whether an unlogged publish in the frame `pass` has a positive result, or was retried through the log.
fn is_settled(evidence: &Evidence<'_>, pass: &Hop<'_>, number: Option<u64>) -> bool {
    let is_same =
        |hop: &&Hop<'_>| (hop.frame.shard, hop.frame.gateway) == (pass.frame.shard, pass.frame.gateway);
    let mut results = evidence.received.iter().filter(is_same).flat_map(|hop| &hop.frame.results);
    let is_retry = |hop: &Hop<'_>| {
        let Some(Op::PublishAgain { passage, .. }) = &hop.frame.op else { return false };
        Some(passage.number) == number
    };
    results.any(|(other, result)| Some(*other) == number && result.is_some())
        || evidence.sent.iter().filter(is_same).any(is_retry)
}

/// Whether the gateway acts on an answer with this verdict.
fn is_final(verdict: &Verdict) -> bool {
    !matches!(verdict, Verdict::OutOfTurn { .. } | Verdict::AnsweredBefore)
}

fn key(hop: &Hop<'_>) -> Option<(ShardId, GatewayId, u64)> {
    Some((hop.frame.shard?, hop.frame.gateway?, hop.frame.number?))
}

/// Whether the node still uses this gateway ID with the shard.
fn is_current(evidence: &Evidence<'_>, shard: ShardId, gateway: GatewayId) -> bool {
    let is_own = |hop: &&Hop<'_>| matches!(hop.frame.kind, "Request" | "Renew") && hop.node == gateway.node;
    let mut latest = evidence.sent.iter().rev().filter(is_own);
    let last = latest.clone().next().and_then(|hop| hop.frame.gateway);
    last.is_some_and(|last| last.life == gateway.life)
        && latest.find(|hop| hop.frame.shard == Some(shard)).and_then(|hop| hop.frame.gateway)
            == Some(gateway)
}

/// A clause that names the shard's latest leader and the time of its latest entry.
pub(super) fn current_leader(evidence: &Evidence<'_>, shard: ShardId) -> String {
    let lead = evidence.log(shard).rfind(|applied| matches!(applied.entry.op, Op::Lead(_)));
    let clause = lead.and_then(|lead| {
        let (leader, last) = (lead.proposed?.0, evidence.log(shard).next_back()?);
        Some(format!(
            "; the shard's latest leader is node {leader} since {}, and its latest commit was at {}",
            Time(lead.at),
            Time(last.at)
        ))
    });
    clause.unwrap_or_default()
}

/// The stage that the request in the frame `request` has reached. `None` for another kind of frame.
pub(super) fn of_frame(evidence: &Evidence<'_>, request: &Hop<'_>) -> Option<String> {
    let (op, (shard, gateway, sequence)) = (request.frame.op.as_ref()?, key(request)?);
    let head = format!("request {sequence} of gateway {gateway} to shard {shard} ({})", operation(op));
    let executed = evidence
        .log(shard)
        .find(|applied| applied.is_executed && applied.request() == Some((gateway, sequence)));
    let is_answer =
        |hop: &Hop<'_>| hop.frame.verdict.as_ref().is_some_and(is_final) && key(hop) == key(request);
    let stage = match executed {
        Some(applied) if evidence.received.iter().any(is_answer) => {
            format!("was applied as entry {} and answered with {}", applied.index, variant(&applied.verdict))
        }
        Some(applied) => format!(
            "was applied as entry {} at {}, but {}",
            applied.index,
            Time(applied.at),
            undelivered(evidence, applied)?
        ),
        None => format!("was never applied: {}", unapplied(evidence, (shard, gateway, sequence))?),
    };
    Some(format!("{head} {stage}"))
}

fn unapplied(evidence: &Evidence<'_>, request: (ShardId, GatewayId, u64)) -> Option<String> {
    let (shard, gateway, sequence) = request;
    let is_copy = |hop: &&Hop<'_>| hop.frame.op.is_some() && key(hop) == Some(request);
    let last = evidence.sent.iter().rfind(is_copy)?;
    let proposal = evidence.probes[last.order..].iter().find_map(|record| match &record.probe {
        Probe::Proposed { shard: to, entry, is_accepted } if *to == shard => entry
            .stamp
            .filter(|stamp| stamp.producer == Producer::Gateway(gateway) && stamp.sequence == sequence)
            .map(|_| *is_accepted),
        _ => None,
    });
    let skipped = evidence
        .log(shard)
        .rfind(|applied| applied.order > last.order && applied.request() == Some((gateway, sequence)));
    let has_arrived = evidence.received.iter().filter(is_copy).any(|hop| hop.order > last.order);
    let fate = match (skipped, proposal) {
        (Some(applied), _) => format!("the shard skipped it with {:?}", applied.verdict),
        (None, Some(true)) => "that leader proposed it, but the entry did not commit".to_owned(),
        (None, Some(false)) => "that leader's proposal was refused".to_owned(),
        (None, None) if has_arrived => "that node did not propose it".to_owned(),
        (None, None) => "the frame did not arrive".to_owned(),
    };
    let applied = evidence.state_before(shard, usize::MAX).last_sequence(Producer::Gateway(gateway));
    Some(format!(
        "the gateway last sent it to node {} at {}, {fate}, and the gateway did not resend it; the shard \
         has applied the stream up to request {applied}{}",
        last.peer,
        Time(last.at),
        current_leader(evidence, shard)
    ))
}

/// Explains why the answer to an executed request has not reached its gateway.
fn undelivered(evidence: &Evidence<'_>, applied: &Applied) -> Option<String> {
    let (shard, (gateway, sequence)) = (applied.shard, applied.request()?);
    let is_cached =
        |state: &ShardState| state.cached_response(Producer::Gateway(gateway), sequence).is_some();
    let eviction = evidence.end_of(shard, applied.order, is_cached);
    if let Some((eviction, stamp)) = eviction.and_then(|it| it.entry.stamp.map(|stamp| (it, stamp)))
        && stamp.producer == Producer::Gateway(gateway)
    {
        return Some(format!(
            "its answer never reached the gateway, and the shard's deduplication cache evicted the response \
             at entry {} (request {}), when the gateway had confirmed only the answers below request {}; the \
             response can no longer be sent",
            eviction.index, stamp.sequence, stamp.answered
        ));
    }
    if let Some(answer) = evidence.answer_to(applied) {
        let is_copy = |hop: &&Hop<'_>| hop.frame.op.is_some() && key(hop) == Some((shard, gateway, sequence));
        let resend = evidence.sent.iter().rfind(is_copy).filter(|hop| hop.order > answer.order);
        let repair = resend.map_or("the gateway did not resend the request".to_owned(), |hop| {
            format!("the resend to node {} at {} got no answer", hop.peer, Time(hop.at))
        });
        return Some(format!(
            "the answer of {} was lost on the link, and {repair}{}",
            Time(answer.at),
            current_leader(evidence, shard)
        ));
    }
    let awaited = applied.awaits.iter().map(|(to, upto)| match evidence.outbox_entry(shard, *to, *upto) {
        Some(entry) => format!(
            "; the answer waits for the confirmation of outbox operation {upto} ({}), which shard {to} \
             applied at {}",
            operation(&entry.entry.op),
            Time(entry.at)
        ),
        None => format!("; the answer waits for outbox operation {upto}, which shard {to} never applied"),
    });
    let awaited = awaited.max_by_key(|clause| clause.ends_with("never applied")).unwrap_or_default();
    Some(format!(
        "no leader sent its verdict {}{awaited}{}",
        variant(&applied.verdict),
        current_leader(evidence, shard)
    ))
}
