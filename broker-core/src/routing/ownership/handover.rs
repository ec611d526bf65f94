//! Planned leadership transfers: to the member that should lead a group, and away from a node that
//! stops or whose disk is full.
//!
//! ```text
//!   leads, linked, same directory ── 10 s ──► asks the preferred member ──► it leads ──► next group
//!                                   ▲                     │
//!                                   └── still leads ◄─────┴── declined, or a second has passed
//! ```
//!
//! Time is counted in ticks: while a node stands still, nothing becomes more stable.

use super::Ownership;
use super::replica::ShardReplica;
use crate::base::ids::{NodeId, ShardId, Term};
use crate::base::time::{Duration, Instant};
use crate::cluster::{META, Standing};
use crate::replication::{RaftGroup, Role};
use std::collections::BTreeMap;

/// Ten seconds, in [`TICK`](crate::replication::raft::TICK)s. For so long a leader must have led,
/// been linked to the preferred member, and known the same directory before it hands over. After a
/// failed hand-over the time begins again.
const STEADY_TICKS: u64 = 100;

/// Two seconds, in ticks. Then the next group is handed over, even if nobody has announced that it
/// leads the last one.
const SILENT_TICKS: u64 = 20;

/// How long a node that was told to stop waits for others to take over.
const STOP_PATIENCE: Duration = Duration::from_secs(2);

/// After this time a node with a full disk asks the same members again.
const RELIEF_AGAIN: Duration = Duration::from_secs(10);

/// A node's state for transferring leadership.
#[derive(Debug, Default)]
pub(super) struct HandOvers {
    /// Ticks that have passed.
    ticks: u64,
    /// For each member, since when it is linked.
    links: BTreeMap<NodeId, u64>,
    /// The groups that this node leads and serves: the term, and since when without interruption.
    leads: BTreeMap<ShardId, (Term, u64)>,
    /// The version of the directory, and since when it is known.
    directory: (u64, u64),
    /// The preferred leader of each group, by that directory.
    preferred: BTreeMap<ShardId, NodeId>,
    /// The group that is being handed over, the term in which it was led, and since when.
    current: Option<(ShardId, Term, u64)>,
    stop: Option<Leave>,
    /// Set while the disk is full.
    relief: Option<Leave>,
}

/// The state of a node that must give up all leadership.
#[derive(Debug)]
struct Leave {
    since: Instant,
    /// The members that were asked to lead each group, in order. None is asked twice.
    asked: BTreeMap<ShardId, Vec<NodeId>>,
    /// Groups that were handed over, and the term in which this node led them.
    given: BTreeMap<ShardId, Term>,
    /// Whether there is nothing left to wait for.
    over: bool,
}

impl Leave {
    fn new(since: Instant) -> Self {
        Leave { since, asked: BTreeMap::new(), given: BTreeMap::new(), over: false }
    }
}

/// The next leader of a group.
enum Heir {
    /// This member.
    Member(NodeId),
    /// A member that does not keep up at the moment.
    Later,
    /// No member is left to ask.
    Nobody,
}

impl HandOvers {
    pub(super) fn on_peer_up(&mut self, peer: NodeId) {
        self.links.insert(peer, self.ticks);
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.links.remove(&peer);
    }

    fn is_steady(&self, since: u64) -> bool {
        self.ticks - since >= STEADY_TICKS
    }
}

impl Ownership {
    /// Called when `ticks` have passed. Hands over one group that another member should lead.
    pub(super) fn balance(&mut self, ticks: u32) {
        self.note_steadiness(ticks);
        if self.is_stopping() || self.hand_overs.relief.is_some() || self.is_waiting_for_leader() {
            return;
        }
        let Some((group, term, to)) = self.due() else { return };
        if !self.is_quiet(group) {
            return;
        }
        if let Some(held) = self.group_mut(group) {
            held.transfer_leader(to);
            self.hand_overs.current = Some((group, term, self.hand_overs.ticks));
        }
    }

