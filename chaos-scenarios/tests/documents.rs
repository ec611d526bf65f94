//! Checks that the generated parts of `docs/`, and the catalogues of `chaos list`, match the code.
//! `UPDATE_DOCS=1 cargo test --test integration documents::` writes them anew.

mod catalogues;
mod promised;
mod study;

use chaos_scenarios::check::{architectures, checkers};
use chaos_scenarios::explain::diagram;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

/// The root of the repository.
fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.as_ref().display()))
}

/// Checks that a generated file matches the code.
fn hold_file(path: &Path, expected: &str) {
    let stored = std::fs::read_to_string(path).unwrap_or_default();
    if stored != expected && std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(path, expected).expect("the file is writable");
    }
    let (path, difference) =
        (path.display(), stored.lines().zip(expected.lines()).find(|(old, new)| old != new));
    assert!(stored == expected, "{path} is out of date; run this test with UPDATE_DOCS=1: {difference:#?}");
}

/// Checks that a generated part of a page, between two marks, matches the code.
fn hold(page: &str, mark: &str, generated: &str) {
    let path = root().join("docs").join(page);
    let text = read(&path);
    let (begin, end) = (format!("<!-- {mark}: begin -->\n"), format!("<!-- {mark}: end -->"));
    let from = text.find(&begin).expect("the page has the begin marker") + begin.len();
    let to = text.find(&end).expect("the page has the end marker");
    hold_file(&path, &[&text[..from], generated, &text[to..]].concat());
}

/// The exit status and the standard output of `chaos`, run in the root of the repository.
pub(crate) fn chaos(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let output = command.args(arguments).current_dir(root()).output().expect("chaos starts");
    let text = String::from_utf8(output.stdout).expect("the output is UTF-8");
    // Leave out the commit, which differs each time.
    let lines = text.lines().map(|line| line.split("   (at ").next().unwrap_or_default());
    (output.status.code(), lines.map(|line| format!("{line}\n")).collect())
}

#[test]
fn the_page_about_chaos_shows_what_its_commands_print() {
    let mut text = String::from("```console\n");
    let mut show = |arguments: &str, lines: usize| {
        let (_, printed) = chaos(&arguments.split(' ').collect::<Vec<_>>());
        let skipped = printed.lines().count().saturating_sub(lines);
        let _ = writeln!(text, "$ cargo run --bin chaos -- {arguments}");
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
    assert!(
        text.contains("first: queued-at-crash 5:"),
        "the page must shrink the seed that its campaign finds"
    );
    assert!(
        text.contains("the failure is decided between"),
        "`chaos why` must find the decisive time window"
    );
    hold("reference/failure-reports.md", "a seeded bug", &text);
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
}

#[test]
fn the_page_of_publishing_shows_an_exchange_as_it_is() {
    hold("internals/publish.md", "diagram", &diagram::exchange());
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
