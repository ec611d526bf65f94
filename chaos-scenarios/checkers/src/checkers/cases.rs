//! Counts the cases that each checker has judged or exempted.
//!
//! A verdict alone cannot tell "every case passed" from "every case was exempt". A case is *judged* if the
//! checker compared it with the invariant. It is *exempt* if the checker skipped it, or if it passed only
//! because of an exemption. A checker stops counting at its first violation.
//!
//! [`Checker`] and `Model` are released types that cannot get new fields, so the counts of the running
//! checker are kept in a thread-local. They are then stored in [`Coverage::faults`], which campaigns merge
//! and save.

use crate::checkers::{self, Checker};
use crate::coverage::{CASES_PREFIX, Coverage};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The outcome label of a case that a checker verified. A skipped case is labelled with the name of its
/// exemption instead.
const JUDGED: &str = "judged";

/// The label under which a run is counted if a checker skips the whole run.
const RUNS: &str = "whole runs";

/// The fewest cases of each kind (deliveries, requests, ...) that a checker must verify in the full
/// campaigns.
const JUDGED_MIN: u64 = 4;

thread_local! {
    /// The running checker's counters. Each holds the kind of case (such as deliveries), the outcome (an
    /// exemption's name or [`JUDGED`]), and the number of such cases.
    static COUNTS: RefCell<Vec<(&'static str, &'static str, u64)>> = const { RefCell::new(Vec::new()) };
}

/// Counts one case, such as a delivery, for the running checker. Evaluates to `true` if no
/// `condition => exemption` pair applies, so that the checker must verify the case. Otherwise the case is
/// counted under the first exemption that applies.
macro_rules! is_judged {
    ($kind:expr $(, $condition:expr => $exemption:expr)* $(,)?) => {
        $crate::checkers::cases::count_one($kind, $(if $condition { Some($exemption) } else)* { None })
    };
}
pub(crate) use is_judged;

/// Counts one case for the running checker. Returns `true` if the case has no exemption and must be verified.
pub(crate) fn count_one(kind: &'static str, exemption: Option<&'static str>) -> bool {
    count(kind, exemption, 1);
    exemption.is_none()
}

/// Counts one case, such as a delivery, that the running checker has verified.
pub(crate) fn judged(kind: &'static str) {
    count(kind, None, 1);
}

/// Counts one case, such as a delivery, that the running checker skips because of `exemption`.
pub(crate) fn exempt(kind: &'static str, exemption: &'static str) {
    count(kind, Some(exemption), 1);
}

/// Counts a run that the checker skips.
pub(crate) fn exempt_run(exemption: &'static str) {
    exempt(RUNS, exemption);
}

/// Adds `cases` to the running checker's counter for `kind`: as skipped if there is an `exemption`, otherwise
/// as verified.
pub(crate) fn count(kind: &'static str, exemption: Option<&'static str>, cases: usize) {
    let outcome = exemption.unwrap_or(JUDGED);
    COUNTS.with_borrow_mut(|counts| {
        // Labels are compared by address for speed. `record` merges equal labels that have different
        // addresses.
        match counts.iter_mut().find(|known| std::ptr::eq(known.0, kind) && std::ptr::eq(known.1, outcome)) {
            Some(known) => known.2 += cases as u64,
            None => counts.push((kind, outcome, cases as u64)),
        }
    });
}

/// Runs `check`, and stores in `coverage`, under the name of `checker`, how many cases it verified or
/// exempted.
pub(crate) fn record<T>(checker: &Checker, coverage: &mut Coverage, check: impl FnOnce() -> T) -> T {
    COUNTS.take();
    let result = check();
    for (kind, outcome, cases) in COUNTS.take().into_iter().filter(|(.., cases)| *cases > 0) {
        let outcomes = coverage.faults.entry(format!("{CASES_PREFIX}{}: {kind}", checker.name)).or_default();
        *outcomes.entry(outcome.to_owned()).or_default() += cases;
    }
    result
}

/// How many cases of one kind, such as deliveries, a checker has judged or exempted.
#[derive(Clone, Copy, Debug)]
pub struct Cases<'c> {
    /// The checker.
    pub checker: &'static Checker,
    /// The plural name of the checked items, such as "deliveries".
    pub kind: &'c str,
    outcomes: &'c BTreeMap<String, u64>,
}

impl<'c> Cases<'c> {
    /// The counts of verified and exempt cases that `coverage` holds, ordered by checker number.
    pub fn all(coverage: &'c Coverage) -> Vec<Self> {
        let all = coverage.faults.iter().filter_map(|(key, outcomes)| {
            let (name, kind) = key.strip_prefix(CASES_PREFIX)?.split_once(": ")?;
            Some(Cases {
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
    let mut all = Cases::all(coverage);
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

    /// The coverage of a run in which every checker judges `judged` deliveries and exempts three.
    fn coverage(judged: u64) -> Coverage {
        let mut coverage = Coverage::default();
        for checker in checkers::ALL {
            let is_judged = |case| is_judged!("deliveries", case < 1 => "rare", case < 3 => "frequent");
            record(checker, &mut coverage, || (0..judged + 3).filter(|case| is_judged(*case)).count());
        }
        coverage
    }

    #[test]
    fn a_case_counts_under_its_first_exemption() {
        judged("deliveries of an earlier checker");
        let coverage = coverage(5);
        let all = Cases::all(&coverage);
        assert_eq!(all.len(), checkers::ALL.len());
        assert_eq!((all[0].checker.number, all[0].judged(), all[0].exempt()), (1, 5, 3));
        assert_eq!(all[0].exemptions(), [("frequent", 2), ("rare", 1)]);
    }

    #[test]
    fn a_checker_that_only_exempts_is_below_the_minimum() {
        assert_eq!(below_minimum(&coverage(JUDGED_MIN)), [""; 0]);
        assert_eq!(below_minimum(&coverage(0))[0], "AckOwned judged 0 deliveries, expected 4; 3 were exempt");
        let mut skipped = Coverage::default();
        record(&checkers::ALL[0], &mut skipped, || exempt_run("another engine"));
        assert_eq!(below_minimum(&skipped)[0], "AckOwned met no case");
    }
}
