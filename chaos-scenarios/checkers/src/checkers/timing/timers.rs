//! Checks that will delays and session expiry intervals end on time, however the connection ended.
//!
//! The broker's events show when a will message was published or a session ended, so no subscriber is needed.

use super::{client_delays, if_exact, seconds};
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::availability::{
    Availability, ImpairmentKind, ImpairmentTarget, LEASE, LEASE_SURVIVES, NEVER, RENEWAL_INTERVAL,
    RequiredShards, before, coalesce, deadline,
};
use crate::model::{Conn, Model, RecordIndex, TAKEN_OVER, garbled_at, requests};
use broker_core::auth::Action;
use broker_core::event::{Event, SessionEnd};
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::{ClosedBy, EventKind};
use std::collections::BTreeMap;

/// Exemptions:
/// - All exemptions of the session expiry checker `ExpiresOnTime` apply.
/// - Connections that sent DISCONNECT with a reason other than 0x04 (Disconnect with Will Message), that
///   a ban closed, or that may have lacked permission to publish to the will topic.
pub(in crate::checkers) const WILL_ON_TIME: Checker = Checker {
    number: 71,
    name: "WillOnTime",
    statement: "a will message is published when its delay is over and no earlier; the delay starts at the close, or within the lease if the gateway is lost, silent or restarted",
    clause: "MQTT-3.1.2-8, MQTT-3.1.3-9",
    check: |model| if_exact(model, |availability| TimerChecker::new(model, availability).check(Timer::Will)),
};

/// Exemptions:
/// - Runs outside the simulator, the federated architectures, and runs that may lose acknowledged data.
/// - Connections that were not accepted or sent malformed bytes.
/// - A non-zero expiry interval is not checked if another CONNECT with the same client identifier may have
///   taken effect before the deadline. A node still carries out a CONNECT after its client has closed, if
///   further packets follow that CONNECT.
/// - The session may end early by 0.15 s plus the clock error over the interval. It may end late by that
///   error, three commits and 0.25 s in which the session's shard is available.
/// - The connections of a failed gateway count as open until a leader has not heard from the gateway for 10 s
///   (11 s after the leader's election), or until the restarted node has attached a session in that shard.
/// - A gateway may lose its lease in an outage of 5 s. Outages less than a renewal interval apart add up.
/// - A new leader's clock may lag by the length of an impairment of its node or links that ended at most 5 s
///   before the shard lost its old leader.
/// - The broker's event for the expiry may be missing if the leader failed after the earliest time for it.
/// - A session that the operator may have deleted can end early.
/// - Sessions without an expiry interval on a single node, which logs them lazily. In a cluster, their end may wait
///   for a deferred sync.
pub(in crate::checkers) const EXPIRES_ON_TIME: Checker = Checker {
    number: 72,
    name: "ExpiresOnTime",
    statement: "a session ends when its expiry interval is over and no earlier; the interval starts at the close, or within the lease if the gateway is lost, silent or restarted",
    clause: "MQTT-3.1.2-23, MQTT-4.1.0-2",
    check: |model| {
        if_exact(model, |availability| TimerChecker::new(model, availability).check(Timer::Expiry))
    },
};

/// The rounding error of the broker's expiry times: nodes record their clock offsets in steps of 0.1 s, and
/// log entries carry whole milliseconds.
const CLOCK_RESOLUTION: Duration = Duration::from_millis(150);
/// A newly elected leader extends every gateway's lease by this time.
const LEASE_GRACE: Duration = Duration::from_secs(1);
/// For this long after a node or link fault has ended, it may still delay the log entry of a will or expiry
/// timer, or make a follower's clock lag.
const AFTERMATH: Duration = Duration::from_secs(2);

/// While a timer is pending, a leader appends an entry at least this often, which corrects its followers' clocks.
const CLOCK_REFRESH: Duration = Duration::from_secs(5);

