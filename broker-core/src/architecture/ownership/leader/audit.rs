//! Checks a leader's volatile state against the replicated state, for the simulator.
//!
//! A later request or a new term repairs a lost proposal or a missed wake-up, so clients seldom see one. Each
//! error text is worded to follow the node's name.

use super::ShardLeader;
use crate::architecture::inspect::LeaderView;
use crate::base::ids::NodeId;
use crate::raft::RaftGroup;
use crate::shard::ShardState;

impl ShardLeader {
    /// Checks that the leader has not lost track of any work.
    pub(crate) fn audit(&self, state: &ShardState, group: &RaftGroup) -> Result<(), String> {
        let (shard, term) = (self.shard, self.term);
        if group.has_applied_all_proposals(term)
            && let Some(proposal) = self.awaited_proposal(state)
        {
            return Err(format!(
                "waits for a proposal that is not in the log of shard {shard}; as the leader of term {term} it \
                 counts {proposal} as proposed, but has applied all entries without that effect"
            ));
        }
        self.pushes.unscheduled_push(state).map_or(Ok(()), |item| {
            Err(format!("has not scheduled a push in shard {shard}; {item} is unsent and within the window"))
        })
    }

    /// The state that this leader keeps for the gateway of `node`.
    pub(crate) fn view<'a>(&self, node: NodeId, state: &'a ShardState, group: &RaftGroup) -> LeaderView<'a> {
        let throttled = self.throttled.values().flatten().map(|answer| (answer.to, answer.sequence));
        let mut view = LeaderView {
            term: self.term,
            applied: group.applied(),
            state,
            is_idle: group.has_applied_all_proposals(self.term)
                && !self.refused.owes_resume()
                && !self.has_work(),
            feeds: Vec::new(),
            clean_cursors: Vec::new(),
            held_answers: self
                .waiting
                .requests()
                .chain(throttled)
                .filter(|(gateway, _)| gateway.node == node)
                .collect(),
            awaited_closes: self.takeovers.awaited_at(node).collect(),
        };
        self.pushes.describe(node, &mut view);
        view
    }

    /// Describes an entry that the leader has proposed and will not repeat, but whose effect is not in
    /// `state`.
    fn awaited_proposal(&self, state: &ShardState) -> Option<String> {
        if self.tick_proposed {
            return Some("a tick".to_owned());
        }
        if self.raised > state.level() {
            return Some(format!("the rise to feature level {:?}", self.raised));
        }
        if let Some(gateway) = state.gateways().find(|gateway| self.lost.contains(gateway)) {
            return Some(format!("the drop of the gateway of node {}", gateway.node));
        }
        if self.suspicions.awaits_proposal() {
            return Some("a suspension".to_owned());
        }
        self.outboxes.awaited_trim(state)
    }
}

#[cfg(test)]
mod tests {
    use super::{ShardLeader, ShardState};
    use crate::base::feature_level::FeatureLevel;
    use crate::base::ids::{ShardId, Term};
    use crate::base::time::Instant;
    use crate::membership::ShardMap;

    #[test]
    fn a_proposal_without_effect_is_awaited() {
        let state = ShardState::new(ShardId(0), ShardMap::new(1));
        let mut leader = ShardLeader::new(ShardId(0), Term(1), Instant::ZERO);
        assert_eq!(leader.awaited_proposal(&state), None);
        leader.raised = FeatureLevel::NEWEST;
        assert!(leader.awaited_proposal(&state).is_some_and(|proposal| proposal.contains("feature level")));
        leader.tick_proposed = true;
        assert_eq!(leader.awaited_proposal(&state).as_deref(), Some("a tick"));
    }
}
