//! Explains a disagreement between a gateway and a shard's leader from the entries and frames about its
//! object: a connection, a queue or a request. The evidence ends at the time of the violation.

use super::frames;
use super::leaders::{self, number_after};
use crate::check::diagnosis::describe::{Time, variant};
use crate::check::diagnosis::evidence::{Applied, Connection, Evidence, Hop};
use crate::check::diagnosis::{Diagnosis, requests};
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::{Attachment, Op, ShardState};
use broker_core::time::Instant;
use chaos_checkers::checkers::Violation;

/// The maximum number of steps in a report.
const STEPS_MAX: usize = 10;

/// The protocols that keep a gateway and a leader in agreement.
const PROTOCOLS: [Protocol; 7] = [
    Protocol::new("eviction", "lost its session", &["OpenConnections"], &["Evicted"]),
    Protocol::new("takeover", "a takeover waits", &["Yield"], &["Yielded"]),
    Protocol::new("session feed", "a session queue", &["Feed"], &["FeedStart", "Push"]),
    Protocol::new("hub feed", "hub queue", &["HubFeed"], &["HubPush", "HubPushRetry"]),
    Protocol::new("delivery progress", "delivery progress", &["Progress"], &[]),
    Protocol::new("detach", "has no connection", &["Detach"], &[]),
    Protocol::new("request", "is unanswered", &["Request"], &["Answer"]),
];

struct Protocol {
    name: &'static str,
    /// The phrase with which the state monitor describes a failure of this protocol.
    phrase: &'static str,
    /// The kinds of frame or request that start an exchange.
    first: &'static [&'static str],
    /// The kinds of frame that respond.
    second: &'static [&'static str],
}

impl Protocol {
    const fn new(
        name: &'static str,
        phrase: &'static str,
        first: &'static [&'static str],
        second: &'static [&'static str],
    ) -> Self {
        Protocol { name, phrase, first, second }
    }
}

/// Whether the frame, or the operation that it requests, has one of these kinds.
fn is_any(hop: &Hop<'_>, kinds: &[&str]) -> bool {
    kinds.contains(&hop.frame.kind)
        || hop.frame.op.as_ref().is_some_and(|op| kinds.contains(&variant(op).as_str()))
}

/// The two sides of a disagreement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sides {
    gateway: NodeId,
    shard: ShardId,
    leader: NodeId,
}

impl Sides {
    fn parse(text: &str) -> Option<Self> {
        let (_, leader) = text.rsplit_once("; ").filter(|_| text.contains(" disagree although "))?;
        Some(Sides {
            gateway: NodeId(number_after(text, "the gateway of node ")?),
            shard: ShardId(number_after(text, "the leader of shard ")?),
            leader: NodeId(number_after(leader, "node ")?),
        })
    }
}

/// Whether the state monitor has found a gateway and a leader in disagreement.
pub(crate) fn is_disagreement(violation: &Violation) -> bool {
    Sides::parse(violation.statement()).is_some()
}