/// The time by which the will message of each connection had to be published, as in [`WILL_ON_TIME`]. Of
/// several bridged sites, only the first has deadlines.
pub(in crate::checkers) fn will_deadlines(model: &Model<'_>) -> BTreeMap<ConnId, Instant> {
    let first_site = match model.scenario.bridge_count() {
        0 => None,
        _ => Availability::ignoring(model, |_| false),
    };
    let Some(availability) = model.availability().or(first_site.as_ref()) else { return BTreeMap::new() };
    let is_remote = |id: &ConnId| model.scenario.site_of(model.conns[id].node) > 0;
    let timers = TimerChecker::new(model, availability);
    let deadlines = model.conns.values().filter_map(|conn| {
        let ((_, delay), shard) = (timers.length(Timer::Will, conn)?, timers.shard(conn)?);
        if first_site.is_some() && model.by_client_id[conn.client_id()?].iter().any(is_remote) {
            return None;
        }
        let is_kept_until = |at| delay.is_zero() || !timers.has_rival(conn, at);
        let detached_at = timers.latest_detach(conn, shard).map(|(at, _)| at);
        let timed =
            detached_at.into_iter().chain(timers.gateway_dropped_at(conn, shard)).min().and_then(|at| {
                let ended_at = timers.earliest_end(conn).min(at);
                let due_at = timers.fires_by(shard, ended_at, at + delay);
                // A CONNECT after the delay cancels nothing, even if an outage has held up the timer.
                let error =
                    timers.clock_error(shard, ended_at, due_at) + timers.clock_lag(shard, ended_at, due_at);
                is_kept_until(due_at.min(at + delay + error + AFTERMATH)).then_some(due_at)
            });
        // The end of the session makes the will due, whatever faults are active. [MQTT-3.1.2-8]
        let ended_at =
            timers.first_by_leader(conn, shard, timers.events(Timer::Expiry, conn).iter().copied());
        Some((conn.id, timed.into_iter().chain(ended_at.filter(|at| is_kept_until(*at))).min()?))
    });
    deadlines.collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Will,
    Expiry,
}

struct TimerChecker<'m, 'a> {
    model: &'m Model<'a>,
    availability: &'m Availability,
    /// The history records of the broker's `WillSent` and `SessionEnded` events, by timer and client
    /// identifier.
    fired: BTreeMap<(Timer, &'a str), Vec<RecordIndex>>,
    /// The records of the `GatewayDropped` events, by shard and gateway.
    dropped: BTreeMap<(ShardId, NodeId), Vec<RecordIndex>>,
}

impl<'m, 'a> TimerChecker<'m, 'a> {
    fn new(model: &'m Model<'a>, availability: &'m Availability) -> Self {
        let mut timers =
            TimerChecker { model, availability, fired: BTreeMap::new(), dropped: BTreeMap::new() };
        for (index, record) in model.history.records.iter().enumerate() {
            let EventKind::Broker { event, .. } = &record.kind else { continue };
            let key = match event {
                Event::WillSent { client_id } => (Timer::Will, &**client_id),
                Event::SessionEnded { client_id, .. } => (Timer::Expiry, &**client_id),
                Event::GatewayDropped { shard, node } => {
                    timers.dropped.entry((*shard, *node)).or_default().push(index);
                    continue;
                }
                _ => continue,
            };
            timers.fired.entry(key).or_default().push(index);
        }
        timers
    }

    fn check(&self, timer: Timer) -> Option<Violation> {
        if let Some(why) = self.model.faults.forgetful() {
            self.model.cases.exempt_run(why);
            return None;
        }
        let violations = self.model.conns.values().filter_map(|conn| {
            let (shortest, longest) = self.length(timer, conn)?;
            self.early(timer, conn, shortest).or_else(|| self.late(timer, conn, shortest, longest))
        });
        violations.min_by_key(|violation| violation.at)
    }

    /// The shortest and the longest possible will delay or session expiry interval that starts when `conn`
    /// ends.
    fn length(&self, timer: Timer, conn: &Conn<'a>) -> Option<(Duration, Duration)> {
        conn.accepted()?;
        let (shortest_s, longest_s) = conn.expiry_s();
        let limit_s = match timer {
            Timer::Expiry if longest_s == 0 && !self.model.faults.is_cluster() => return None,
            Timer::Expiry => u32::MAX,
            Timer::Will => {
                let will = conn.connect?.2.will.as_ref()?;
                let is_kept = !conn.has_withdrawn_will() && !self.model.faults.admin.is_banned(conn.id);
                (is_kept && self.model.allowed(conn, Action::Publish, &will.topic) == Some(true))
                    .then_some(will.delay_s)?
            }
        };
        let length = |expiry_s: u32| Duration::from_secs(expiry_s.min(limit_s).into());
        garbled_at(self.model, conn).is_none().then(|| (length(shortest_s), length(longest_s)))
    }

