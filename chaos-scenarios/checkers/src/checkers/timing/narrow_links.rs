//! Bulk data on low-bandwidth (narrow) links delays only the shards that it passes through, and one broken
//! link between nodes closes no client connection.

use super::requests::publish_shards;
use super::{if_exact, seconds, served_until};
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::availability::{Availability, Interval, deadline};
use crate::model::requests::{self, RequestKind};
use crate::model::{Conn, Model};
use broker_core::TopicName;
use broker_core::codec::ReasonCode;
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, Packet};
use sim::scenario::{Architecture, FaultKind};
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Runs outside the simulator.
/// - Runs with a fault other than a bandwidth limit, or with a link below 1 Mbit/s. `CloseJustified` (checker
///   52) covers runs without any fault.
/// - The first disconnection of a client after a full queue has refused its publish.
pub(in crate::checkers) const NO_OVERLOAD_ON_SLOW_LINKS: Checker = Checker {
    number: 80,
    name: "NoOverloadOnSlowLinks",
    statement: "on low-bandwidth links, no message or burst makes a node disconnect a client as Server Busy; \
                message loss is covered by checkers 1 and 2",
    clause: "ours",
    check: |model| if_exact(model, |_| narrowest_rate(model).and_then(|_| lost_connection(model))),
};

/// Exemptions:
/// - All exemptions of `NoOverloadOnSlowLinks` (checker 80) apply.
/// - A shard processes requests in order, so a PUBLISH may wait behind the shard's bulk data: more than 64
///   KiB since the slowest link was last idle. The deadline then starts when that link could have carried all
///   messages so far. Each message counts as a request, a Raft append, a resend to a new leader, and a push
///   to each subscriber.
/// - The deadline restarts at the response to an earlier request of the connection.
pub(in crate::checkers) const SERVED_ON_SLOW_LINKS: Checker = Checker {
    number: 81,
    name: "ServedOnSlowLinks",
    statement: "on low-bandwidth links, a PUBLISH is answered at most 4 s later than on fast ones, whatever \
                other shards transfer",
    clause: "ours",
    check: |model| {
        if_exact(model, |availability| {
            let periods = busy_periods(&loads(model, availability), narrowest_rate(model)?);
            let late =
                model.conns.values().filter_map(|conn| late_publish(model, availability, &periods, conn));
            late.min_by_key(|violation| violation.at)
        })
    },
};

/// Exemptions:
/// - All exemptions of `NoOverloadOnSlowLinks` (checker 80) apply.
/// - Clusters with fewer than three members, or in which a member lacks a replica.
/// - Runs are checked only if exactly the links of one member are limited, all to the same bandwidth of at
///   most 20 Mbit/s.
/// - A message counts towards the backlog only if neither its gateway nor its shard's leader is the slow
///   member. Only such traffic lets a leader compare that member's links with faster ones.
pub(in crate::checkers) const SLOW_LINK_MEMBER_HANDLED: Checker = Checker {
    number: 82,
    name: "SlowLinkMemberHandled",
    statement: "if one member has low-bandwidth links and falls 7 s behind a leader, then within 10 s it \
                leads no Raft group, and every member reports it as unhealthy; checker 69 then requires \
                timely responses at the other members",
    clause: "ours",
    check: |model| if_exact(model, |availability| unhandled_member(model, availability)),
};

/// Exemptions:
/// - Runs outside the simulator.
/// - Runs with any fault other than the one broken link.
/// - The first disconnection of a client after a full queue has refused its publish.
/// - Clusters that do not consist of exactly three members, each with a replica of every shard.
pub(in crate::checkers) const BROKEN_LINK_TOLERATED: Checker = Checker {
    number: 85,
    name: "BrokenLinkTolerated",
    statement: "while two members have no link but both reach the third, no node disconnects a client as Server Busy",
    clause: "ours",
    check: |model| {
        if_exact(model, |_| {
            let [window] = &model.faults.windows[..] else { return None };
            let is_judged = matches!(window.kind, FaultKind::Bridge { .. })
                && matches!(model.scenario.architecture, Architecture::Ownership { replicas: 3.., .. })
                && model.scenario.topology.nodes.len() == 3;
            is_judged.then(|| lost_connection(model))?
        })
    },
};