    /// The node must stop. From now on it declines to lead, and hands over what it leads.
    pub fn stop(&mut self, now: Instant) {
        self.ticks.end_rest(now);
        for group in self.groups() {
            self.group_mut(group).into_iter().for_each(RaftGroup::decline_to_lead);
        }
        self.hand_overs.stop.get_or_insert(Leave::new(now));
    }

    /// Sets whether this node avoids leading, if others can: from `since` on, or not any more.
    pub(super) fn avoid_leading(&mut self, since: Option<Instant>) {
        for group in self.groups() {
            self.group_mut(group).into_iter().for_each(|held| held.set_reluctant(since.is_some()));
        }
        self.hand_overs.relief = since.map(Leave::new);
    }

    /// Whether the node was told to stop.
    pub(super) fn is_stopping(&self) -> bool {
        self.hand_overs.stop.is_some()
    }

    /// Whether it gives up leads, or hands one over.
    pub(super) fn is_handing_over(&self) -> bool {
        let HandOvers { stop, relief, current, .. } = &self.hand_overs;
        stop.is_some() || relief.is_some() || current.is_some()
    }

    /// Whether the node may stop: it was told to, and others lead its groups, or it has waited long
    /// enough.
    pub fn may_stop(&self) -> bool {
        self.hand_overs.stop.as_ref().is_none_or(|stop| stop.over)
    }

    /// Hands over all groups at once. For each group, one member after the other is asked until one
    /// takes it.
    pub(super) fn give_away(&mut self, now: Instant) {
        if let Some(mut relief) = self.hand_overs.relief.take() {
            if now.saturating_since(relief.since) >= RELIEF_AGAIN {
                // Members that could not take over may be able to by now.
                relief = Leave::new(now);
            }
            for group in self.groups() {
                self.give_group_away(group, &mut relief);
            }
            self.hand_overs.relief = Some(relief);
        }
        let Some(mut stop) = self.hand_overs.stop.take() else { return };
        if !stop.over {
            let mut open = false;
            for group in self.groups() {
                open |= self.give_group_away(group, &mut stop);
            }
            stop.over = !open || now.saturating_since(stop.since) >= STOP_PATIENCE;
        }
        self.hand_overs.stop = Some(stop);
    }

    /// True if there is something to wait for.
    fn give_group_away(&mut self, group: ShardId, stop: &mut Leave) -> bool {
        let Some(held) = self.group(group) else { return false };
        let Role::Leader { term } = held.role() else {
            // Before the new leader announces itself, it has not applied the requests that this one
            // has taken.
            return stop.given.get(&group).is_some_and(|term| self.latest_term(group) <= term.0);
        };
        if held.handing_over_to().is_some() {
            return true;
        }
        match self.heir(group, held, stop) {
            Heir::Nobody => false,
            Heir::Later => true,
            Heir::Member(_) if !self.is_quiet(group) => true,
            Heir::Member(to) => {
                stop.asked.entry(group).or_default().push(to);
                stop.given.insert(group, term);
                self.group_mut(group).into_iter().for_each(|held| held.transfer_leader(to));
                true
            }
        }
    }

    /// The member that should lead the group, or else one that serves and leads little.
    fn heir(&self, group: ShardId, held: &RaftGroup, stop: &Leave) -> Heir {
        let asked = stop.asked.get(&group).map_or(&[][..], |asked| asked);
        let voters = held.members().voters.iter().copied();
        let mut left = voters.filter(|node| self.up.contains(node) && !asked.contains(node)).peekable();
        if left.peek().is_none() {
            return Heir::Nobody;
        }
        let able = left.filter(|node| held.can_hand_over_to(*node));
        let best = able.min_by_key(|node| {
            let preferred = self.hand_overs.preferred.get(&group) == Some(node);
            let member = self.directory.members().get(node);
            let serves = member.is_some_and(|member| member.standing == Standing::Serving);
            (!preferred, !serves, self.load(*node, stop), *node)
        });
        best.map_or(Heir::Later, Heir::Member)
    }