    /// The history records that report `timer` as fired for the client identifier of `conn`, since `conn` was
    /// opened.
    fn events(&self, timer: Timer, conn: &Conn<'a>) -> &[RecordIndex] {
        let all = conn.client_id().and_then(|client_id| self.fired.get(&(timer, client_id)));
        all.map_or(&[], |all| &all[all.partition_point(|index| *index < conn.opened)..])
    }

    /// The time of the first of these `reports` that the shard's current leader has made after it accepted
    /// `conn`. Other replicas, and nodes that replay their logs, also report entries that precede `conn`.
    fn first_by_leader(
        &self,
        conn: &Conn<'a>,
        shard: ShardId,
        reports: impl Iterator<Item = RecordIndex>,
    ) -> Option<Instant> {
        let (model, accepted) = (self.model, conn.accepted()?);
        let mut records = reports.filter(|index| *index > accepted).map(|index| model.record(index));
        let first = records.find(|record| {
            let since = before(record.at, Duration::from_millis(1));
            matches!(record.kind, EventKind::Broker { node, .. }
                if [since, record.at].map(|at| self.leader_at(shard, at)) == [Some(node); 2]
                    && model.faults.is_up_throughout(node, since, record.at))
        });
        Some(first?.at)
    }

    /// When the session's shard has reported that it dropped the gateway of `conn`.
    fn gateway_dropped_at(&self, conn: &Conn<'a>, shard: ShardId) -> Option<Instant> {
        self.first_by_leader(conn, shard, self.dropped.get(&(shard, conn.node))?.iter().copied())
    }

    fn early(&self, timer: Timer, conn: &Conn<'a>, length: Duration) -> Option<Violation> {
        let (model, accepted) = (self.model, conn.accepted()?);
        let index = *self.events(timer, conn).iter().find(|index| **index > accepted)?;
        let (at, shard) = (model.at(index), self.shard(conn)?);
        let EventKind::Broker { node, event } = &model.record(index).kind else { return None };
        // Only the current leader's event shows when the timer fired. A former leader or a recovering node
        // may apply and report an old entry late.
        let mut outages = self
            .availability
            .outages(*node, RequiredShards::Shards(&[shard]), before(at, CLOCK_RESOLUTION))
            .into_iter();
        let is_current = self.leader_at(shard, at) == Some(*node) && outages.all(|(from, _)| from > at);
        let is_timeout = !matches!(event, Event::SessionEnded { why, .. } if *why != SessionEnd::Expired);
        let ended_at = self.earliest_end(conn);
        let tolerance = self.clock_error(shard, ended_at.min(at), at) + CLOCK_RESOLUTION;
        let is_early = !length.is_zero() && at + tolerance < ended_at + length;
        let is_timeout = is_timeout && model.faults.possible_deletion(conn, at).is_none();
        (is_early && is_timeout && is_current && !self.has_rival(conn, at)).then(|| {
            let what = format!(
                "{} at {}, but its connection lasted at least until {} and its {} is {} s",
                timer.outcome(conn, ""),
                seconds(at),
                seconds(ended_at.min(at)),
                timer.name(),
                length.as_secs()
            );
            self.violation(conn, index, what)
        })
    }

