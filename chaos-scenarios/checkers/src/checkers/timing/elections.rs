//! Elections end in time, and happen only for a reason.

use super::{if_exact, seconds};
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::Model;
use crate::model::availability::Availability;

/// Exemptions:
/// - Runs outside the simulator, and the federated architectures.
/// - The deadline restarts when a voter, or a link between voters, fails or recovers. It is suspended while a
///   voter or such a link is slow.
/// - The deadline grows by 2 s for each split vote, up to five terms. It also grows by 2 s if the old leader
///   still reaches a node, and for the first election.
/// - After a membership change, any member counts as a voter.
pub(in crate::checkers) const ELECTED_IN_TIME: Checker = Checker {
    number: 67,
    name: "ElectedInTime",
    statement: "a shard whose leader has lost its quorum elects a new leader within 3.4 s and three commits, if a majority of its voters is healthy and connected",
    clause: "ours",
    check: |model| if_exact(model, |availability| late_election(model, availability)),
};

/// Exemptions:
/// - Runs outside the simulator, and the federated architectures.
/// - Leadership transfers, and a leader whose own replica is moved to another member.
/// - After a membership change, any member counts as a voter.
/// - After a leader has lacked a quorum, a voter may have a higher term and depose it. This is allowed until
///   the leader has been connected to all voters for 1 s, and the time for one election has passed.
pub(in crate::checkers) const STABLE_LEADER: Checker = Checker {
    number: 68,
    name: "StableLeader",
    statement: "a leader with a healthy majority is not deposed, even if other voters restart, rejoin or lose their link to it",
    clause: "ours",
    check: |model| if_exact(model, |availability| deposed_leader(model, availability)),
};

fn late_election(model: &Model<'_>, availability: &Availability) -> Option<Violation> {
    availability.shards.iter().enumerate().find_map(|(shard, leadership)| {
        model.cases.count("leaderless periods with a healthy majority", None, leadership.vacancies.len());
        let late = leadership.vacancies.iter().find(|vacancy| vacancy.from + vacancy.bound < vacancy.until)?;
        let what = format!(
            "shard {shard} elected no leader from {} to {}, although a majority of its voters was healthy and \
             connected; an election may take {:.3} s",
            seconds(late.from),
            seconds(late.until),
            late.bound.as_secs_f64()
        );
        let due = model.history.records.partition_point(|record| record.at <= late.from + late.bound);
        let terms = late.term.map(|term| &leadership.terms[term]).into_iter().chain(leadership.successor(late.term));
        let violation = Violation::at(model, due, what).after(terms.map(|term| term.index));
        Some(Violation { client: None, conn: None, ..violation })
    })
}

fn deposed_leader(model: &Model<'_>, availability: &Availability) -> Option<Violation> {
    availability.shards.iter().enumerate().find_map(|(shard, leadership)| {
        for term in 1..leadership.terms.len() {
            let is_removed = leadership.after_removals.contains(&term);
            is_judged!(model, "new terms", is_removed => "the leader's replica moved");
        }
        let usurper = *leadership.usurpers.first()?;
        let (old, new) = (&leadership.terms[usurper - 1], &leadership.terms[usurper]);
        let what = format!(
            "shard {shard} elected node {} in term {}, although node {} led term {} with a healthy majority and \
             began no leadership transfer",
            new.leader, new.number, old.leader, old.number
        );
        Some(Violation::at(model, new.index, what).after([old.index]))
    })
}