pub(in crate::check::diagnosis) fn explain(
    evidence: &Evidence<'_>,
    violation: &Violation,
) -> Option<Diagnosis> {
    let text = violation.statement();
    let Sides { gateway, shard, leader } = Sides::parse(text)?;
    if text.contains("does not know the leader") {
        return Some(leaders::explain(evidence, gateway, shard, Some(leader), violation.at));
    }
    let protocol = PROTOCOLS.iter().find(|protocol| text.contains(protocol.phrase))?;
    let connection = evidence.connections.iter().rfind(|it| {
        let is_named =
            text.contains(&format!("{:?}", it.session)) || text.contains(&format!("'{}'", it.client_id));
        it.node == gateway && is_named
    });
    let session = if protocol.name == "detach" {
        // The client may have left before the gateway accepted its connection.
        let state = evidence.state_before(shard, usize::MAX);
        let client_id = text.split('\'').nth(1)?;
        Some(state.session_of(client_id)?.attachment())
    } else {
        connection.map(|connection| connection.session)
    };
    let request = number_after::<u64>(text, "; request ");
    let is_relevant = |hop: &&Hop<'_>| {
        let is_object = match (hop.frame.kind, session) {
            ("LeaderAnnouncement" | "OpenConnections", _) => true,
            (_, Some(session)) => session_of(hop) == Some(session),
            (_, None) => request.is_none_or(|number| hop.frame.number == Some(number)),
        };
        let kinds = [protocol.first, protocol.second, &["LeaderAnnouncement"]];
        is_object && hop.frame.shard == Some(shard) && kinds.iter().any(|kinds| is_any(hop, kinds))
    };
    // The kind of a frame tells which of its two nodes acts as the gateway.
    let is_for_gateway =
        |kind| !matches!(kind, "OpenConnections" | "Yielded" | "Feed" | "HubFeed" | "Request");
    let own_end = |sender, receiver, kind| if is_for_gateway(kind) { receiver } else { sender };
    let sent = evidence.sent.iter().filter(is_relevant);
    let sent: Vec<_> = sent.filter(|hop| own_end(hop.node, hop.peer, hop.frame.kind) == gateway).collect();
    let received = evidence.received.iter().filter(is_relevant);
    let received = received.filter(|hop| own_end(hop.peer, hop.node, hop.frame.kind) == gateway);

    let ended = connection.filter(|_| protocol.name == "eviction").and_then(|connection| {
        Some((connection, evidence.end_of(shard, 0, |state| is_attached(state, connection.session))?))
    });
    let specific = match (ended, request) {
        (Some((connection, entry)), _) => Some(unevicted(evidence, connection, entry)),
        (None, Some(_)) => {
            sent.iter().rfind(|hop| hop.frame.op.is_some()).and_then(|hop| requests::of_frame(evidence, hop))
        }
        (None, None) => None,
    };
    let cause = specific.unwrap_or_else(|| last_exchange(protocol, &sent, &evidence.received));

    let sends = sent.iter().map(|hop| {
        let verb = if hop.is_link_up { "sends" } else { "has no link for" };
        (
            hop.order,
            hop.at,
            format!("node {} {verb} the {} to node {}", hop.node, frames::name(hop), hop.peer),
        )
    });
    let arrivals = received.map(|hop| {
        (
            hop.order,
            hop.at,
            format!("node {} receives the {} from node {}", hop.node, frames::name(hop), hop.peer),
        )
    });
    let entry = ended.map(|(_, entry)| (entry.order, entry.at, format!("{entry} is applied")));
    Some(Diagnosis { cause, steps: last_steps(sends.chain(arrivals).chain(entry).collect()) })
}

fn last_steps(mut steps: Vec<(usize, Instant, String)>) -> Vec<(Instant, String)> {
    steps.sort_by_key(|(order, ..)| *order);
    let omitted = steps.len().saturating_sub(STEPS_MAX);
    steps.into_iter().skip(omitted).map(|(_, at, text)| (at, text)).collect()
}

/// The connection that a frame or its request names.
fn session_of(hop: &Hop<'_>) -> Option<Attachment> {
    match &hop.frame.op {
        Some(Op::Detach(detach)) => Some(detach.session),
        Some(op) => requests::session_of(op),
        None => hop.frame.session,
    }
}

fn is_attached(state: &ShardState, session: Attachment) -> bool {
    let record = state.session(session.incarnation);
    record.is_some_and(|record| record.attachment() == session && record.gateway.is_some())
}

/// Describes the last frame that started an exchange, and the last response. `sent` has the frames about
/// the object, and the leaders' announcements.
fn last_exchange(protocol: &Protocol, sent: &[&Hop<'_>], received: &[Hop<'_>]) -> String {
    let last = |kinds: &[&str]| sent.iter().copied().rfind(|hop| is_any(hop, kinds));
    let (announcement, first, second) =
        (last(&["LeaderAnnouncement"]), last(protocol.first), last(protocol.second));
    let mut clauses = Vec::new();
    let mut previous: Option<&Hop<'_>> = None;
    for (kinds, hop) in
        [(&["LeaderAnnouncement"][..], announcement), (protocol.first, first), (protocol.second, second)]
    {
        match hop.filter(|hop| previous.is_none_or(|previous| hop.order > previous.order)) {
            Some(hop) => {
                clauses.push(frames::fate(hop, received));
                previous = Some(hop);
            }
            None if kinds.is_empty() => {}
            None => {
                let when = previous.map(|hop| format!(" after {}", Time(hop.at))).unwrap_or_default();
                clauses.push(format!("no {} was sent{when}", kinds.join(" or ")));
            }
        }
    }
    format!("the last frames of the {} protocol left this state: {}", protocol.name, clauses.join("; "))
}

/// The state in which `entry` left the session of `connection`, as a clause.
fn session_status(evidence: &Evidence<'_>, connection: &Connection<'_>, entry: &Applied) -> String {
    let change = match evidence.state_after(entry).session(connection.session.incarnation) {
        None => "ended its session, so that the shard had no record of it",
        Some(record) if record.attachment() != connection.session => {
            "given its session to a newer connection"
        }
        Some(_) => "detached it from its session",
    };
    format!("{entry} had {change}")
}