    fn late(
        &self,
        timer: Timer,
        conn: &Conn<'a>,
        shortest: Duration,
        longest: Duration,
    ) -> Option<Violation> {
        let (model, shard) = (self.model, self.shard(conn)?);
        let ended_at = self.earliest_end(conn);
        let fired = self.events(timer, conn).first().copied();
        let fired_at = fired.map_or(model.faults.last_at, |index| model.at(index));
        if fired_at <= ended_at + longest || (!longest.is_zero() && self.has_rival(conn, ended_at + longest))
        {
            return None;
        }
        let Some((detached_at, cause)) = self.latest_detach(conn, shard) else {
            model.cases.exempt("timers", "the run ended before the gateway's lease");
            return None;
        };
        let is_deferred = timer == Timer::Expiry && longest.is_zero();
        let deferral = if is_deferred { self.availability.budget.deferral } else { Duration::ZERO };
        let due_at = self.fires_by(shard, ended_at, detached_at + longest + deferral);
        let is_late = fired_at > due_at;
        let deleted_at = model.faults.possible_deletion(conn, due_at).map_or(NEVER, |it| it.submitted_at);
        let earliest = deleted_at.min(ended_at + shortest);
        let is_judged = is_judged!(model, "timers",
            is_late && !longest.is_zero() && self.has_rival(conn, due_at) => "the client may have returned",
            is_late && self.may_lose_event(shard, earliest, due_at) => "the leader failed",
        );
        (is_judged && is_late).then(|| {
            let what = format!(
                "{} before {}; that was due at {}, because {cause} and its {} is {} s",
                timer.outcome(conn, " not"),
                seconds(fired_at),
                seconds(due_at),
                timer.name(),
                longest.as_secs()
            );
            let index = conn.closed.map_or(conn.opened, |(index, ..)| index);
            Violation { at: due_at, ..self.violation(conn, index, what).after(fired) }
        })
    }

    fn violation(&self, conn: &Conn<'a>, index: RecordIndex, what: String) -> Violation {
        let violation = Violation::at(self.model, index, what).after(conn.accepted());
        let violation = violation.after(conn.closed.map(|(index, ..)| index));
        Violation { client: Some(conn.client), conn: Some(conn.id), ..violation }
    }

    fn shard(&self, conn: &Conn<'a>) -> Option<ShardId> {
        Some(self.availability.placement.session_shard(conn.client_id()?))
    }

    fn leader_at(&self, shard: ShardId, at: Instant) -> Option<NodeId> {
        match self.availability.shards.get(usize::from(shard.0)) {
            Some(leadership) => leadership.leader_at(at),
            None => self.model.scenario.topology.nodes.first().map(|spec| spec.node),
        }
    }

    /// The earliest time at which the broker may have considered `conn` closed.
    fn earliest_end(&self, conn: &Conn<'a>) -> Instant {
        let by_client = [conn.left.map(|(index, _)| self.model.at(index)), conn.closed.map(|(_, at, _)| at)];
        let by_gateway = [conn.removed_at(&self.model.faults)];
        let end = by_client.into_iter().chain(by_gateway).flatten().fold(NEVER, Instant::min);
        // A gateway that is paused or slow closes its connections only after its lease has expired.
        let stalls = self.availability.impaired(before(end.min(self.model.faults.last_at), AFTERMATH), end);
        let stalls = stalls.filter(|one| {
            one.target == ImpairmentTarget::Node(conn.node) && one.effect != ImpairmentKind::Down
        });
        stalls.map(|one| one.from.max(conn.alive_at)).fold(end, Instant::min)
    }

    /// Whether another CONNECT with the identifier of `conn` may have taken effect after that of `conn`, and
    /// before `until`.
    fn has_rival(&self, conn: &Conn<'a>, until: Instant) -> bool {
        let model = self.model;
        let is_rival = |other: &Conn<'a>| {
            let is_answered = other.connack.is_some_and(|(index, ..)| index < conn.opened) && !other.put_off;
            let socket = model.faults.socket(other);
            let is_abandoned = || {
                socket.and_then(|socket| socket.eof_at).is_some_and(|at| at < conn.opened_at)
                    && !self.awaits_attach(other, conn.opened_at)
            };
            other.id != conn.id
                && socket.and_then(|socket| socket.first_read_at()).is_some_and(|at| at <= until)
                && !is_answered
                && !is_abandoned()
                && !other.is_abandoned_before(conn, &model.faults)
        };
        self.model.faults.reported_close(conn.id).is_some_and(|close| {
            close.code == TAKEN_OVER
                && (close.at <= until || model.faults.possible_deletion(conn, until).is_none())
        }) || model.namesakes(conn).rev().any(is_rival)
    }

