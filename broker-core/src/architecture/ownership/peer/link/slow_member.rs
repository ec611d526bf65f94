//! Detects a member whose links cannot carry the load, while those between the other members can.
//!
//! Heartbeats overtake bulk data, so no election replaces such a member, and it must give up its leaderships.
//! A leader sends the same entries to all followers, which compares their links without extra traffic:
//!
//! ```text
//!   leader: entries queue for one follower, not for a majority ── Lagging ──► follower ── Slow ──► all
//! ```
//! Equally slow links move no leadership. Nor does a single slow link whose ends blame each other.

use super::LinkFrame;
use crate::architecture::ownership::OwnershipNode;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::raft::RaftRole;
use crate::view::health::HealthProblem;
use std::collections::{BTreeMap, BTreeSet};

/// For how many consecutive ticks entries must queue for a follower before it is reported as lagging.
const LAG_TICKS: u32 = 40;
/// Entries must queue this many times as long for a lagging follower as for a majority of the group.
const LAG_FACTOR: u32 = 4;
/// How long a `Lagging` report stays in effect after it was last sent or received.
const HOLD: Duration = Duration::from_secs(10);
/// The time after which a slow member stops waiting for leadership transfers, which its links delay.
const STEP_DOWN_AFTER: Duration = Duration::from_millis(1_500);

#[derive(Debug, Default)]
pub(crate) struct SlowMembers {
    lags: BTreeMap<NodeId, FollowerLag>,
    /// Until when a leader's report that this node lags (`Lagging`) is in effect.
    blamed_until: Instant,
    /// Until when this node counts as fast, because it has seen a follower lag behind its other links.
    blaming_until: Instant,
    slow_since: Option<Instant>,
    /// The peers that have reported themselves as slow.
    received: BTreeSet<NodeId>,
    /// The peers that know this node to be slow.
    sent: BTreeSet<NodeId>,
}

/// The number of ticks in which entries queued for one follower, and in how many of them they also queued for
/// a majority of the group.
#[derive(Debug, Default)]
struct FollowerLag {
    ticks: u32,
    shared_ticks: u32,
}

impl SlowMembers {
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_since.is_some()
    }

    /// Whether a leader has reported this node as lagging within the last [`HOLD`].
    pub(crate) fn is_blamed(&self, now: Instant) -> bool {
        now < self.blamed_until
    }

    pub(crate) fn is_peer_slow(&self, peer: NodeId) -> bool {
        self.received.contains(&peer)
    }

    /// A health problem to report for each member with slow links. `own` is this node.
    pub(crate) fn problems(&self, own: NodeId) -> impl Iterator<Item = HealthProblem> {
        self.received.iter().copied().chain(self.is_slow().then_some(own)).map(HealthProblem::slow_links)
    }

    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.lags.remove(&peer);
        self.received.remove(&peer);
        self.sent.remove(&peer);
    }

    pub(super) fn on_lagging(&mut self, now: Instant) {
        self.blamed_until = now + HOLD;
    }

    pub(super) fn on_report(&mut self, peer: NodeId, is_slow: bool) {
        set(&mut self.received, peer, is_slow);
    }
}

impl OwnershipNode {
    /// Called each tick. Reports lagging followers, and gives up leadership if this node is reported as
    /// lagging.
    pub(crate) fn check_link_lag(&mut self, ticks: u32, now: Instant, out: &mut Frames) {
        self.peers.links.compare_throughput();
        self.blame_lagging_followers(ticks, now, out);
        let members = &mut self.peers.slow_members;
        let is_slow = members.is_blamed(now) && now >= members.blaming_until;
        for &to in &self.peers.up {
            if set(&mut members.sent, to, is_slow) {
                out.push(OutgoingFrame { to, frame: Frame::Link(LinkFrame::Slow(is_slow)) });
            }
        }
        if is_slow != members.is_slow() {
            members.slow_since = is_slow.then_some(now);
            self.update_leadership_avoidance(now);
        }
        if self.peers.slow_members.slow_since.is_some_and(|since| now >= since + STEP_DOWN_AFTER) {
            self.step_down(true);
        }
    }

    fn blame_lagging_followers(&mut self, ticks: u32, now: Instant, out: &mut Frames) {
        let mut before = std::mem::take(&mut self.peers.slow_members.lags);
        for (&to, link) in &self.peers.links.0 {
            let led = || {
                let groups = link.sender.lagging_logs().filter_map(|group| self.replicas.group(group));
                groups.filter(|group| matches!(group.role(), RaftRole::Leader { .. }))
            };
            let keeps_up = |voter| {
                voter == self.node || (self.peers.is_up(voter) && !self.peers.links.has_backlog(voter))
            };
            let Some(is_alone) = led().map(|group| group.members().is_majority(keeps_up)).max() else {
                continue;
            };
            // Requests and pushes can saturate one of this node's links although all are equally slow.
            let is_faster = |voter| voter == self.node || link.throughput.is_slower_than(voter);
            let is_outpaced = led().any(|group| group.members().is_majority(is_faster));
            let mut lag = before.remove(&to).unwrap_or_default();
            if link.sender.is_slow(now) {
                lag.ticks += ticks;
                lag.shared_ticks += if is_alone { 0 } else { ticks };
                if lag.ticks >= LAG_TICKS.max(LAG_FACTOR * lag.shared_ticks)
                    && is_outpaced
                    && !self.peers.slow_members.is_slow()
                {
                    self.peers.slow_members.blaming_until = now + HOLD;
                    out.push(OutgoingFrame { to, frame: Frame::Link(LinkFrame::Lagging) });
                }
            }
            self.peers.slow_members.lags.insert(to, lag);
        }
    }
}

/// Adds or removes `node`, and returns whether that changed the set.
fn set(nodes: &mut BTreeSet<NodeId>, node: NodeId, is_member: bool) -> bool {
    if is_member { nodes.insert(node) } else { nodes.remove(&node) }
}
