//! Checks that the generated parts of pages in `docs/` match the code.
//! `UPDATE_DOCS=1 cargo test -p chaos-scenarios --test integration documents::` writes them anew.

mod exemptions;

mod promised;
mod study;

use chaos_scenarios::check::architectures;
use chaos_scenarios::check::checkers;

use chaos_scenarios::explain::diagram;
use chaos_scenarios::explain::labels::label;
use chaos_scenarios::generate::families;

use sim::scenario::FaultKind;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

/// Checks that a generated part of a page, between two marks, matches the code.
fn hold(page: &str, mark: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    let text = std::fs::read_to_string(&path).expect("the page is there");
    let (begin, end) = (format!("<!-- {mark}: begin -->\n"), format!("<!-- {mark}: end -->"));
    let from = text.find(&begin).expect("the page has the mark of the beginning") + begin.len();
    let to = text.find(&end).expect("the page has the mark of the end");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        let updated = [&text[..from], generated, &text[to..]].concat();
        std::fs::write(&path, updated).expect("the page can be written");
    } else {
        assert_eq!(
            &text[from..to],
            generated,
            "docs/{page} is out of date; run this test with UPDATE_DOCS=1"
        );
    }
}

/// The output of `chaos`, run in the root of the repository.
fn chaos(arguments: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let output = command.args(arguments.split(' ')).current_dir(root).output().expect("chaos starts");
    let text = String::from_utf8(output.stdout).expect("the output is UTF-8");
    // Leave out the commit, which differs each time.
    let lines = text.lines().map(|line| line.split("   (at ").next().unwrap_or_default());
    lines.map(|line| format!("{line}\n")).collect()
}

#[test]
fn the_page_about_chaos_shows_what_its_commands_print() {
    let mut text = String::from("```console\n");
    let mut show = |arguments: &str, lines: usize| {
        let printed = chaos(arguments);
        let skipped = printed.lines().count().saturating_sub(lines);
        let _ = writeln!(text, "$ cargo run --release --bin chaos -- {arguments}");
        text.push_str(if skipped > 0 { "...\n" } else { "" });
        // The README shows the numbered records, and the other violations repeat the first.
        let is_elided = |line: &str| {
            line.get(4..6) == Some(". ") || line.starts_with("invariant ") || line.starts_with("also ")
        };
        for line in printed.lines().skip(skipped).map(|line| if is_elided(line) { "..." } else { line }) {
            if !(matches!(line, "" | "...") && text.ends_with("...\n")) {
                let _ = writeln!(text, "{line}");
            }
        }
    };
    show("run --scenario queued-at-crash --seeded-bug early-acknowledgement --from 5 --until-failure", 1);
    show("shrink queued-at-crash 5 --seeded-bug early-acknowledgement", usize::MAX);
    show("why target/findings/queued-at-crash-5/run.json --points 5", 23);
    text.push_str("```\n");
    assert!(text.contains("first: queued-at-crash 5:"), "the page shrinks another seed than it finds");
    assert!(text.contains("the failure is decided between"), "the page shows no decisive moment");
    hold("guide/chaos.md", "a seeded bug", &text);
}

#[test]
fn the_page_of_invariants_lists_every_checker() {
    let mut table = String::from("| # | name | invariant | clause |\n|---|---|---|---|\n");
    for checker in checkers::ALL {
        let _ = writeln!(
            table,
            "| {} | {} | {} | {} |",
            checker.number, checker.name, checker.statement, checker.clause
        );
    }
    hold("reference/invariants.md", "checkers", &table);
    hold("reference/invariants.md", "exemptions", &exemptions::markdown());
}

#[test]
fn the_page_of_the_simulation_lists_every_fault() {
    let stories = families::ALL.iter().chain(families::cluster::all());
    let scenarios = stories
        .flat_map(|story| (0..if story.is_guided() { 4 } else { 60 }).map(|seed| story.scenario(seed)));
    let faults = scenarios.flat_map(|scenario| scenario.faults);
    let known: BTreeMap<&str, &str> = faults.map(|fault| (fault.kind.name(), fault.kind.about())).collect();
    assert_eq!(
        known.keys().copied().collect::<Vec<_>>(),
        FaultKind::ALL_NAMES,
        "each fault kind occurs in a scenario, and is listed in `ALL_NAMES`"
    );
    let mut table = String::from("| fault | while it lasts |\n|---|---|\n");
    for (name, about) in known {
        let printed = label(name);
        let key = if printed == name { String::new() } else { format!(" (in JSON: `{name}`)") };
        let _ = writeln!(table, "| {printed}{key} | {about} |");
    }
    hold("internals/simulation.md", "faults", &table);
}

#[test]
fn the_page_of_the_simulation_lists_every_cluster_scenario() {
    let mut table = String::from("| scenario family | failure | origin |\n|---|---|---|\n");
    for story in families::cluster::all().iter().filter(|story| !story.name.starts_with("cluster/")) {
        let _ = writeln!(table, "| `{}` | {} | {} |", story.name, story.about, story.source);
    }
    hold("internals/simulation.md", "cluster families", &table);
}

#[test]
fn the_page_of_the_simulation_lists_every_single_node_scenario() {
    let mut table = String::from("| scenario family | failure | origin |\n|---|---|---|\n");
    for story in families::ALL {
        let _ = writeln!(table, "| `{}` | {} | {} |", story.name, story.about, story.source);
    }
    hold("internals/simulation.md", "families", &table);
}

#[test]
fn the_page_of_publishing_shows_an_exchange_as_it_is() {
    hold("internals/publish.md", "diagram", &diagram::exchange(0));
}

#[test]
fn the_page_of_architectures_says_what_each_cannot_do() {
    let mut table = String::from("| limitation | architectures | exempt invariants |\n|---|---|---|\n");
    let mut told = Vec::new();
    for shortcoming in architectures::ALL.iter().flat_map(|architecture| architecture.shortcomings) {
        if told.contains(&shortcoming) {
            continue;
        }
        told.push(shortcoming);
        let has = architectures::ALL.iter().filter(|one| one.shortcomings.contains(shortcoming));
        let names: Vec<String> = has.map(|one| format!("`{}`", one.name)).collect();
        let breaks = checkers::ALL.iter().filter(|checker| shortcoming.breaks.contains(&checker.number));
        let breaks: Vec<&str> = breaks.map(|checker| checker.name).collect();
        let _ = writeln!(table, "| {} | {} | {} |", shortcoming.what, names.join(", "), breaks.join(", "));
    }
    hold("report/architectures.md", "shortcomings", &table);
}