    /// Whether the gateway may still hold `conn` at `at`, to process the packets that were pipelined after
    /// an unanswered CONNECT.
    fn awaits_attach(&self, conn: &Conn<'a>, at: Instant) -> bool {
        let is_pipelined = self.model.sent_on(conn).nth(1).is_some();
        let ended_at = conn.removed_at(&self.model.faults);
        conn.connack.is_none() && is_pipelined && ended_at.is_none_or(|ended_at| ended_at >= at)
    }

    /// The time by which the session's shard must have recorded the end of `conn`, and the reason.
    fn latest_detach(&self, conn: &Conn<'a>, shard: ShardId) -> Option<(Instant, &'static str)> {
        let (availability, budget) = (self.availability, &self.availability.budget);
        let exit = conn.gateway_exit(&self.model.faults);
        let mut bounds = Vec::new();
        if let Some(closed_at) = self.closed_by(conn) {
            // The shard records the disconnect only after the connection's pending requests.
            let requests = requests::of(self.model, conn);
            let pending = requests
                .iter()
                .filter(|one| one.answered.is_none_or(|index| self.model.at(index) >= closed_at));
            let bound = budget.commits(3 + 3 * pending.count() as u32) + availability.queueing(closed_at);
            let recent = before(closed_at, LEASE);
            let outages = availability.outages(conn.node, RequiredShards::All, recent);
            let served_at = deadline(closed_at, bound, outages.clone());
            let earlier = outages.into_iter().filter(|(from, _)| *from < served_at).collect();
            let unrenewed = coalesce(earlier, RENEWAL_INTERVAL);
            let keeps_lease = unrenewed
                .iter()
                .all(|(from, _)| deadline(*from, bound, unrenewed.clone()) < *from + LEASE_SURVIVES);
            if exit.is_none_or(|exit| exit > served_at) {
                bounds.push(match keeps_lease || !self.model.faults.is_cluster() {
                    true => (served_at, "its connection was closed"),
                    false => (
                        self.lease_end(shard, served_at, NEVER),
                        "its connection was closed during an outage",
                    ),
                });
            }
        }
        if let Some(exit) = exit {
            bounds.push((
                self.lease_end(shard, self.last_frame(conn.node, exit), NEVER),
                "its node had gone down",
            ));
            bounds.push((self.first_request_after(conn.node, shard, exit), "its gateway had restarted"));
        }
        let namesakes = self.model.conns_of(conn.client_id()?);
        let next = namesakes.filter(|next| Some(next.opened) > conn.accepted()).find_map(Conn::accepted);
        bounds.extend(next.map(|index| (self.model.at(index), "its client had reconnected")));
        bounds.push((self.silent_lease_end(conn, shard), "its silent gateway's lease had to expire"));
        bounds.into_iter().filter(|(at, _)| *at < self.model.faults.last_at).min()
    }

    /// The time by which the gateway must have closed `conn`.
    fn closed_by(&self, conn: &Conn<'a>) -> Option<Instant> {
        let by_client = conn.closed.filter(|(.., by)| *by == ClosedBy::Client).map(|(_, at, _)| {
            let mut excused = self.availability.outages(conn.node, RequiredShards::All, at);
            excused.extend(client_delays(self.model, conn));
            let pending = requests::of(self.model, conn).iter().filter(|one| one.answered.is_none()).count();
            deadline(at, self.availability.budget.response() * (1 + pending as u32), excused)
        });
        by_client.into_iter().chain(self.model.faults.reported_close(conn.id).map(|close| close.at)).min()
    }

    /// The time by which all frames that `node` sent to other nodes before `at` have arrived.
    fn last_frame(&self, node: NodeId, at: Instant) -> Instant {
        let delaying = self.availability.impaired(at, at).filter(|one| {
            matches!(one.target, ImpairmentTarget::Link(a, b) if a == node || b == node)
                && one.effect != ImpairmentKind::Down
        });
        delaying.map(|one| one.until).fold(at, Instant::max)
    }

