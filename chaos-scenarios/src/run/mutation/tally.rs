//! The results of a mutation campaign.

use super::{MUTATIONS, Mutant, Mutation};
use crate::check::trial::TrialResult;
use crate::run::campaign::PlannedRun;
use crate::run::engines::Engine;
use crate::run::report;
use quorate_common::table::{Column, Table};
use std::collections::BTreeMap;
use std::fmt;

/// The numbers of rejected and surviving mutants.
#[derive(Debug, Default)]
pub struct MutantTally {
    /// By mutation, and by the reason why the mutants are allowed.
    counts: BTreeMap<(&'static str, Option<&'static str>), MutantCount>,
    /// The mutants that break a guarantee, but that no checker has rejected.
    survivors: Vec<String>,
    /// The runs that fail without a mutation.
    failed_runs: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct MutantCount {
    mutants: u64,
    rejected: u64,
}

impl MutantCount {
    fn plus(self, other: MutantCount) -> MutantCount {
        MutantCount { mutants: self.mutants + other.mutants, rejected: self.rejected + other.rejected }
    }

    fn percent(self) -> Option<f64> {
        (self.mutants > 0).then(|| 100.0 * self.rejected as f64 / self.mutants as f64)
    }

    fn row(self, name: &str) -> [String; 4] {
        let share = self.percent().map_or("-".to_owned(), |percent| format!("{percent:.2} %"));
        [name.to_owned(), self.mutants.to_string(), self.rejected.to_string(), share]
    }
}

impl MutantTally {
    /// The percentage of rejected mutants, among those that break a guarantee. `None` if there are none.
    pub fn rejected_percent(&self) -> Option<f64> {
        self.total().percent()
    }

    /// Whether a run has failed without a mutation.
    pub fn has_failed_run(&self) -> bool {
        !self.failed_runs.is_empty()
    }

    pub(super) fn add(&mut self, task: &PlannedRun, mutation: &Mutation, mutant: &Mutant, is_rejected: bool) {
        let count = self.counts.entry((mutation.name, mutant.allowance)).or_default();
        *count = count.plus(MutantCount { mutants: 1, rejected: is_rejected.into() });
        if !is_rejected && mutant.allowance.is_none() {
            self.survivors.push(format!(
                "chaos replay {} {}: {}: {}",
                task.family.name, task.seed, mutation.name, mutant.description
            ));
        }
    }

    pub(super) fn add_failed_run(&mut self, trial: &TrialResult) {
        self.failed_runs.push(report::failure(Engine::Des, trial, ""));
    }

    pub(super) fn merge(&mut self, other: MutantTally) {
        for (key, added) in other.counts {
            let count = self.counts.entry(key).or_default();
            *count = count.plus(added);
        }
        self.survivors.extend(other.survivors);
        self.failed_runs.extend(other.failed_runs);
    }

    fn forbidden(&self, mutation: &Mutation) -> MutantCount {
        self.counts.get(&(mutation.name, None)).copied().unwrap_or_default()
    }

    fn total(&self) -> MutantCount {
        MUTATIONS
            .iter()
            .map(|mutation| self.forbidden(mutation))
            .fold(MutantCount::default(), MutantCount::plus)
    }
}

fn table(heading: &str, rows: impl Iterator<Item = [String; 4]>) -> String {
    let header = [heading, "mutants", "rejected", "share"].map(str::to_owned);
    Table::new(&[Column::LEFT, Column::RIGHT], [header].into_iter().chain(rows)).text()
}

impl fmt::Display for MutantTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [
            ("survivors (--history shows the original run)", &self.survivors),
            ("runs that fail without a mutation", &self.failed_runs),
        ];
        for (heading, lines) in lists.into_iter().filter(|(_, lines)| !lines.is_empty()) {
            writeln!(f, "{heading}:\n  {}\n", lines.join("\n  "))?;
        }
        let allowed = (self.counts.iter())
            .filter_map(|(&(name, allowance), count)| Some(count.row(&format!("{name}: {}", allowance?))));
        writeln!(f, "{}", table("not counted, because MQTT or the README may allow them", allowed))?;
        let forbidden = MUTATIONS.iter().map(|mutation| self.forbidden(mutation).row(mutation.name));
        write!(f, "{}", table("mutants that break a guarantee", forbidden.chain([self.total().row("total")])))
    }
}