const OVERLOAD: Duration = Duration::from_secs(7);
const HANDLING: Duration = Duration::from_secs(10);
/// Runs with a link slower than this (1 Mbit/s) are not checked.
const BYTES_PER_MS_MIN: u64 = 125;
/// The extra time that a publish may take: with QoS 2 it crosses up to eight links, each with half a second
/// of other data in flight.
const QUEUEING: Duration = Duration::from_secs(4);
const BULK_BYTES: u64 = 64 << 10;
/// An upper bound for the headers of a message.
const OVERHEAD_BYTES: u64 = 100;
/// The most copies of the archive, each of which is a subscriber.
const ARCHIVE_COPIES: u64 = 3;

/// A message that a client has sent.
struct LinkLoad {
    at: Instant,
    gateway: NodeId,
    shard: ShardId,
    payload_bytes: u64,
    subscribers: u64,
}

/// An interval in which the slowest link may have been busy, and the payload bytes published to each shard
/// during it.
type BusyPeriod = (Interval, BTreeMap<ShardId, u64>);

/// The bandwidth of the slowest link in bytes per millisecond. `None` if the run is exempt.
fn narrowest_rate(model: &Model<'_>) -> Option<u64> {
    let rates = model.faults.windows.iter().map(|window| match window.kind {
        FaultKind::PeerBandwidth { bytes_per_ms, .. } => *bytes_per_ms,
        _ => 0,
    });
    rates.min().filter(|rate| *rate >= BYTES_PER_MS_MIN)
}

fn transmission_time(bytes: u64, bytes_per_ms: u64) -> Duration {
    Duration::from_micros(1_000 * bytes / bytes_per_ms)
}

fn lost_connection(model: &Model<'_>) -> Option<Violation> {
    model.cases.count("connections", None, model.conns.len());
    // A client whose publish a full queue has refused must reconnect, whatever the links do.
    let mut refused = BTreeSet::new();
    model.events().find_map(|(index, node, event)| {
        if let Event::LimitReached { limit, client_id } = event
            && limit.starts_with("queue_")
        {
            refused.insert(client_id);
        }
        let Event::Disconnected { conn, client_id, code, why } = event else {
            return None;
        };
        (*code == ReasonCode::ServerBusy as u8 && !refused.remove(client_id)).then(|| {
            let what =
                format!("node {node} closed connection {conn}, although it could reach a majority: {why}");
            Violation { conn: Some(*conn), ..Violation::at(model, index, what) }
        })
    })
}

fn loads(model: &Model<'_>, availability: &Availability) -> Vec<LinkLoad> {
    let loads = model.history.records.iter().filter_map(|record| {
        let EventKind::Sent { packet: Packet::Publish(publish), .. } = &record.kind else { return None };
        let topic = TopicName::parse(publish.topic.clone()).ok()?;
        let subscribers = model.sessions().filter(|(_, subs, _)| subs.iter().any(|sub| sub.matches(&topic)));
        let copies = if model.archive.may_record(topic.as_str()) { ARCHIVE_COPIES } else { 0 };
        Some(LinkLoad {
            at: record.at,
            gateway: model.conns[&record.kind.conn()?].node,
            shard: availability.placement.topic_shard(&topic),
            payload_bytes: publish.payload.len() as u64,
            subscribers: subscribers.count() as u64 + copies,
        })
    });
    loads.collect()
}

fn busy_periods(loads: &[LinkLoad], bytes_per_ms: u64) -> Vec<BusyPeriod> {
    let mut periods: Vec<BusyPeriod> = Vec::new();
    for load in loads {
        let ((from, until), mut shards) = periods
            .pop_if(|((_, until), _)| load.at <= *until)
            .unwrap_or(((load.at, load.at), BTreeMap::new()));
        let bytes = (load.payload_bytes + OVERHEAD_BYTES) * (3 + load.subscribers);
        *shards.entry(load.shard).or_default() += load.payload_bytes;
        periods.push(((from, until + transmission_time(bytes, bytes_per_ms)), shards));
    }
    periods
}