    /// The time by which a leader must have dropped a gateway that is silent from `from` to `until`.
    fn lease_end(&self, shard: ShardId, from: Instant, until: Instant) -> Instant {
        let terms = self.availability.shards.get(usize::from(shard.0)).map_or(0, |shard| shard.terms.len());
        (0..terms).find_map(|term| self.lease_end_in(shard, term, from, until)).unwrap_or(NEVER)
    }

    /// The time by which the leader of `term` must have expired the lease of a gateway that is silent from
    /// `from` to `until`. `None` if the term or the silence ends first.
    fn lease_end_in(&self, shard: ShardId, term: usize, from: Instant, until: Instant) -> Option<Instant> {
        let (availability, budget) = (self.availability, &self.availability.budget);
        let leadership = &availability.shards[usize::from(shard.0)];
        let (leader, elected_at) = (leadership.terms[term].leader, leadership.terms[term].from);
        // A paused leader reads the gateway's last renewal when it resumes.
        let pauses =
            availability.impaired(from, from).filter(|one| one.target == ImpairmentTarget::Node(leader));
        let from = pauses.map(|one| one.until).fold(from.max(elected_at + LEASE_GRACE), Instant::max);
        let expired_at = from + budget.timeout(LEASE);
        let dropped_at = deadline(
            expired_at,
            budget.commits(2) + availability.queueing(expired_at),
            availability.shard_outages(shard).to_vec(),
        );
        let ended_at = leadership.successor(Some(term)).map_or(NEVER, |next| next.from);
        (dropped_at < ended_at.min(until)).then_some(dropped_at)
    }

    /// The time by which a leader must have dropped the gateway of `conn`, because that gateway was paused or
    /// had no link to the leader.
    fn silent_lease_end(&self, conn: &Conn<'a>, shard: ShardId) -> Instant {
        let Some(leadership) = self.availability.shards.get(usize::from(shard.0)) else { return NEVER };
        let accepted_at = conn.connack.map_or(NEVER, |(_, at, _)| at);
        let ends = leadership.terms.iter().enumerate().flat_map(|(index, term)| {
            let silences =
                self.availability.impaired(accepted_at, NEVER).filter(move |one| match one.target {
                    ImpairmentTarget::Node(node) => node == conn.node && one.is_total(),
                    // Only the leader's end of the link proves that no frame arrives.
                    ImpairmentTarget::Link(..) => {
                        one.target == ImpairmentTarget::Link(term.leader, conn.node)
                            && one.effect == ImpairmentKind::Down
                    }
                });
            silences.filter_map(move |one| {
                let from = self.last_frame(conn.node, one.from).min(one.from + 2 * AFTERMATH);
                let from = if matches!(one.target, ImpairmentTarget::Node(_)) { from } else { one.from };
                self.lease_end_in(shard, index, from.max(accepted_at), one.until)
            })
        });
        ends.fold(NEVER, Instant::min)
    }

    /// The time by which `node`, restarted after `exit`, has had a request committed in `shard`. The shard
    /// then considers all connections of the node's earlier processes closed.
    fn first_request_after(&self, node: NodeId, shard: ShardId, exit: Instant) -> Instant {
        let availability = self.availability;
        if !self.model.faults.is_cluster() {
            return deadline(
                exit,
                availability.budget.commits(2),
                availability.outages(node, RequiredShards::All, exit),
            );
        }
        let later = self.model.conns.values().filter(|conn| conn.node == node && conn.opened_at > exit);
        let attached = later.filter(|conn| self.shard(conn) == Some(shard)).filter_map(Conn::accepted);
        attached.min().map_or(NEVER, |index| self.model.at(index))
    }

    /// The latest time at which a will or expiry timer may fire, given outages and clock errors. The timer
    /// started no earlier than `started_at`, and is nominally due at `due_at`.
    fn fires_by(&self, shard: ShardId, started_at: Instant, due_at: Instant) -> Instant {
        let (availability, budget) = (self.availability, &self.availability.budget);
        let outages = match availability.shards.is_empty() {
            true => {
                availability.outages(self.model.scenario.topology.nodes[0].node, RequiredShards::All, due_at)
            }
            false => availability.shard_outages(shard).to_vec(),
        };
        let bound = budget.commits(3) + budget.timeout(Duration::ZERO) + availability.queueing(due_at);
        // Iterate to a fixed point, because a later deadline may include more leader changes and more drift.
        let mut fires_at = due_at;
        loop {
            let error =
                self.clock_error(shard, started_at, fires_at) + self.clock_lag(shard, started_at, fires_at);
            let later = deadline(due_at + error, bound, outages.clone());
            if later <= fires_at + Duration::from_millis(1) {
                return later;
            }
            fires_at = later;
        }
    }

