//! Counts the cases that each checker has judged or exempted.
//!
//! A verdict alone cannot tell "every case passed" from "every case was exempt". A case is *judged* if the
//! checker compared it with the invariant. It is *exempt* if the checker skipped it, or if it passed only
//! because of an exemption. A checker stops counting at its first violation.

use crate::case_counter::{JUDGED, RUNS};
use crate::checkers::{self, Checker};
use crate::coverage::Coverage;
use std::collections::BTreeMap;

/// The fewest cases of each kind (deliveries, requests, ...) that a checker must verify in the full
/// campaigns.
const JUDGED_MIN: u64 = 4;

/// Counts one case, such as a delivery, for the running checker. Evaluates to `true` if no
/// `condition => exemption` pair applies, so that the checker must verify the case. Otherwise the case is
/// counted under the first exemption that applies.
macro_rules! is_judged {
    ($model:expr, $kind:expr $(, $condition:expr => $exemption:expr)* $(,)?) => {
        $model.cases.count_one($kind, $(if $condition { Some($exemption) } else)* { None })
    };
}
pub(crate) use is_judged;

/// How many cases of one kind, such as deliveries, a checker has judged or exempted.
#[derive(Clone, Copy, Debug)]
pub struct CaseCounts<'c> {
    /// The checker.
    pub checker: &'static Checker,
    /// The plural name of the checked items, such as "deliveries".
    pub kind: &'c str,
    outcomes: &'c BTreeMap<String, u64>,
}

impl<'c> CaseCounts<'c> {
    /// The counts of verified and exempt cases that `coverage` holds, ordered by checker number.
    pub fn all(coverage: &'c Coverage) -> Vec<Self> {
        let all = coverage.cases.iter().filter_map(|(key, outcomes)| {
            let (name, kind) = key.split_once(": ")?;
            Some(CaseCounts {
                checker: checkers::ALL.iter().find(|checker| checker.name == name)?,
                kind,
                outcomes,
            })
        });
        let mut all: Vec<Self> = all.collect();
        all.sort_by_key(|cases| cases.checker.number);
        all
    }

    /// Whether the cases are whole runs that the checker has skipped.
    pub fn are_skipped_runs(&self) -> bool {
        self.kind == RUNS
    }

    /// The number of cases that the checker verified against its invariant.
    pub fn judged(&self) -> u64 {
        self.outcomes.get(JUDGED).copied().unwrap_or(0)
    }

    /// The number of exempt cases.
    pub fn exempt(&self) -> u64 {
        self.outcomes.values().sum::<u64>() - self.judged()
    }

    /// Each exemption with the number of its cases, the most frequent first.
    pub fn exemptions(&self) -> Vec<(&'c str, u64)> {
        let exemptions = self.outcomes.iter().filter(|(outcome, _)| *outcome != JUDGED);
        let mut exemptions: Vec<_> = exemptions.map(|(exemption, cases)| (&**exemption, *cases)).collect();
        exemptions.sort_by_key(|(_, cases)| std::cmp::Reverse(*cases));
        exemptions
    }
}

/// Describes each checker that met no case in `coverage`, or that judged too few cases of one kind. The
/// minimum is meant for the full campaigns.
pub fn below_minimum(coverage: &Coverage) -> Vec<String> {
    let mut all = CaseCounts::all(coverage);
    all.retain(|cases| !cases.are_skipped_runs());
    let unused =
        checkers::ALL.iter().filter(|checker| all.iter().all(|it| it.checker.number != checker.number));
    let rare = all.iter().filter(|cases| cases.judged() < JUDGED_MIN).map(|cases| {
        let (name, judged, kind) = (cases.checker.name, cases.judged(), cases.kind);
        format!("{name} judged {judged} {kind}, expected {JUDGED_MIN}; {} were exempt", cases.exempt())
    });
    unused.map(|checker| format!("{} met no case", checker.name)).chain(rare).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case_counter::CaseCounter;
    use crate::checkers::history_builder::HistoryBuilder;
    use crate::model::Model;

    /// The coverage of a run in which every checker judges `judged` deliveries and exempts three.
    fn coverage(judged: u64) -> Coverage {
        let mut coverage = Coverage::default();
        let builder = HistoryBuilder::new();
        let model = Model::new(&builder.scenario, &builder.history);
        model.cases.judged("deliveries of an earlier checker");
        for checker in checkers::ALL {
            let is_judged =
                |case| is_judged!(model, "deliveries", case < 1 => "rare", case < 3 => "frequent");
            model.cases.record(checker.name, &mut coverage, || {
                (0..judged + 3).filter(|case| is_judged(*case)).count()
            });
        }
        coverage
    }

    #[test]
    fn a_case_counts_under_its_first_exemption() {
        let coverage = coverage(5);
        let all = CaseCounts::all(&coverage);
        assert_eq!(all.len(), checkers::ALL.len());
        assert_eq!((all[0].checker.number, all[0].judged(), all[0].exempt()), (1, 5, 3));
        assert_eq!(all[0].exemptions(), [("frequent", 2), ("rare", 1)]);
    }

    #[test]
    fn a_checker_that_only_exempts_is_below_the_minimum() {
        assert_eq!(below_minimum(&coverage(JUDGED_MIN)), [""; 0]);
        assert_eq!(
            below_minimum(&coverage(0))[0],
            "NoAcknowledgedLoss judged 0 deliveries, expected 4; 3 were exempt"
        );
        let mut skipped = Coverage::default();
        let cases = CaseCounter::default();
        cases.record(checkers::ALL[0].name, &mut skipped, || cases.exempt_run("another engine"));
        assert_eq!(below_minimum(&skipped)[0], "NoAcknowledgedLoss met no case");
    }
}
