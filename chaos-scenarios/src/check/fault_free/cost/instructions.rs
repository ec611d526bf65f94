//! Counts the instructions of each function in each phase of the workload, with valgrind's callgrind.
//!
//! A scan of 80 items adds little to the total cost of an operation. But the scanning function grows
//! a hundredfold between two sizes, so the functions are compared one by one. A function may also grow
//! abruptly once, for example when a tree gains a level, so a third size must confirm the growth.

use super::workload::{self, END_OF_PHASE};
use crate::check::fault_free::CheckReport;
use crate::input_file;
use sim::scenario::Architecture;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::process::Command;

const SIZES: [usize; 3] = [8, 80, 240];
/// A function is suspect if it grows by more than this factor from the first size to the second.
/// Linear growth gives 10, the comparisons in a search tree about 40, and quadratic growth 100.
const SUSPECT_GROWTH: u64 = 50;
/// A suspect fails if it grows by more than this factor from the second size to the third. Linear growth
/// gives 3, and quadratic growth 9.
const CONFIRMED_GROWTH: u64 = 6;
/// A function is ignored below this many instructions per operation at the second size.
const NOTICEABLE: u64 = 200;
/// Parts of the names of functions that only start to run at some size: the allocator's slow paths,
/// log compaction, and searches in the inner nodes of trees. A superlinear number of calls shows in their callers.
const IGNORED: [&str; 9] = [
    "mi_",
    "::partition_point",
    "::search_tree",
    "::binary_search_by",
    "::find_key_index",
    "shared_map::insert",
    ">::get::<",
    ">::get_mut",
    "Entry>>::pop_front",
];

/// The instructions that each function executed itself, by its name.
type InstructionProfile = BTreeMap<String, u64>;
/// The name and profile of each phase.
type PhaseProfiles = Vec<(String, InstructionProfile)>;

/// Runs the workload, and returns the name of each phase. Half of the operations are sequential, which
/// exposes scans in each turn. The others are concurrent, which exposes scans of pending requests.
pub(in crate::check::fault_free) fn run_workload(
    architecture: Architecture,
    size: usize,
) -> Vec<&'static str> {
    // Two nodes suffice: a third would run the same functions.
    workload::run(super::config(architecture, 2), size, size / 2).iter().map(|phase| phase.name).collect()
}

/// Profiles the workload. `workload` returns a command that prints the result of [`run_workload`] for a
/// size, line by line.
///
/// # Errors
/// If valgrind cannot run the command.
pub(in crate::check::fault_free) fn check(
    workload: impl Fn(usize) -> Result<Command, String>,
) -> Result<CheckReport, String> {
    compare(|size| profile(&workload(size)?))
}

fn compare(profile: impl Fn(usize) -> Result<PhaseProfiles, String>) -> Result<CheckReport, String> {
    let (small, medium) = (profile(SIZES[0])?, profile(SIZES[1])?);
    let count = |phases: &PhaseProfiles, phase: usize, function: &str| {
        phases[phase].1.get(function).copied().unwrap_or(0)
    };
    let mut lines = vec![format!("{:34}{:>12}{:>12}", "instructions at size", SIZES[0], SIZES[1])];
    let mut suspects = Vec::new();
    for (phase, (name, functions)) in medium.iter().enumerate() {
        let total = |functions: &InstructionProfile| functions.values().sum::<u64>();
        lines.push(format!("{name:34}{:>12}{:>12}", total(&small[phase].1), total(functions)));
        let grown = functions.iter().filter(|(function, instructions)| {
            **instructions
                > (SUSPECT_GROWTH * count(&small, phase, function)).max(NOTICEABLE * SIZES[1] as u64)
                && !IGNORED.iter().any(|part| function.contains(part))
        });
        suspects.extend(grown.map(|(function, _)| (phase, function)));
    }
    let large = if suspects.is_empty() { PhaseProfiles::new() } else { profile(SIZES[2])? };
    // Report the earliest failing phase, because later phases repeat its operations.
    let mut worst: Option<(Reverse<usize>, u64, String)> = None;
    for (phase, function) in suspects {
        let counts = [&small, &medium, &large].map(|phases| count(phases, phase, function));
        let finding = format!(
            "in '{}', {function} takes {counts:?} instructions at the sizes {SIZES:?}",
            medium[phase].0
        );
        lines.push(finding.clone());
        if counts[2] > CONFIRMED_GROWTH * counts[1] {
            worst =
                worst.max(Some((Reverse(phase), counts[2], format!("{finding}; expected linear growth"))));
        }
    }
    Ok(CheckReport { lines, violation: worst.map(|(.., violation)| violation) })
}

