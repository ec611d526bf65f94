//! The Raft terms of one shard: when its leader could commit, and when an election was due.

use super::budget::{DRAIN_TIMEOUT, ELECTION_MAX, ELECTION_MIN, LatencyBudget};
use super::connectivity::{NodeSet, Quorum, StableInterval, members};
use super::{Interval, extend};
use crate::model::RecordIndex;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};

/// A term in which a leader served.
#[derive(Clone, Debug)]
pub(crate) struct LeaderTerm {
    pub(crate) number: u64,
    pub(crate) leader: NodeId,
    /// The index of the history record in which the leader reported that it had applied its first entry.
    pub(crate) index: RecordIndex,
    pub(crate) from: Instant,
    /// When the leader's process ended, if it did.
    pub(crate) exited_at: Option<Instant>,
    /// The history records of the leadership transfers that the leader began.
    pub(crate) transfers: Vec<RecordIndex>,
}

/// An interval in which the shard needed a new leader and could elect one: the old leader had certainly
/// lost its quorum, a majority of the voters was healthy and connected, and no voter or link changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderlessPeriod {
    /// The index of the term whose leader is gone. `None` before the first election.
    pub(crate) term: Option<usize>,
    pub(crate) from: Instant,
    pub(crate) until: Instant,
    /// Whether the leaderless interval begins with an abrupt failure: the old leader could commit until then,
    /// and is now cut off from all nodes.
    pub(crate) is_fresh: bool,
    /// The longest time that the election may take.
    pub(crate) bound: Duration,
}

/// The leadership of one shard during a run.
#[derive(Debug, Default)]
pub(crate) struct LeadershipHistory {
    /// The Raft terms that had a leader, in ascending order.
    pub(crate) terms: Vec<LeaderTerm>,
    pub(crate) vacancies: Vec<LeaderlessPeriod>,
    /// The indexes of the terms whose leader deposed a healthy leader without a fault or a transfer.
    pub(crate) usurpers: Vec<usize>,
    /// The indexes of the terms that would be `usurpers`, but began while the old leader's replica was
    /// removed.
    pub(crate) after_removals: Vec<usize>,
    /// Each time at which a node gave up its replica of the shard.
    pub(super) removals: Vec<(NodeId, Instant)>,
    /// The intervals in which the shard may have been unable to commit. Unordered.
    pub(super) outages: Vec<Interval>,
}

/// The inputs of [`LeadershipHistory::analyze`].
pub(super) struct LeadershipInputs<'c> {
    pub(super) nodes: &'c [NodeId],
    pub(super) segments: &'c [StableInterval],
    pub(super) budget: &'c LatencyBudget,
    /// The time of the first membership change. From then on, the checker does not know which nodes are
    /// voters.
    pub(super) reconfigured_at: Instant,
    pub(super) quorum: &'c dyn Fn(&StableInterval) -> Quorum,
    pub(super) time_of: &'c dyn Fn(RecordIndex) -> Instant,
}

impl LeadershipInputs<'_> {
    fn index(&self, node: NodeId) -> usize {
        self.nodes.iter().position(|known| *known == node).expect("a node of the topology")
    }

    fn between(&self, from: Instant, until: Instant) -> &[StableInterval] {
        let first = self.segments.partition_point(|segment| segment.until <= from);
        let rest = &self.segments[first..];
        &rest[..rest.partition_point(|segment| segment.from < until)]
    }

    /// How long a leadership transfer that begins at `at` may wait for a gateway that does not respond.
    fn drain_delay(&self, at: Instant) -> Duration {
        /// The link to a failed member times out within this time.
        const LINK_TIMEOUT: Duration = Duration::from_millis(3_200);
        let everyone: NodeSet = (0..self.nodes.len()).map(|index| 1 << index).sum();
        let segments = self.between(super::before(at, LINK_TIMEOUT), at + self.budget.commits(2));
        let are_healthy = segments.iter().all(|segment| {
            let present = everyone & !segment.absent;
            segment.healthy.has_clique(present, present.count_ones())
        });
        if are_healthy { Duration::ZERO } else { self.budget.timeout(DRAIN_TIMEOUT) }
    }

    /// Whether all voters are healthy and connected to each other.
    fn is_intact(&self, segment: &StableInterval) -> bool {
        let voters = (self.quorum)(segment).voters;
        segment.healthy.has_clique(voters, voters.count_ones())
    }
}

