//! Decides when a member has caught up after its start. Until then it is not ready, because the next step of
//! a rolling restart would make commits wait for it.
//!
//! A lag in entries says little, because entries differ in size and some are always in flight. So the member
//! catches up in *rounds*, as a new server does in Raft. A round ends when all replicas have applied the
//! entries that were committed at its start. After a short round, little can have been added.
//!
//! The result holds until the process exits, so load cannot make readiness flap. It affects only the health
//! report, so no election or commit waits for it.

use super::OwnershipNode;
use crate::base::ids::{LogIndex, ShardId};
use crate::base::time::{Duration, Instant};
use crate::membership::{META, MemberState};
use crate::raft::{RaftGroup, RaftRole};

/// The longest round after which the member counts as caught up.
const LAST_ROUND_MAX: Duration = Duration::from_secs(2);

/// The progress of this process towards readiness.
#[derive(Debug)]
pub(super) enum CatchUpProgress {
    /// The next round starts when the leaders' commit indexes are known.
    Waiting,
    Round {
        since: Instant,
        targets: Vec<(ShardId, LogIndex)>,
    },
    Done,
}

impl OwnershipNode {
    pub(super) fn is_catching_up(&self) -> bool {
        !matches!(self.catch_up, CatchUpProgress::Done)
    }

    /// Starts and ends rounds. Called each tick.
    pub(super) fn poll_catch_up(&mut self, now: Instant) {
        if matches!(self.catch_up, CatchUpProgress::Waiting)
            && let Some(targets) = self.catch_up_targets()
        {
            self.catch_up = CatchUpProgress::Round { since: now, targets };
        }
        let CatchUpProgress::Round { since, targets } = &self.catch_up else { return };
        if self.has_reached_targets(targets) {
            self.catch_up = match now.saturating_since(*since) <= LAST_ROUND_MAX {
                true => CatchUpProgress::Done,
                false => CatchUpProgress::Waiting,
            };
        }
    }

    /// Describes, for the simulator, each group whose leader has yet to send the commit index for a round.
    pub(super) fn outstanding_catch_up(&self) -> impl Iterator<Item = String> {
        let is_awaited = |group: &ShardId| {
            self.voting_replica(*group).is_some_and(|replica| {
                matches!(replica.role(), RaftRole::Follower { leader: Some(_), .. })
                    && replica.leader_commit().is_none()
            })
        };
        let groups = self.placement.all().chain([META]).filter(|_| self.is_catching_up()).filter(is_awaited);
        groups.map(|group| format!("its readiness, which needs the commit index of group {group}"))
    }

    /// The commit index of each group whose quorum can need this node. `None` if a round cannot start yet.
    pub(super) fn catch_up_targets(&self) -> Option<Vec<(ShardId, LogIndex)>> {
        let knows_leaders = self.placement.all().all(|shard| self.leaders.leader(shard).is_some());
        let is_member = self.metadata.members().contains_key(&self.node);
        if !knows_leaders || !is_member || self.is_replacing_lost_member() {
            return None;
        }
        // Clients do not need the meta group, so readiness does not wait for its election.
        let groups = self.placement.all().chain(self.leaders.leader(META).map(|_| META));
        let replicas = groups.filter_map(|group| Some((group, self.voting_replica(group)?)));
        replicas
            .map(|(group, replica)| {
                Some((group, replica.leader_commit().filter(|_| !replica.awaits_append())?))
            })
            .collect()
    }

    pub(super) fn has_reached_targets(&self, targets: &[(ShardId, LogIndex)]) -> bool {
        targets
            .iter()
            .all(|&(group, target)| self.voting_replica(group).is_none_or(|it| it.applied() >= target))
    }

    /// This node's replica of `group`, unless it is a learner or is being removed.
    fn voting_replica(&self, group: ShardId) -> Option<&RaftGroup> {
        let (assignment, replica) = (self.metadata.assignments().get(&group)?, self.replicas.group(group)?);
        // A lagging replica may not have applied its own promotion.
        let votes = assignment.settled || replica.members().voting().any(|voter| voter == self.node);
        (votes && assignment.replicas.contains(&self.node)).then_some(replica)
    }

    /// Whether this node replaces an unreachable member, whose groups lack a voter until it is removed.
    fn is_replacing_lost_member(&self) -> bool {
        let members = self.metadata.members();
        let seat = members.get(&self.node).map(|own| own.seat);
        members.iter().any(|(node, member)| {
            Some(member.seat) == seat
                && member.standing == MemberState::Leaving
                && !self.peers.linked().contains(node)
        })
    }
}