    /// The largest error of the shard's expiry clock between two times. Wall clocks affect it only at an
    /// election.
    fn clock_error(&self, shard: ShardId, from: Instant, until: Instant) -> Duration {
        let faults = &self.model.faults;
        let may_jump = self.availability.shards.get(usize::from(shard.0)).is_none_or(|leadership| {
            let mut elections = leadership.terms.iter().map(|term| term.from);
            elections.any(|at| (from..=until).contains(&at) && faults.may_have_read_wall_clock(at))
        });
        if may_jump {
            faults.clock_skew_between(from, until)
        } else {
            faults.clock_drift_between(from, until)
        }
    }

    /// How far leader changes between two times may have set back the shard's expiry clock. A follower
    /// advances that clock from the arrival of its last log entry, so as the new leader it lags by that
    /// entry's delay.
    fn clock_lag(&self, shard: ShardId, from: Instant, until: Instant) -> Duration {
        let Some(leadership) = self.availability.shards.get(usize::from(shard.0)) else {
            return CLOCK_RESOLUTION;
        };
        let changes = leadership.terms.windows(2).filter(|pair| (from..=until).contains(&pair[1].from));
        let lags = changes.map(|pair| {
            let (old, new) = (&pair[0], &pair[1]);
            let outages = self.availability.shard_outages(shard).iter();
            let current =
                outages.filter(|(from, until)| *from <= new.from && before(new.from, AFTERMATH) <= *until);
            let lost_at = current.map(|(from, _)| *from).fold(new.from, Instant::min);
            let delays = self.availability.impaired(before(from, AFTERMATH), new.from).filter(|one| {
                let has_recovered = one.until <= new.from || one.effect == ImpairmentKind::Slow;
                has_recovered
                    && lost_at <= one.until.min(new.from) + CLOCK_REFRESH
                    && one.target.is_on_path(old.leader, new.leader)
            });
            let longest = delays.map(|one| one.until.min(new.from).saturating_since(one.from)).max();
            longest.unwrap_or_default() + self.availability.budget.commit + CLOCK_RESOLUTION
        });
        lags.sum()
    }

    /// Whether a leader may have committed a timer's entry between two times, and failed before it applied
    /// that entry. No node then reports the event.
    fn may_lose_event(&self, shard: ShardId, from: Instant, until: Instant) -> bool {
        let Some(leadership) = self.availability.shards.get(usize::from(shard.0)) else {
            return self.model.faults.downs.iter().any(|down| from < down.at && down.at <= until);
        };
        leadership.terms.windows(2).filter(|pair| (from..=until).contains(&pair[1].from)).any(|pair| {
            let mut impairments = self.availability.impaired(from, from);
            !impairments.any(|one| {
                let lasts = one.effect == ImpairmentKind::Down || one.until >= pair[1].from;
                one.target == ImpairmentTarget::Node(pair[0].leader)
                    && one.is_total()
                    && one.from > pair[0].from
                    && lasts
            })
        })
    }
}

impl Timer {
    fn name(self) -> &'static str {
        match self {
            Timer::Will => "delay",
            Timer::Expiry => "expiry interval",
        }
    }

    /// Describes, for a violation report, that the will message of `conn` was published or its session ended.
    /// `negation` is either empty or " not".
    fn outcome(self, conn: &Conn<'_>, negation: &str) -> String {
        let (client_id, node) = (conn.client_id().unwrap_or_default(), conn.node);
        match self {
            Timer::Will => format!("the will of '{client_id}' at node {node} was{negation} published"),
            Timer::Expiry => format!("the session of '{client_id}' at node {node} was{negation} ended"),
        }
    }
}
