//! Counts the cases that the running checker judges or exempts.
//! [`CaseCounts`](crate::checkers::cases::CaseCounts) reads the counts.

use crate::coverage::Coverage;
use std::cell::RefCell;

/// The outcome label of a case that a checker verified. A skipped case is labelled with the name of its
/// exemption instead.
pub(crate) const JUDGED: &str = "judged";

/// The label under which a run is counted if a checker skips the whole run.
pub(crate) const RUNS: &str = "whole runs";

/// The running checker's counters. Each holds the kind of case (such as deliveries), the outcome (an
/// exemption's name or [`JUDGED`]), and the number of such cases.
#[derive(Debug, Default)]
pub(crate) struct CaseCounter(RefCell<Vec<(&'static str, &'static str, u64)>>);

impl CaseCounter {
    /// Counts one case for the running checker. Returns `true` if the case has no exemption and must be verified.
    pub(crate) fn count_one(&self, kind: &'static str, exemption: Option<&'static str>) -> bool {
        self.count(kind, exemption, 1);
        exemption.is_none()
    }

    /// Counts one case, such as a delivery, that the running checker has verified.
    pub(crate) fn judged(&self, kind: &'static str) {
        self.count(kind, None, 1);
    }

    /// Counts one case, such as a delivery, that the running checker skips because of `exemption`.
    pub(crate) fn exempt(&self, kind: &'static str, exemption: &'static str) {
        self.count(kind, Some(exemption), 1);
    }

    /// Counts a run that the checker skips.
    pub(crate) fn exempt_run(&self, exemption: &'static str) {
        self.exempt(RUNS, exemption);
    }

    /// Adds `cases` to the running checker's counter for `kind`: as skipped if there is an `exemption`, otherwise
    /// as verified.
    pub(crate) fn count(&self, kind: &'static str, exemption: Option<&'static str>, cases: usize) {
        let outcome = exemption.unwrap_or(JUDGED);
        let mut counts = self.0.borrow_mut();
        // Labels are compared by address for speed. `record` merges equal labels that have different
        // addresses.
        match counts.iter_mut().find(|known| std::ptr::eq(known.0, kind) && std::ptr::eq(known.1, outcome)) {
            Some(known) => known.2 += cases as u64,
            None => counts.push((kind, outcome, cases as u64)),
        }
    }

    /// Runs `check`, and stores in `coverage`, under the name `checker`, how many cases it verified or
    /// exempted.
    pub(crate) fn record<T>(&self, checker: &str, coverage: &mut Coverage, check: impl FnOnce() -> T) -> T {
        self.0.take();
        let result = check();
        for (kind, outcome, cases) in self.0.take().into_iter().filter(|(.., cases)| *cases > 0) {
            let outcomes = coverage.cases.entry(format!("{checker}: {kind}")).or_default();
            *outcomes.entry(outcome.to_owned()).or_default() += cases;
        }
        result
    }
}