    /// How many shards a member leads or is about to lead, as far as known.
    fn load(&self, node: NodeId, stop: &Leave) -> usize {
        let leaders = (0..).map(ShardId).zip(&self.leaders);
        let leads = |(shard, (leader, _)): &(ShardId, &(Option<NodeId>, u64))| match stop.asked.get(shard) {
            Some(asked) => asked.last() == Some(&node),
            None => *leader == Some(node),
        };
        leaders.filter(leads).count()
    }

    /// Updates since when links, leadership and the directory are stable.
    fn note_steadiness(&mut self, ticks: u32) {
        self.hand_overs.ticks += u64::from(ticks);
        let served: Vec<(ShardId, Term)> = self.served().collect();
        let HandOvers { ticks, leads, directory, preferred, .. } = &mut self.hand_overs;
        leads.retain(|group, (term, _)| served.contains(&(*group, *term)));
        for (group, term) in served {
            leads.entry(group).or_insert((term, *ticks));
        }
        if directory.0 != self.directory.version() {
            *directory = (self.directory.version(), *ticks);
            *preferred = self.directory.leaders();
        }
    }

    /// Whether a group that is being handed over has no new leader yet, as far as known.
    fn is_waiting_for_leader(&mut self) -> bool {
        let Some((group, term, since)) = self.hand_overs.current else { return false };
        if self.group(group).is_some_and(|held| held.handing_over_to().is_some()) {
            return true;
        }
        let ticks = self.hand_overs.ticks;
        if let Some((_, steady)) = self.hand_overs.leads.get_mut(&group).filter(|(led, _)| *led == term) {
            // The hand-over has failed.
            *steady = ticks;
        } else if self.latest_term(group) <= term.0 && ticks - since < SILENT_TICKS {
            return true;
        }
        self.hand_overs.current = None;
        false
    }

    /// A group that another member should lead, and that member.
    fn due(&self) -> Option<(ShardId, Term, NodeId)> {
        let known = &self.hand_overs;
        if !known.is_steady(known.directory.1) {
            return None;
        }
        known.leads.iter().find_map(|(group, (term, since))| {
            let to = *known.preferred.get(group)?;
            let linked = known.links.get(&to).is_some_and(|since| known.is_steady(*since));
            // While replicas move, the code that moves them decides about the leader.
            let settled = self.directory.assignments().get(group).is_some_and(|held| held.settled);
            let able = linked && settled && self.group(*group)?.can_hand_over_to(to);
            (able && known.is_steady(*since)).then_some((*group, *term, to))
        })
    }

    /// The groups of which this node has a replica.
    fn groups(&self) -> Vec<ShardId> {
        self.replicas.iter().map(|(shard, _)| shard).chain(self.meta.iter().map(|_| META)).collect()
    }

    /// The groups that this node leads and serves, and in which term.
    fn served(&self) -> impl Iterator<Item = (ShardId, Term)> {
        let meta = self.meta.iter().filter_map(|meta| Some((META, meta.serving_since()?)));
        self.replicas.iter().filter_map(|(shard, held)| Some((shard, held.serving_since()?))).chain(meta)
    }

    /// The latest term in which anybody has led a group, as far as known.
    fn latest_term(&self, group: ShardId) -> u64 {
        let shard = self.leaders.get(usize::from(group.0));
        shard.map_or(self.meta_leader.1, |(_, term)| *term)
    }

    fn group(&self, group: ShardId) -> Option<&RaftGroup> {
        if group == META {
            return self.meta.as_ref().map(|meta| &meta.group);
        }
        self.replicas.get(group).map(|replica| replica.group())
    }

    fn is_quiet(&mut self, group: ShardId) -> bool {
        self.replicas.get_mut(group).is_none_or(ShardReplica::is_quiet)
    }

    pub(super) fn group_mut(&mut self, group: ShardId) -> Option<&mut RaftGroup> {
        if group == META {
            return self.meta_mut().map(|meta| &mut meta.group);
        }
        self.replicas.get_mut(group).map(|replica| replica.group_mut())
    }
}
