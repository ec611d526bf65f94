//! The cluster's status is green only while clients are served, and returns to green without faults.
//!
//! The status is the broker's own: [`Health::is_green`] and [`Health::incidents`], on every running node.

use super::{client_delays, if_exact, seconds, served_until, transfer_time};
use crate::checkers::cases::is_judged;
use crate::checkers::health::LAG_MAX;
use crate::checkers::{Checker, Violation};
use crate::model::availability::{Availability, ImpairmentKind, Interval};
use crate::model::requests::{self, RequestKind};
use crate::model::{Conn, Model, RecordIndex, garbled_at};
use broker_core::event::{DropReason, Event};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use broker_core::view::health::Health;
use sim::history::{EventKind, Packet};
use sim::scenario::FaultKind;
use std::collections::BTreeMap;

/// Exemptions:
/// - Runs outside the simulator, single nodes and the federated architectures, whose health is not recorded.
/// - A stall, or a refusal other than 0x97, while a fault slows down a node, a link or the client. The alerts
///   for slowness belong to the runtime. A CONNECT that is merely unanswered, which may wait for its rivals.
/// - A refused PUBLISH that is retained, exceeds 1 KiB, or meets a small disk. Other messages may still fit.
/// - A drop of a message that was published before an election, or a drop while a node or link is slow,
///   because only the proposer counts a drop, when it applies the entry.
/// - A status that is not green within 15 s of a fault or an election, or at any time after a loss of data, a
///   small disk or a change of the membership. A fault of a store of the archive counts, for 10 s longer.
pub(in crate::checkers) const DEGRADATION_REPORTED: Checker = Checker {
    number: 96,
    name: "DegradationReported",
    statement: "the status is never green on all nodes throughout a stall of 10 s, repeated refusals for 4 s, or the 4 s after a drop; after 15 s without faults, it is green",
    clause: "ours",
    check: |model| {
        if_exact(model, |availability| {
            if !model.faults.is_cluster() {
                model.cases.exempt_run("a single node");
                return None;
            }
            let judge = StatusChecker { model, availability, status: UnhealthyPeriods::read(model) };
            let harm = judge.stall().or_else(|| judge.refusal()).or_else(|| judge.dropped_message());
            harm.or_else(|| judge.false_warning())
        })
    },
};

/// The length of a lasting stall or warning. An outage raises its alert after the same time.
const LASTING: Duration = Duration::from_secs(10);
/// The number of consecutive refusals that cannot all fall between two health samples by chance.
const REFUSALS_MIN: usize = 3;
/// An incident keeps its alert active for this long.
const INCIDENT_ALERT: Duration = Duration::from_secs(60);
/// A nearly full disk may refuse a larger message, and still accept others.
const SMALL_PAYLOAD_BYTES: usize = 1 << 10;
const QUOTA_EXCEEDED: u8 = 0x97;
/// The reason codes of CONNACK that blame the broker, and not the client.
const SERVER_REFUSALS: [u8; 5] = [0x88, 0x89, 0x8B, QUOTA_EXCEEDED, 0x9C];
const HARMS: &str = "stalls, refusals and drops";

/// The times at which the cluster's status was not green.
#[derive(Default)]
struct UnhealthyPeriods<'a> {
    /// Each health report that is not green, with its record and the time until which it was current.
    warnings: Vec<(RecordIndex, &'a Health, Instant)>,
    /// The intervals of those reports, of the alerts for incidents, and of pauses, in which probes time out.
    not_green: Vec<Interval>,
}

impl<'a> UnhealthyPeriods<'a> {
    fn read(model: &Model<'a>) -> Self {
        let mut status = UnhealthyPeriods::default();
        let mut latest: BTreeMap<NodeId, (RecordIndex, &Health)> = BTreeMap::new();
        // A joining node is not ready, but has no report until it receives the cluster directory.
        let mut starting: BTreeMap<NodeId, Instant> = BTreeMap::new();
        for (index, record) in model.history.records.iter().enumerate() {
            let replaced = match &record.kind {
                EventKind::NodeUp { node } if !latest.contains_key(node) => {
                    starting.insert(*node, record.at);
                    None
                }
                EventKind::Health(health) => {
                    status.not_green.extend(starting.remove(&health.node).map(|since| (since, record.at)));
                    let previous = latest.insert(health.node, (index, health));
                    if health.incidents() > previous.map_or(0, |(_, previous)| previous.incidents()) {
                        status.not_green.push((record.at, record.at + INCIDENT_ALERT));
                    }
                    previous
                }
                EventKind::NodeDown { node, .. } => {
                    status.not_green.push((starting.remove(node).unwrap_or(record.at), record.at));
                    latest.remove(node)
                }
                _ => None,
            };
            status.warnings.extend(replaced.map(|(index, health)| (index, health, record.at)));
        }
        status.not_green.extend(starting.into_values().map(|since| (since, model.faults.last_at)));
        let current = latest.into_values().map(|(index, health)| (index, health, model.faults.last_at));
        status.warnings.extend(current);
        status.warnings.retain(|(_, health, _)| !health.is_green());
        status.not_green.extend(status.warnings.iter().map(|(index, _, until)| (model.at(*index), *until)));
        let pauses = model.faults.windows.iter().filter(|it| matches!(it.kind, FaultKind::Pause { .. }));
        status.not_green.extend(pauses.map(|pause| (pause.from, pause.until)));
        status
    }