fn profile(workload: &Command) -> Result<PhaseProfiles, String> {
    let folder =
        tempfile::tempdir().map_err(|error| format!("cannot create a folder for profiles: {error}"))?;
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--quiet", "--compress-strings=no", "--dump-line=no"])
        .arg(format!("--dump-before={END_OF_PHASE}"))
        .arg(format!("--callgrind-out-file={}", folder.path().join("phase").display()))
        .arg(workload.get_program())
        .args(workload.get_args())
        .output()
        .map_err(|error| format!("cannot run valgrind: {error}"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(format!("valgrind ended with {}: {stderr}", output.status));
    }
    let names = String::from_utf8_lossy(&output.stdout);
    let phases = names.lines().zip(1..).map(|(name, number)| {
        let text = input_file::read(&folder.path().join(format!("phase.{number}")));
        text.map(|text| (name.to_owned(), parse(&text)))
            .map_err(|error| format!("no profile of '{name}': {error}"))
    });
    phases.collect()
}

/// Sums the cost lines of each `fn=` block in callgrind's output format.
fn parse(text: &str) -> InstructionProfile {
    let mut profile = InstructionProfile::new();
    let mut function = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(name) = line.strip_prefix("fn=") {
            // A suffix such as `'2` marks a recursive call.
            function = name
                .rsplit_once('\'')
                .filter(|(_, depth)| depth.parse::<u8>().is_ok())
                .map_or(name, |it| it.0);
        } else if line.starts_with("calls=") {
            // The next line is the inclusive cost of the callee.
            lines.next();
        } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first))
            && let Some(Ok(count)) = line.split(' ').nth(1).map(str::parse::<u64>)
        {
            *profile.entry(function.to_owned()).or_default() += count;
        }
    }
    profile
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_has_the_own_cost_of_each_function() {
        let text =
            "events: Ir\nfn=a\n0 5\ncfn=b\ncalls=1 0\n0 70\n+2 1\nfn=b\n0 30\nfn=b'2\n* 40\ntotals: 76\n";
        assert_eq!(parse(text), InstructionProfile::from([("a".to_owned(), 6), ("b".to_owned(), 70)]));
    }

    /// The violation of a phase with a large linear function, and a function `scan` of the given cost.
    fn violation(scan: fn(u64) -> u64) -> Option<String> {
        let report = compare(|size| {
            let costs = [("route", 100_000 * size as u64), ("scan", scan(size as u64))];
            Ok(vec![("publish".to_owned(), costs.map(|(name, cost)| (name.to_owned(), cost)).into())])
        });
        report.expect("no process runs").violation
    }

    #[test]
    fn a_quadratic_function_is_named_although_the_total_is_almost_linear() {
        assert_eq!(violation(|size| 500 * size), None);
        let violation = violation(|size| 5 * size * size).expect("the scan is quadratic");
        assert!(violation.starts_with("in 'publish', scan takes [320, 32000, 288000] "), "{violation}");
    }

    #[test]
    fn a_linear_function_that_starts_at_some_size_passes() {
        assert_eq!(violation(|size| if size < 32 { 0 } else { 900 * size }), None);
    }
}