impl LeadershipHistory {
    /// The index of the latest term that began at or before `at`.
    pub(crate) fn term_at(&self, at: Instant) -> Option<usize> {
        self.terms.partition_point(|term| term.from <= at).checked_sub(1)
    }

    /// The node that leads at `at`, if its process still runs.
    pub(crate) fn leader_at(&self, at: Instant) -> Option<NodeId> {
        let term = &self.terms[self.term_at(at)?];
        term.exited_at.is_none_or(|exited_at| at < exited_at).then_some(term.leader)
    }

    /// The term after the one with index `term`.
    pub(crate) fn successor(&self, term: Option<usize>) -> Option<&LeaderTerm> {
        self.terms.get(term.map_or(0, |term| term + 1))
    }

    /// The bound for the election that ends the term with index `term`.
    fn election_bound(&self, term: Option<usize>, budget: &LatencyBudget) -> Duration {
        let number = term.map_or(0, |term| self.terms[term].number);
        budget.election(self.successor(term).map_or(1, |next| next.number - number))
    }

    /// Derives from the terms when the shard could not commit, when an election was due, and which elections
    /// had no cause.
    pub(super) fn analyze(&mut self, conditions: &LeadershipInputs<'_>) {
        let mut without_quorum = Vec::new();
        let mut previous: Option<&StableInterval> = None;
        for segment in conditions.segments {
            let quorum = (conditions.quorum)(segment);
            let leader = self.leader_at(segment.from).map(|leader| conditions.index(leader));
            if !leader.is_some_and(|leader| quorum.is_reached_by(&segment.healthy, leader)) {
                extend(&mut without_quorum, segment.from, segment.until);
                self.note_vacancy(conditions, previous, segment, leader);
            }
            previous = Some(segment);
        }
        self.outages.clone_from(&without_quorum);
        self.add_aftermaths(conditions, &without_quorum);
        for term in 0..self.terms.len() {
            self.add_transfers(conditions, term);
            self.add_deposition(conditions, term, &without_quorum);
        }
    }

    fn note_vacancy(
        &mut self,
        conditions: &LeadershipInputs<'_>,
        previous: Option<&StableInterval>,
        segment: &StableInterval,
        leader: Option<usize>,
    ) {
        let (quorum, budget) = ((conditions.quorum)(segment), conditions.budget);
        let has_lost_quorum = leader.is_none_or(|leader| match segment.from < conditions.reconfigured_at {
            true => !quorum.is_reached_by(&segment.possible, leader),
            false => segment.possible.peers(leader) & !(1 << leader) == 0,
        });
        // A slow voter may win the election, and then take any time to commit its first entry.
        let has_slow_voter = !segment.healthy.agrees_with(&segment.possible, quorum.voters);
        if !has_lost_quorum || has_slow_voter || !segment.healthy.has_clique(quorum.voters, quorum.size) {
            return;
        }
        let term = self.term_at(segment.from);
        let is_unchanged =
            previous.is_some_and(|previous| previous.healthy.agrees_with(&segment.healthy, quorum.voters));
        match self.vacancies.last_mut() {
            Some(last) if is_unchanged && (last.term, last.until) == (term, segment.from) => {
                last.until = segment.until;
            }
            _ => {
                // Followers that still hear the old leader reject pre-votes until its quorum check fails. The
                // first election may be delayed equally, while a founding member waits for the others.
                let may_be_heard =
                    leader.is_some_and(|leader| segment.possible.peers(leader) & !(1 << leader) != 0);
                let delay = if may_be_heard || term.is_none() {
                    budget.timeout(ELECTION_MAX)
                } else {
                    Duration::ZERO
                };
                let bound = self.election_bound(term, budget) + delay;
                let old = term.map(|term| conditions.index(self.terms[term].leader));
                let is_fresh = old.zip(previous).is_some_and(|(old, previous)| {
                    quorum.is_reached_by(&previous.healthy, old)
                        && segment.possible.peers(old) & !(1 << old) == 0
                });
                self.vacancies.push(LeaderlessPeriod {
                    term,
                    from: segment.from,
                    until: segment.until,
                    is_fresh,
                    bound,
                });
            }
        }
    }