    fn is_green_throughout(&self, interval: Interval) -> bool {
        !self.not_green.iter().any(|other| overlap(*other, interval))
    }
}

/// A request that the broker has refused.
struct RefusedRequest<'m, 'a> {
    conn: &'m Conn<'a>,
    sent: RecordIndex,
    answered: RecordIndex,
    code: u8,
}

struct StatusChecker<'m, 'a> {
    model: &'m Model<'a>,
    availability: &'m Availability,
    status: UnhealthyPeriods<'a>,
}

impl<'m, 'a> StatusChecker<'m, 'a> {
    /// A request that waits for [`LASTING`] under a green status, while its connection gets no response.
    fn stall(&self) -> Option<Violation> {
        let model = self.model;
        for conn in model.conns.values().filter(|conn| conn.accepted().is_some()) {
            let (end, mut previous_answer) = (served_until(model, conn), Instant::ZERO);
            for request in requests::of(model, conn) {
                let until = request.answered.map_or(end, |index| model.at(index).min(end));
                let from = model.at(request.sent).max(previous_answer);
                previous_answer = previous_answer.max(until);
                if request.kind == RequestKind::Connect || until < from + LASTING {
                    continue;
                }
                let from = from + transfer_time(model, self.availability, conn, (from, until));
                let silent = lasting_parts((from, until)).find(|part| {
                    let is_green = self.status.is_green_throughout(*part);
                    is_judged!(model, HARMS, is_green && self.is_slowed(conn, *part) => "a fault caused delays")
                        && is_green
                });
                if let Some(part) = silent {
                    let harm = format!("{} to node {} was unanswered", request.kind, conn.node);
                    return Some(self.unreported(request.sent, &harm, part));
                }
            }
        }
        None
    }

    /// Consecutive refusals that last for [`LAG_MAX`] under a green status.
    fn refusal(&self) -> Option<Violation> {
        let model = self.model;
        for series in self.refusal_series() {
            for (index, first) in series.iter().enumerate() {
                let due_at = model.at(first.answered) + LAG_MAX;
                let end = series.partition_point(|later| model.at(later.sent) < due_at);
                let end = end.max(index + REFUSALS_MIN - 1);
                let Some(last) = series.get(end) else { break };
                let interval = (model.at(first.sent), model.at(last.answered));
                let is_green = self.status.is_green_throughout(interval);
                let mut exemptions = series[index..=end].iter().filter_map(|it| self.exemption(it, interval));
                if model.cases.count_one(HARMS, is_green.then(|| exemptions.next()).flatten()) && is_green {
                    let harm = format!("{} was refused with 0x{:02X}", first.conn.client, first.code);
                    return Some(self.unreported(first.answered, &harm, interval).after([last.answered]));
                }
            }
        }
        None
    }

    /// The runs of refused CONNECT packets, and of refused PUBLISH packets, of each client.
    fn refusal_series(&self) -> Vec<Vec<RefusedRequest<'m, 'a>>> {
        let model = self.model;
        let (mut open, mut ended) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for conn in model.conns.values().filter(|conn| garbled_at(model, conn).is_none()) {
            for request in requests::of(model, conn) {
                let Some(answered) = request.answered else { continue };
                let EventKind::Received { packet, .. } = &model.record(answered).kind else { continue };
                let (code, is_refusal) = match packet {
                    Packet::ConnAck(ack) => (ack.reason, SERVER_REFUSALS.contains(&ack.reason)),
                    Packet::PubAck(ack) | Packet::PubRec(ack) => (ack.reason, ack.reason == QUOTA_EXCEEDED),
                    _ => continue,
                };
                let key = (conn.client, request.kind == RequestKind::Connect);
                if is_refusal {
                    open.entry(key).or_default().push(RefusedRequest {
                        conn,
                        sent: request.sent,
                        answered,
                        code,
                    });
                } else {
                    ended.extend(open.remove(&key));
                }
            }
        }
        ended.extend(open.into_values());
        ended.iter_mut().for_each(|series| series.sort_by_key(|refusal| refusal.sent));
        ended
    }

