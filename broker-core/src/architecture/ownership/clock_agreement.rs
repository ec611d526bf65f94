//! Keeps the wall clocks of a minority from expiring sessions and messages. See `docs/internals/time.md`.
//!
//! Members report their estimates of shard time to each other. A report is sent when a link comes up, so a
//! new leader has the reports of the majority that has elected it.

use super::OwnershipNode;
use super::clock::AgreedShardTime;
use super::peer::frame::{ClockReport, Frame, Frames, OutgoingFrame};
use super::replica::ShardReplica;
use crate::architecture::startup_clock::StartupClockReading;
use crate::base::ids::{NodeId, ShardId};
use crate::base::time::{Duration, Instant, WallTime};
use crate::gateway::LoopTurn;
use crate::replication::configuration::RaftConfig;
use crate::shard::downtime::DowntimeOp;
use std::collections::BTreeMap;

/// Unchanged reports are repeated at this interval, which bounds the effect of clock drift.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// A report outlasts its link, because a vote does too. It is discarded at this age.
const REPORT_AGE_MAX: Duration = Duration::from_secs(180);
/// An estimate that has moved by this much is reported at once.
const CHANGE_MS_MIN: u64 = 1_000;

/// This node's wall clock, and the reports that it has sent and received.
#[derive(Debug, Default)]
pub(super) struct ClockReports {
    /// The last reading of the wall clock.
    pub(super) wall: Option<(WallTime, Instant)>,
    /// An entry for each replica that was recovered from disk.
    pub(super) startup: BTreeMap<ShardId, StartupClockReading>,
    sent: (Instant, Vec<ClockReport>),
    received: BTreeMap<NodeId, (Instant, Vec<ClockReport>)>,
}

impl OwnershipNode {
    pub(super) fn on_clock_reports(&mut self, from: NodeId, reports: Vec<ClockReport>, now: Instant) {
        self.clocks.received.insert(from, (now, reports));
        self.update_agreed_times(now);
    }

    /// Sends the reports that are due, and proposes the corrections of downtimes that a majority supports.
    pub(super) fn poll_clocks(&mut self, turn: &LoopTurn, out: &mut Frames) {
        let (now, (sent_at, sent)) = (turn.now(), &self.clocks.sent);
        let (age, current) = (now.saturating_since(*sent_at), Vec::from_iter(self.own_reports(now)));
        let is_unchanged = sent.len() == current.len()
            && sent.iter().zip(&current).all(|(sent, current)| sent.after(age).is_close_to(*current));
        if !is_unchanged || age >= REPORT_INTERVAL {
            let frame_for = |&to: &NodeId| OutgoingFrame { to, frame: Frame::Clocks(current.clone()) };
            out.extend(self.peers.up().iter().map(frame_for));
            self.clocks.sent = (now, current);
            self.clocks.received.retain(|_, (at, _)| now.saturating_since(*at) < REPORT_AGE_MAX);
        }
        self.correct_downtimes(turn);
    }

    /// Gives each replica that depends on this node's wall clock the time at which it would start to lead.
    pub(super) fn update_agreed_times(&mut self, now: Instant) {
        let unsynchronized =
            self.replicas.iter_mut_untracked().filter(|(_, one)| !one.clock.is_synchronized());
        for (shard, replica) in unsynchronized {
            let reports = self.clocks.all(self.node, shard, replica, now);
            let synchronized = reports.iter().filter(|(_, report)| report.is_synchronized);
            // A synchronized estimate has followed a monotonic clock, so it can only lag.
            let measured = synchronized.map(|(_, report)| report.time).max();
            let by_majority =
                || majority_time(replica.group().members(), &reports, |report| Some(report.time));
            replica.clock.agreed = Some(AgreedShardTime {
                time: measured.or_else(by_majority).unwrap_or(replica.state.time()),
                at: now,
                is_measured: measured.is_some(),
                ends_outage: measured.is_none() && self.log.boot_epoch() > 1,
            });
        }
    }

    fn correct_downtimes(&mut self, turn: &LoopTurn) {
        let due = self.replicas.iter().filter_map(|(shard, replica)| {
            replica.serving_since()?;
            let clock = replica.read_clock(turn);
            let corrected_by = replica.state.downtime_corrected_by(clock.time)?;
            let reports = self.clocks.all(self.node, shard, replica, clock.now);
            let by_wall = majority_time(replica.group().members(), &reports, |report| report.by_wall)?;
            Some((shard, DowntimeOp::correction(clock.time, by_wall, corrected_by)?, clock))
        });
        for (shard, op, clock) in Vec::from_iter(due) {
            self.replicas.get_mut(shard).expect("the replica leads").propose_downtime(op, clock.time);
        }
    }

    pub(super) fn own_reports(&self, now: Instant) -> impl Iterator<Item = ClockReport> {
        self.replicas.iter().filter_map(move |(shard, replica)| self.clocks.own(shard, replica, now))
    }
}

impl ClockReports {
    fn own(&self, shard: ShardId, replica: &ShardReplica, now: Instant) -> Option<ClockReport> {
        let wall = self.wall.map(|(wall, at)| wall + now.saturating_since(at))?;
        Some(ClockReport {
            shard,
            time: replica.time(now, wall),
            is_synchronized: replica.clock.is_synchronized(),
            by_wall: self.startup.get(&shard).map(|clock| clock.time_by_wall(wall)),
        })
    }

    /// The reports on `shard` of the node `own` and of its peers, extrapolated to `now`.
    fn all(
        &self,
        own: NodeId,
        shard: ShardId,
        replica: &ShardReplica,
        now: Instant,
    ) -> Vec<(NodeId, ClockReport)> {
        let received = self.received.iter().filter_map(|(node, (at, reports))| {
            let report = reports.iter().find(|report| report.shard == shard)?;
            Some((*node, report.after(now.saturating_since(*at))))
        });
        received.chain(self.own(shard, replica, now).map(|report| (own, report))).collect()
    }
}

impl ClockReport {
    fn after(self, elapsed: Duration) -> Self {
        ClockReport { time: self.time + elapsed, by_wall: self.by_wall.map(|time| time + elapsed), ..self }
    }

    fn is_close_to(self, other: ClockReport) -> bool {
        let is_close =
            |one: WallTime, another: WallTime| one.as_millis().abs_diff(another.as_millis()) < CHANGE_MS_MIN;
        (self.shard, self.is_synchronized) == (other.shard, other.is_synchronized)
            && is_close(self.time, other.time)
            && is_close(self.by_wall.unwrap_or_default(), other.by_wall.unwrap_or_default())
    }
}

/// The latest time that a majority of the voters has reached, as Raft derives its commit index.
fn majority_time(
    members: &RaftConfig,
    reports: &[(NodeId, ClockReport)],
    time_of: fn(&ClockReport) -> Option<WallTime>,
) -> Option<WallTime> {
    let has_reached =
        |voter, time| reports.iter().any(|(node, report)| *node == voter && time_of(report) >= Some(time));
    let times = reports.iter().filter_map(|(_, report)| time_of(report));
    times.filter(|time| members.is_majority(|voter| has_reached(voter, *time))).max()
}
