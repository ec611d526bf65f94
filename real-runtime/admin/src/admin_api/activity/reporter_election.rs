//! Chooses the member that reports silent topics. This needs no Raft leader, so it also serves the federated
//! architectures. Two reporters can overlap for a round, which at worst repeats a notification.

use broker_core::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The lowest candidate wins. The number of rules comes first, because a member whose settings lack a rule
/// would resolve that rule's alerts.
type ReporterCandidate = (Reverse<usize>, NodeId);

/// A member's result of its last round, which it sends to the others.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct ReporterBallot {
    /// `None` in a minority, which cannot tell whether the devices publish at the other members.
    own: Option<ReporterCandidate>,
    /// The best candidate that the member reaches directly. Both ends of a broken link thus agree.
    best: Option<ReporterCandidate>,
    /// The number of members that have responded to it.
    pub(super) peers: usize,
}

/// Returns the ballot of the member `own`, and whether it is the reporter.
pub(super) fn elect(
    own: NodeId,
    rules: usize,
    members: usize,
    responses: &[ReporterBallot],
) -> (ReporterBallot, bool) {
    let candidate = (2 * (responses.len() + 1) > members).then_some((Reverse(rules), own));
    let best = responses.iter().filter_map(|ballot| ballot.own).chain(candidate).min();
    let mut rivals = responses.iter().flat_map(|ballot| [ballot.own, ballot.best]).flatten();
    let has_won = candidate.is_some_and(|candidate| rivals.all(|rival| rival.1 == own || candidate < rival));
    (ReporterBallot { own: candidate, best, peers: responses.len() }, has_won)
}

#[cfg(test)]
mod tests {
    use super::{NodeId, ReporterBallot, elect};

    #[test]
    fn one_member_of_the_majority_reports() {
        let mut ballots = [ReporterBallot::default(); 3];
        let mut reporters = |rules: [usize; 3], links: &[[usize; 2]]| {
            let mut round = || {
                let earlier = ballots;
                Vec::from_iter((0..3).filter(|&node| {
                    let peers = links.iter().filter(|link| link.contains(&node)).map(|[a, b]| a + b - node);
                    let responses = Vec::from_iter(peers.map(|peer| earlier[peer]));
                    let has_won;
                    (ballots[node], has_won) = elect(NodeId(node as u32), rules[node], 3, &responses);
                    has_won
                }))
            };
            let [.., last] = [round(), round(), round()];
            last
        };
        let all = [[0, 1], [0, 2], [1, 2]];
        assert_eq!(reporters([1; 3], &all), [0]);
        assert_eq!(reporters([1; 3], &all[1..]), [0], "one link is broken");
        assert_eq!(reporters([1; 3], &all[2..]), [1], "the first member is isolated");
        assert_eq!(reporters([0, 0, 1], &all), [2], "only the last member has the rule");
        assert!(reporters([1; 3], &[]).is_empty());
    }
}
