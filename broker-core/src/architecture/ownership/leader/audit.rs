//! Checks a leader's volatile state against the replicated state, for the simulator.
//!
//! A later request or a new term repairs a lost proposal or a missed wake-up, so clients seldom see one.
//! Each error is the predicate of a sentence about the node.

use super::ShardLeader;
use super::push::HUB_WINDOW;
use crate::architecture::inspect::LeaderView;
use crate::base::ids::{NodeId, Position};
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
        self.unscheduled_push(state).map_or(Ok(()), |item| {
            Err(format!("has not scheduled a push in shard {shard}; {item} is unsent and within the window"))
        })
    }

    /// The state that this leader keeps for the gateway of `node`.
    pub(crate) fn view<'a>(&self, node: NodeId, state: &'a ShardState, group: &RaftGroup) -> LeaderView<'a> {
        let feeds = self.feeds.values().filter(|feed| feed.to == node);
        let hub_feeds = self.hub_feeds.iter().filter(|(_, feed)| feed.to == node);
        let throttled = self.throttled.values().flatten().map(|answer| (answer.to, answer.sequence));
        LeaderView {
            term: self.term,
            applied: group.applied(),
            state,
            is_idle: group.has_applied_all_proposals(self.term)
                && !self.refused.owes_resume()
                && !self.has_work(),
            feeds: feeds.map(|feed| (feed.session, feed.next.map(|next| (next, feed.end)))).collect(),
            hub_feeds: hub_feeds.map(|(gateway, feed)| (*gateway, feed.next)).collect(),
            held_answers: self
                .waiting
                .requests()
                .chain(throttled)
                .filter(|(gateway, _)| gateway.node == node)
                .collect(),
            awaited_closes: self.takeovers.awaited_at(node).collect(),
        }
    }

    /// Describes an entry that the leader will not propose again, and whose effect `state` lacks.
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
        self.trimmed.iter().find_map(|(to, upto)| {
            let (first, _) = state.outbox(*to, 0).next()?;
            (first <= *upto)
                .then(|| format!("the removal of operation {first} from the outbox for shard {to}"))
        })
    }

    /// Describes a queue item that a gateway has requested and may receive, while its queue is not marked
    /// as ready.
    fn unscheduled_push(&self, state: &ShardState) -> Option<String> {
        let mut feeds = self.feeds.iter().filter(|(session, _)| !self.ready.contains(session));
        let of_session = feeds.find_map(|(session, feed)| {
            let participant = state.participant(*session).filter(|one| one.is_bound(feed.session))?;
            let Some(next) = feed.next else {
                return Some(format!("the start of a session's queue for node {}", feed.to));
            };
            (next < participant.send_end() && state.pending(participant, next).is_some())
                .then(|| format!("item {next} of a session's queue for node {}", feed.to))
        });
        of_session.or_else(|| {
            let mut feeds = self.hub_feeds.iter().filter(|(gateway, _)| !self.hubs_ready.contains(gateway));
            feeds.find_map(|(gateway, feed)| {
                let hub = state.hub(*gateway)?;
                (feed.next < Position(hub.base().0 + HUB_WINDOW).min(hub.tail()))
                    .then(|| format!("item {} of the hub queue for node {}", feed.next, feed.to))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{ShardLeader, ShardState};
    use crate::base::feature_level::FeatureLevel;
    use crate::base::ids::{ShardId, Term};
    use crate::base::time::Instant;
    use crate::membership::Placement;

    #[test]
    fn a_proposal_without_effect_is_awaited() {
        let state = ShardState::new(ShardId(0), Placement::new(1));
        let mut leader = ShardLeader::new(ShardId(0), Term(1), Instant::ZERO);
        assert_eq!(leader.awaited_proposal(&state), None);
        leader.raised = FeatureLevel::NEWEST;
        assert!(leader.awaited_proposal(&state).is_some_and(|proposal| proposal.contains("feature level")));
        leader.tick_proposed = true;
        assert_eq!(leader.awaited_proposal(&state).as_deref(), Some("a tick"));
    }
}