    /// Extends each loss of quorum into an outage that lasts until the next term, if that term begins soon:
    /// the leader may have stepped down, or an election may have begun. If the quorum is lost again first,
    /// the outage lasts until then.
    fn add_aftermaths(&mut self, conditions: &LeadershipInputs<'_>, without_quorum: &[Interval]) {
        for (index, &(began_at, ended_at)) in without_quorum.iter().enumerate() {
            let Some(term) = self.term_at(ended_at).filter(|term| self.terms[*term].from < ended_at) else {
                continue;
            };
            let next_term = self.successor(Some(term)).map(|next| next.from);
            let next_outage = without_quorum.get(index + 1).map(|(from, _)| *from);
            let limit = ended_at + self.election_bound(Some(term), conditions.budget) + ELECTION_MIN;
            if let Some(until) = next_term.into_iter().chain(next_outage).min().filter(|at| *at <= limit) {
                self.outages.push((began_at, until));
            }
        }
    }

    /// Adds an outage for each leadership transfer in `term`, because a leader accepts no requests during
    /// one. Among healthy voters, a transfer takes a few commits. Otherwise it may time out, or cause an
    /// election.
    fn add_transfers(&mut self, conditions: &LeadershipInputs<'_>, term: usize) {
        let budget = conditions.budget;
        for at in self.terms[term].transfers.iter().map(|index| (conditions.time_of)(*index)) {
            let done_at = at + conditions.drain_delay(at) + budget.commits(4);
            let is_smooth = done_at < conditions.reconfigured_at
                && conditions.between(at, done_at).iter().all(|segment| conditions.is_intact(segment));
            let next_term = self.successor(Some(term)).map(|next| next.from);
            let until = match is_smooth {
                true => next_term.map_or(done_at, |next_term| next_term.min(done_at)),
                false => next_term
                    .filter(|next_term| *next_term <= done_at + self.election_bound(Some(term), budget))
                    .unwrap_or(at + budget.commits(4) + budget.timeout(ELECTION_MIN)),
            };
            self.outages.push((at, until));
        }
    }

    /// Classifies the election that ended `term` as either disruptive (`usurpers`) or an excused outage. A
    /// voter can reach a higher term only while the leader lacks a quorum, and deposes the leader as soon as
    /// both are connected again. So once the leader has been connected to all voters, only a fault or a
    /// leadership transfer may depose it.
    fn add_deposition(
        &mut self,
        conditions: &LeadershipInputs<'_>,
        term: usize,
        without_quorum: &[Interval],
    ) {
        let Some(deposed_at) = self.successor(Some(term)).map(|next| next.from) else { return };
        let LeaderTerm { from, transfers, .. } = &self.terms[term];
        let bound = self.election_bound(Some(term), conditions.budget);
        let outage_ends =
            without_quorum.iter().filter(|(from, _)| *from < deposed_at).map(|(_, until)| *until);
        let transfer_times = transfers.iter().map(|index| (conditions.time_of)(*index));
        if transfer_times.clone().any(|at| deposed_at <= at + conditions.drain_delay(at) + bound) {
            return;
        }
        let stable_from = outage_ends.chain(transfer_times).fold(*from, Instant::max);
        if stable_from >= deposed_at {
            return;
        }
        let leader = conditions.index(self.terms[term].leader);
        let mut with_all_voters = Vec::new();
        for segment in conditions.between(stable_from, deposed_at) {
            if members((conditions.quorum)(segment).voters)
                .all(|voter| segment.healthy.connects(leader, voter))
            {
                extend(&mut with_all_voters, segment.from.max(stable_from), segment.until);
            }
        }
        let contact = conditions.budget.timeout(ELECTION_MIN);
        let knows_all_terms = with_all_voters
            .iter()
            .any(|&(from, until)| from + contact <= until && from + contact + bound < deposed_at);
        let is_removed = self
            .removals
            .iter()
            .any(|&(node, at)| node == self.terms[term].leader && *from < at && at <= deposed_at + bound);
        if knows_all_terms && !is_removed {
            self.usurpers.push(term + 1);
        } else {
            self.after_removals.extend(knows_all_terms.then_some(term + 1));
            self.outages.push((stable_from.max(super::before(deposed_at, bound)), deposed_at));
        }
    }
}
