//! Formats the results of `ci/seeded-bugs`.

use super::DetectionResult;
use super::plan::is_general;
use crate::campaign::FailedSeed;
use crate::markdown;
use crate::results::SeededBugResults;
use crate::search::SearchResult;
use std::collections::BTreeMap;

fn seeds(result: &SearchResult) -> String {
    format!("{}{}", if result.failure.is_some() { "" } else { "not in " }, result.seeds)
}

pub(super) fn progress_line(measurement: &DetectionResult<'_>) -> String {
    let name = &measurement.bug.name;
    match &measurement.search {
        Err(error) => format!("{name:<45} {error}"),
        Ok((_, result)) => {
            let violated = result.failure.as_ref().map_or("", |failure| &failure.violated);
            format!("{name:<45} {} seeds: {violated}{}", seeds(result), result.warning_lines())
        }
    }
}

/// A table of all results, followed by the warnings and the commands that explain the failures.
pub(super) fn table(measurements: &[DetectionResult<'_>]) -> String {
    let mut table = "| seeded bug | seeds | CPU seconds | failing run | first line of the report |\n\
                     |---|---:|---:|---|---|\n"
        .to_owned();
    let (mut warnings, mut commands) = (String::new(), String::new());
    for measurement in measurements {
        let name = &measurement.bug.name;
        let row = match &measurement.search {
            Err(error) => markdown::row(&[name, "", "", "", &format!("**{error}**")]),
            Ok((subject, result)) => {
                warnings.extend(result.warnings.iter().map(|warning| format!("- {name}: {warning}\n")));
                let run = result.failure.as_ref().map(FailedSeed::run);
                let is_replayable =
                    result.failure.as_ref().is_some_and(|failure| !failure.is_campaign_wide());
                if let Some(run) = run.as_ref().filter(|_| is_replayable) {
                    commands += &format!("    {} shrink {run}  # {name}\n", subject.command_line());
                }
                let cpu = format!("{:.1}", result.cpu.as_secs_f64());
                markdown::row(&[name, &seeds(result), &cpu, &run.unwrap_or_default(), &result.report])
            }
        };
        table += &(row + "\n");
    }
    let caught = measurements.iter().filter(|measurement| measurement.is_caught_by_a_seed()).count();
    let invalid = measurements.iter().filter(|measurement| measurement.search.is_err()).count();
    let missed = measurements.len() - caught - invalid;
    let total = format!("{caught} caught, {missed} not caught, {invalid} do not apply or compile.\n");
    let parts = [table, total, warnings, commands];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// A table of the targeted (non-swarm) scenario families that caught these seeded bugs in the recorded
/// results. For each family, it lists the bugs that the randomized swarm families missed in this run.
pub(super) fn named_families(measurements: &[DetectionResult<'_>], recorded: &SeededBugResults) -> String {
    let mut families: BTreeMap<&str, Vec<&DetectionResult<'_>>> = BTreeMap::new();
    for measurement in measurements {
        if let Some((_, family)) =
            recorded.detection(&measurement.bug.name).filter(|(_, name)| !is_general(name))
        {
            families.entry(family).or_default().push(measurement);
        }
    }
    if families.is_empty() {
        return String::new();
    }
    let mut table =
        "\n| named family | seeded bugs that it caught first | missed by the general families |\n|---|---:|---|\n"
            .to_owned();
    for (family, bugs) in families {
        let missed = bugs.iter().filter(|measurement| !measurement.is_caught_by_a_seed());
        let missed: Vec<&str> = missed.map(|measurement| measurement.bug.name.as_str()).collect();
        let missed = if missed.is_empty() { "none".to_owned() } else { missed.join(", ") };
        table += &(markdown::row(&[family, &bugs.len().to_string(), &missed]) + "\n");
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::caught;
    use crate::search::BuggyProgram;
    use crate::seeded_bug::SeededBug;
    use std::path::Path;
    use std::time::Duration;

    #[test]
    fn caught_missed_and_invalid_patches_are_reported() {
        let bugs = ["a", "b", "c"].map(|name| SeededBug::parse(Path::new(name), ""));
        let searched = |failure: Option<FailedSeed>| {
            let subject =
                BuggyProgram { chaos: "chaos".into(), switch: Some("4".into()), baseline: "chaos".into() };
            let report = failure.iter().map(|_| "PublishOrder: 2 before 1").collect();
            let cpu = Duration::from_millis(1_500);
            Ok((subject, SearchResult { seeds: 7, cpu, failure, report, warnings: Vec::new() }))
        };
        let failure = FailedSeed { scenario: "swarm".into(), seed: 6, violated: "PublishOrder".into() };
        let searches = [searched(Some(failure)), searched(None), Err("does not apply".to_owned())];
        let measurements: Vec<_> = (bugs.iter().zip(searches))
            .map(|(bug, search)| DetectionResult { bug, search, judged: None, is_required: false })
            .collect();

        let expected = "| a | 7 | 1.5 | swarm 6 | PublishOrder: 2 before 1 |\n\
                        | b | not in 7 | 1.5 |  |  |\n\
                        | c |  |  |  | **does not apply** |\n\n\
                        1 caught, 1 not caught, 1 do not apply or compile.\n\n    \
                        QUORATE_CHANGE=4 chaos shrink swarm 6  # a\n";
        assert!(table(&measurements).ends_with(expected), "{}", table(&measurements));
        assert!(
            measurements[2].outcome().is_required,
            "a patch that does not apply must fail the task even with --sample"
        );

        let recorded = caught(&[("a", 1, "x"), ("b", 1, "y"), ("c", 1, "swarm")]);
        assert!(named_families(&measurements, &recorded).ends_with("|\n| x | 1 | none |\n| y | 1 | b |\n"));
    }
}