    /// Why `refusal` need not show in the health reports of `interval`.
    fn exemption(&self, refusal: &RefusedRequest<'_, '_>, interval: Interval) -> Option<&'static str> {
        let mut faults = self.model.faults.windows.iter();
        if let EventKind::Sent { packet: Packet::Publish(publish), .. } =
            &self.model.record(refusal.sent).kind
        {
            let is_particular = publish.retain
                || publish.payload.len() > SMALL_PAYLOAD_BYTES
                || faults.any(|fault| matches!(fault.kind, FaultKind::SmallDisk { .. }));
            return is_particular.then_some("other messages may have fitted");
        }
        let lacks_memory = faults.any(|fault| {
            matches!(fault.kind, FaultKind::MemoryPressure { node, .. } if *node == refusal.conn.node)
                && fault.from <= interval.0
                && interval.1 <= fault.until
        });
        (refusal.code != QUOTA_EXCEEDED && !lacks_memory && self.is_slowed(refusal.conn, interval))
            .then_some("a fault caused delays")
    }

    /// A drop that nobody has asked for, after which the status stays green. `NoSilentDrop` ensures that each
    /// message which a client misses has such a record.
    fn dropped_message(&self) -> Option<Violation> {
        let model = self.model;
        model.drops.iter().find_map(|((_, tag), drops)| {
            // The later records are those of followers, and of replays.
            let (index, reason) = *drops.first()?;
            let sent_at = model.at(model.published.get(tag)?.first().index);
            let interval = (model.at(index), model.at(index) + LAG_MAX);
            let is_harm = matches!(reason, DropReason::QueueFull | DropReason::SessionEnded);
            if !is_harm || interval.1 > model.faults.last_at {
                return None;
            }
            let is_green = self.status.is_green_throughout(interval);
            let has_new_leader = || {
                let mut events =
                    model.history.events().filter(|(at, ..)| (sent_at..=interval.1).contains(at));
                events.any(|(.., event)| matches!(event, Event::Leading { .. }))
            };
            let is_judged = is_judged!(model, HARMS,
                is_green && has_new_leader() => "the leader may have changed",
                is_green && self.has_slow_member(interval) => "a fault caused delays");
            (is_judged && is_green).then(|| {
                self.unreported(index, &format!("a message was dropped ({reason:?})"), interval).about(*tag)
            })
        })
    }

    /// A member that is not green for [`LASTING`], although nothing disturbs the cluster.
    fn false_warning(&self) -> Option<Violation> {
        let faults = &self.model.faults;
        let mut warnings = self.status.warnings.iter().filter(|(_, health, _)| health.is_member());
        warnings.find_map(|&(index, health, until)| {
            let quiet = lasting_parts((self.model.at(index), until)).find(|&(from, until)| {
                faults.calm(from, until) && self.availability.impaired(from, until).next().is_none()
            });
            let may_persist = quiet.is_some_and(|(_, until)| {
                let mut begun = faults.windows.iter().filter(|fault| fault.from <= until);
                faults.forgetful().is_some() || begun.any(|fault| fault.changes_membership())
            });
            // A copy that stops or hangs leaves a full queue, which the status reports.
            let has_faulty_store = quiet.is_some_and(|(from, until)| {
                let mut stores = self.model.archive.store_faults.iter();
                stores.any(|fault| fault.from <= until && from <= fault.until + LASTING)
            });
            let is_judged = is_judged!(self.model, "warnings",
                may_persist => "a fault has lasting effects",
                has_faulty_store => "a store of the archive has a fault");
            let (from, until) = quiet.filter(|_| is_judged)?;
            let (node, from, until) = (health.node, seconds(from), seconds(until));
            let what =
                format!("node {node} was not green from {from} to {until}, although no fault was active");
            Some(Violation::at(self.model, index, what))
        })
    }

    fn has_slow_member(&self, (from, until): Interval) -> bool {
        self.availability.impaired(from, until).any(|one| one.effect == ImpairmentKind::Slow)
    }

    fn is_slowed(&self, conn: &Conn<'_>, interval: Interval) -> bool {
        self.has_slow_member(interval)
            || client_delays(self.model, conn).any(|delay| overlap(delay, interval))
    }

    fn unreported(&self, index: RecordIndex, harm: &str, (from, until): Interval) -> Violation {
        let what = format!("{harm}, but all nodes were green from {} to {}", seconds(from), seconds(until));
        Violation::at(self.model, index, what)
    }
}

/// Overlapping parts of an interval, each of the length [`LASTING`].
fn lasting_parts((from, until): Interval) -> impl Iterator<Item = Interval> {
    let starts = std::iter::successors(Some(from), |start| Some(*start + LASTING / 4));
    starts.map(|start| (start, start + LASTING)).take_while(move |(_, end)| *end <= until)
}

fn overlap(one: Interval, other: Interval) -> bool {
    one.0 <= other.1 && other.0 <= one.1
}