/// The last `Evicted` frame for a connection, and its fate.
fn last_notice<'a>(evidence: &'a Evidence<'_>, session: Attachment) -> (Option<&'a Hop<'a>>, String) {
    let notice =
        evidence.sent.iter().rfind(|hop| hop.frame.kind == "Evicted" && hop.frame.session == Some(session));
    let fate = notice.map(|hop| frames::fate(hop, &evidence.received));
    (notice, fate.unwrap_or_else(|| "no leader ever sent an Evicted frame for it".to_owned()))
}

/// Explains a leader that did not evict `connection` when the gateway reported it as open, although the
/// leader had applied `entry`, which took the connection's session.
pub(in crate::check::diagnosis) fn unreconciled(
    evidence: &Evidence<'_>,
    connection: &Connection<'_>,
    entry: &Applied,
) -> Option<String> {
    let Connection { node, conn, client_id, session, .. } = *connection;
    let report = evidence.received.iter().rfind(|hop| {
        hop.peer == node
            && hop.is("OpenConnections", entry.shard)
            && hop.frame.open_connections.contains(&session)
    })?;
    let has_applied = evidence.probes_of(report.node).any(|(order, record)| {
        let Probe::Applied { shard, index, .. } = record.probe else { return false };
        order < report.order && shard == entry.shard && index >= entry.index
    });
    let (notice, fate) = last_notice(evidence, session);
    (has_applied && notice.is_none_or(|notice| notice.order < report.order)).then(|| {
        format!(
            "the leader's reconciliation of a gateway's open connections skipped an eviction: at {}, node \
             {} handled the frame in which node {node} listed connection {conn} of '{client_id}' as \
             open, and sent no Evicted frame, although {}; before that, {fate}",
            Time(report.at),
            report.node,
            session_status(evidence, connection, entry)
        )
    })
}

/// Explains why the gateway keeps `connection`, although `entry` took its session.
fn unevicted(evidence: &Evidence<'_>, connection: &Connection<'_>, entry: &Applied) -> String {
    if let Some(cause) = unreconciled(evidence, connection, entry) {
        return cause;
    }
    let Connection { node, conn, client_id, session, .. } = *connection;
    let (notice, fate) = last_notice(evidence, session);
    let since = notice.map_or(entry.order, |notice| notice.order);
    let later = |hop: &&Hop<'_>| hop.node == node && hop.order > since;
    let announcement =
        evidence.received.iter().filter(later).rfind(|hop| hop.is("LeaderAnnouncement", entry.shard));
    let report = evidence.sent.iter().filter(later).rfind(|hop| hop.is("OpenConnections", entry.shard));
    let repair = match (announcement, report) {
        (_, Some(report)) if report.frame.open_connections.contains(&session) => {
            format!("; {}", frames::fate(report, &evidence.received))
        }
        (_, Some(report)) => {
            format!("; the gateway's list of open connections of {} omitted the connection", Time(report.at))
        }
        (Some(leads), None) => format!(
            "; the gateway did not report its open connections when node {} announced itself at {}",
            leads.peer,
            Time(leads.at)
        ),
        (None, None) => String::new(),
    };
    format!(
        "the gateway on node {node} has not evicted connection {conn} of '{client_id}', although {}: \
         {fate}{repair}",
        session_status(evidence, connection, entry)
    )
}

#[cfg(test)]
mod tests {
    use super::frames::hop;
    use super::{NodeId, PROTOCOLS, ShardId, Sides, last_exchange};
    use broker_core::internal::probe::FrameView;

    #[test]
    fn the_sides_of_a_disagreement_are_read_from_its_message() {
        let text = "the gateway of node 3 and the leader of shard 1 disagree although no frame is in transit: \
                    the leader does not push the hub queue; the gateway waits for item 7; node 4 leads in term 2";
        assert_eq!(
            Sides::parse(text),
            Some(Sides { gateway: NodeId(3), shard: ShardId(1), leader: NodeId(4) })
        );
        assert_eq!(Sides::parse("node 3 has lost a timer; node 4 leads in term 2"), None);
    }

    #[test]
    fn the_last_exchange_names_lost_and_missing_frames() {
        let protocol =
            PROTOCOLS.iter().find(|protocol| protocol.name == "hub feed").expect("the check exists");
        let [leads, feed] =
            ["LeaderAnnouncement", "HubFeed"].map(|kind| FrameView { kind, ..FrameView::default() });
        let (announcement, received) = (hop(2, 4, 3, &leads), [hop(3, 3, 4, &leads)]);
        let text = last_exchange(protocol, &[&hop(1, 3, 4, &feed), &announcement], &received);
        assert!(text.contains("arrived at 0.000 s; no HubFeed was sent after"), "{text}");
        let text = last_exchange(protocol, &[&announcement, &hop(4, 3, 4, &feed)], &received);
        assert!(
            text.contains("to node 4 was lost on the link; no HubPush or HubPushRetry was sent"),
            "{text}"
        );
    }
}
