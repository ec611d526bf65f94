//! Pairwise coverage: the number of cluster runs in which a feature took effect together with another
//! feature, or with a class of faults.
//!
//! A run stores its effects in its [`Coverage`]. A campaign's summary expands them into pairs, whose counts
//! add up when summaries are merged.
//!
//! An enabled option does not count; the history or a marker must show its effect. A fault counts once it is
//! injected, but a crash, a disk error, a full disk or a damaged segment must also be noticed.
//!
//! Tests require an entry for each addition to the broker or the simulator:
//!
//! | addition | needs |
//! |---|---|
//! | an option outside the runtime's sections, `[[acl]]` and `[[bridge]]` | a row in `features.rs` |
//! | a feature | a trait in `generate/generator/traits`, with an effect in about three dense runs of ten |
//! | a fault | a class in `faults.rs`, and a trait |
//! | a setting of simulated nodes or clients | a trait that varies it |
//! | a reserved topic or client identifier | a family and a checker, or a reason, in `tests/reserved_names.rs` |

mod evidence;
mod faults;
mod features;

pub use features::{BrokerFeature, FEATURES};

use super::first_site;
use chaos_checkers::coverage::Coverage;
use chaos_checkers::model::Model;
use evidence::RunEvidence;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The number of runs that each pair needs in a campaign of 1,500 seeds.
pub(crate) const RUNS_MIN: u64 = 5;

/// The most pairs below [`RUNS_MIN`] that a summary lists.
const LISTED_MAX: usize = 40;

/// The number of columns in each block of the matrix.
const COLUMNS: usize = 16;

/// Stores the features and fault classes that took effect in a run, which has reached `coverage_points`. A
/// run counts only if it has a replicated cluster that all checkers judge.
pub(super) fn record(
    model: &Model<'_>,
    coverage_points: &BTreeMap<&'static str, u32>,
    coverage: &mut Coverage,
) {
    let scenario = model.scenario;
    let is_judged = scenario.bridge_count() == 0 || first_site::incoming_roots(scenario).is_some();
    if !scenario.has_leaders() || !is_judged {
        return;
    }
    let run = RunEvidence::new(model, coverage_points);
    let features = FEATURES.iter().filter(|feature| (feature.took_effect)(&run));
    let names = features.map(|feature| feature.name).chain(faults::effective(&run));
    coverage.effects = names.map(|name| (name.to_owned(), 1)).collect();
}

/// Adds the pairs of one `run` to `total`.
pub(crate) fn count(run: &Coverage, total: &mut Coverage) {
    for (index, first) in run.effects.keys().enumerate() {
        let row = total.pairs.entry(first.clone()).or_default();
        for second in run.effects.keys().skip(index) {
            *row.entry(second.clone()).or_default() += 1;
        }
    }
}

/// The number of runs in which both `one` and `other` took effect.
pub fn runs(coverage: &Coverage, one: &str, other: &str) -> u64 {
    let row = coverage.pairs.get(one.min(other));
    row.and_then(|row| row.get(one.max(other))).copied().unwrap_or(0)
}

/// The features, and then the fault classes.
fn names() -> impl Iterator<Item = &'static str> {
    FEATURES.iter().map(|feature| feature.name).chain(faults::CLASSES)
}

/// Each feature with each later feature that it can be combined with, and with each fault class.
fn all() -> impl Iterator<Item = [&'static str; 2]> {
    let features = FEATURES.iter().enumerate();
    features
        .flat_map(|(index, feature)| names().skip(index + 1).map(|other| [feature.name, other]))
        .filter(|pair| !features::EXCLUSIVE.contains(pair))
}

/// The pairs that fewer than `RUNS_MIN` runs reached.
pub fn missing(coverage: &Coverage) -> Vec<[&'static str; 2]> {
    all().filter(|[one, other]| runs(coverage, one, other) < RUNS_MIN).collect()
}

/// The number of pairs that have enough runs, and a list of the others, which is shortened unless
/// `lists_all`. Empty if no run counts.
pub(crate) fn describe(coverage: &Coverage, lists_all: bool) -> String {
    if coverage.effects.is_empty() {
        return String::new();
    }
    let (mut missing, total) = (missing(coverage), all().count());
    let mut text = format!(
        "\n{} of {total} pairs of features and faults took effect together in at least {RUNS_MIN} runs\n",
        total - missing.len()
    );
    let mut lines = Vec::new();
    for name in names().filter(|name| runs(coverage, name, name) < RUNS_MIN) {
        missing.retain(|pair| !pair.contains(&name));
        lines.push((runs(coverage, name, name), format!("{name} + any other")));
    }
    lines.extend(missing.iter().map(|[one, other]| (runs(coverage, one, other), format!("{one} + {other}"))));
    // Writing to a string cannot fail.
    for (count, pair) in lines.iter().take(if lists_all { lines.len() } else { LISTED_MAX }) {
        let _ = writeln!(text, "{count:>8}  {pair}");
    }
    if !lists_all && lines.len() > LISTED_MAX {
        let _ = writeln!(text, "and {} more; --pairs prints all counts", lines.len() - LISTED_MAX);
    }
    text
}

/// The runs of all pairs, as the lower half of a matrix, in blocks that fit a terminal.
pub(crate) fn matrix(coverage: &Coverage) -> String {
    if coverage.effects.is_empty() {
        return "\nno pairs: they are counted for simulated clusters, as in `chaos run --cluster`\n"
            .to_owned();
    }
    let mut text = format!(
        "\nruns in which both took effect; columns are numbered like rows; * marks fewer than {RUNS_MIN}\n"
    );
    let rows: Vec<(usize, &str)> = (1..).zip(names()).collect();
    // Writing to a string cannot fail.
    for columns in rows[..FEATURES.len()].chunks(COLUMNS) {
        let heading: String = columns.iter().map(|(number, _)| format!(" {number:>4}")).collect();
        let _ = writeln!(text, "\n{:30}{heading}", "");
        for (number, name) in &rows[columns[0].0 - 1..] {
            let _ = write!(text, "{number:>3} {name:<26}");
            for (_, other) in columns.iter().filter(|(column, _)| column <= number) {
                let _ = match runs(coverage, name, other) {
                    0 if features::EXCLUSIVE.contains(&[*other, *name]) => write!(text, "    -"),
                    count @ ..RUNS_MIN => write!(text, "   *{count}"),
                    count @ ..10_000 => write!(text, " {count:>4}"),
                    count => write!(text, " {:>3}k", count / 1_000),
                };
            }
            text.push('\n');
        }
    }
    text
}