fn late_publish(
    model: &Model<'_>,
    availability: &Availability,
    periods: &[BusyPeriod],
    conn: &Conn<'_>,
) -> Option<Violation> {
    let (bound, end) = (availability.budget.response() + QUEUEING, served_until(model, conn));
    let mut previous_answer = Instant::ZERO;
    for request in requests::of(model, conn) {
        let answered_at = request.answered.map_or(end, |index| model.at(index).min(end));
        let from = model.at(request.sent).max(previous_answer);
        // A publish waits for those before it, but for no other packet except CONNECT.
        if matches!(request.kind, RequestKind::Connect | RequestKind::Publish(_)) {
            previous_answer = previous_answer.max(answered_at);
        }
        if !matches!(request.kind, RequestKind::Publish(_)) || answered_at <= from + bound {
            model.cases.count("publishes", None, matches!(request.kind, RequestKind::Publish(_)).into());
            continue;
        }
        let needed = publish_shards(model, availability, conn, &request);
        let delays = |(shard, bytes): (&ShardId, &u64)| {
            *bytes > BULK_BYTES && needed.as_ref().is_none_or(|needed| needed.contains(shard))
        };
        let excused = periods.iter().filter(|(_, shards)| shards.iter().any(delays));
        let due_at = deadline(from, bound, excused.map(|(interval, _)| *interval).collect());
        if is_judged!(model, "publishes", answered_at <= due_at => "the request's shards carried bulk data") {
            let what = format!(
                "{} to node {} was unanswered at {}; it was sent at {}, and the bulk data of its shards explains \
                 no such delay",
                request.kind,
                conn.node,
                seconds(due_at),
                seconds(model.at(request.sent))
            );
            let violation = Violation::at(model, request.sent, what).after(request.answered);
            return Some(Violation { at: due_at, ..violation });
        }
    }
    None
}

/// The only member with low-bandwidth links, their rate, and the interval in which all of them are limited.
fn narrow_member(model: &Model<'_>) -> Option<(NodeId, u64, Interval)> {
    let Architecture::Ownership { replicas, .. } = model.scenario.architecture else { return None };
    let nodes = || model.scenario.topology.nodes.iter().map(|spec| spec.node);
    let (windows, rate) = (&model.faults.windows, narrowest_rate(model).filter(|rate| *rate <= 2_500)?);
    let links = windows.iter().map(|window| match *window.kind {
        FaultKind::PeerBandwidth { from, to, bytes_per_ms } if bytes_per_ms == rate => Some((from, to)),
        _ => None,
    });
    let links: BTreeSet<(NodeId, NodeId)> = links.collect::<Option<_>>()?;
    let member = nodes().find(|member| {
        let others = nodes().filter(|other| other != member);
        links == others.flat_map(|other| [(*member, other), (other, *member)]).collect()
    })?;
    let from = windows.iter().map(|window| window.from).max()?;
    let until = windows.iter().map(|window| window.until).min()?;
    (3..=usize::from(replicas)).contains(&nodes().count()).then_some((member, rate, (from, until)))
}

fn unhandled_member(model: &Model<'_>, availability: &Availability) -> Option<Violation> {
    let (member, rate, (from, until)) = narrow_member(model)?;
    // For each leader, the earliest time at which its link to `member` can have sent all log entries so far.
    let mut free_at: BTreeMap<NodeId, Instant> = BTreeMap::new();
    let overloads = |load: &LinkLoad| {
        let leader = availability.shards[usize::from(load.shard.0)].leader_at(load.at);
        leader.filter(|leader| *leader != member && load.gateway != member).is_some_and(|leader| {
            let free_at = free_at.entry(leader).or_default();
            *free_at = load.at.max(*free_at) + transmission_time(load.payload_bytes, rate);
            *free_at >= load.at + OVERLOAD
        })
    };
    let overloaded_at =
        loads(model, availability).into_iter().filter(|load| load.at >= from).find(overloads)?.at;
    let due_at = Some(overloaded_at + HANDLING).filter(|due_at| *due_at < until)?;
    let due = model.history.records.iter().position(|record| record.at > due_at)?;
    model.cases.judged("overloaded members");
    let reports = model.history.records[..due].iter().filter_map(|record| match &record.kind {
        EventKind::Health(health) => Some((health.node, health)),
        _ => None,
    });
    let latest: BTreeMap<_, _> = reports.collect();
    let (observer, _) = latest.iter().find(|(_, health)| {
        !health.is_broken(member) || health.groups.iter().any(|group| group.leader == Some(member))
    })?;
    let what = format!(
        "at {}, node {observer} reported node {member} as healthy or as a leader, although its links had been \
         overloaded since {}",
        seconds(due_at),
        seconds(overloaded_at)
    );
    Some(Violation { client: None, conn: None, ..Violation::at(model, due, what) })
}
