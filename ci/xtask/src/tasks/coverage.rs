//! `cargo xtask coverage`: the line coverage of the core under the simulator's campaigns alone.

use crate::campaign::Summary;
use crate::error::{Error, Result};
use crate::process::{self, CommandExt};
use crate::sandbox::BuildSandbox;
use crate::search::SearchStage;
use crate::{args, cargo, files, markdown};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) const HELP: &str = "\
Measures the line coverage of broker-core under the campaigns alone.

Usage: ci/coverage [SEEDS]

Runs SEEDS (default: 1000) single-node and cluster seeds, and a tenth as many of each other
architecture, in an instrumented build. Prints a table by file and the functions that never ran.
target/coverage/report.md has the same text, and target/coverage/lines.txt the annotated sources.

Needs llvm-cov and llvm-profdata of the LLVM version that `rustc -vV` prints: from `rustup
component add llvm-tools`, or as llvm-cov-VERSION and llvm-profdata-VERSION on the PATH.";

const CORE: &str = "broker-core/src/";
const OTHER_ARCHITECTURES: [&str; 6] =
    ["flooding", "flooding-memory", "routes", "routes-refusing", "single-log", "tree"];

/// A rustc wrapper that adds coverage instrumentation to the broker core, the simulator (which instantiates
/// the core's generic and inline functions) and the executable (which writes the profile). Dependencies are
/// not instrumented, so that their build is reused. Optimisation is reduced, because a fully optimised build
/// would take longer than the campaigns.
const RUSTC_WRAPPER: &str = r#"#!/bin/sh
case "$CARGO_CRATE_NAME" in
broker_core | sim | chaos) exec "$@" -C instrument-coverage -C opt-level=1 ;;
chaos_checkers) exec "$@" -C opt-level=1 ;;
esac
exec "$@"
"#;

/// Execution counts by line number.
#[derive(Debug, Default, PartialEq)]
struct FileCoverage {
    lines: BTreeMap<usize, u64>,
    /// Execution counts of functions, keyed by first line and summed over generic instantiations.
    functions: BTreeMap<usize, u64>,
}

pub(super) fn run(args: &[String]) -> Result<()> {
    let [seeds] = args::positional(args)?;
    let seeds: u64 = seeds.map_or(Ok(1000), |seeds| args::number("SEEDS", seeds))?;
    let (profdata, cov) = (llvm_tool("llvm-profdata")?, llvm_tool("llvm-cov")?);
    let sandbox = BuildSandbox::with_rustc_wrapper("coverage", RUSTC_WRAPPER)?;
    sandbox.reset()?;
    let chaos = sandbox.build(cargo::chaos())?;

    let (profiles, merged) = (sandbox.file("profiles"), sandbox.file("merged.profdata"));
    files::remove_dir(&profiles)?;
    let mut stages = vec![SearchStage::new(&["--cluster"], 0..seeds), SearchStage::new(&[], 0..seeds)];
    stages.extend(
        OTHER_ARCHITECTURES.map(|name| SearchStage::new(&["--architecture", name], 0..seeds.div_ceil(10))),
    );
    // LLVM's coverage counters are not atomic, so each campaign runs on one thread.
    let summaries = process::parallel_map(&stages, |stage| {
        let mut campaign = Command::new(&chaos);
        let output = campaign
            .args(stage.arguments())
            .env("LLVM_PROFILE_FILE", profiles.join("%p.profraw"))
            .capture()?;
        match Summary::parse(output.last_line()) {
            Some(_) => Ok(format!("- `chaos {}`: {}\n", stage.arguments().join(" "), output.last_line())),
            None => Err(output.into_error()),
        }
    })?;

    Command::new(profdata)
        .args(["merge", "--sparse", "-o"])
        .arg(&merged)
        .args(files::list(&profiles)?)
        .run()?;
    let llvm_cov = |arguments: &[&str]| {
        let mut command = sandbox.enter(Command::new(&cov));
        command.args(arguments).arg("--instr-profile").args([&merged, &chaos]).arg(CORE).read()
    };
    files::write(sandbox.file("lines.txt"), llvm_cov(&["show", "--show-instantiations=false"])?)?;
    let coverage = parse_lcov(&llvm_cov(&["export", "--format=lcov"])?);
    if coverage.is_empty() {
        return Err(Error::format("llvm-cov export", format!("no file in {CORE}")));
    }
    let mut report = format!("{}\n{}\nFunctions that never ran:\n\n", summaries.concat(), table(&coverage));
    for (file, counts) in &coverage {
        let source = files::read(Path::new(CORE).join(file))?;
        let names = uncovered_functions(counts, &source);
        if !names.is_empty() {
            report += &format!("- `{file}`: {}\n", names.join(", "));
        }
    }
    print!("{report}");
    files::write(sandbox.file("report.md"), report)
}

/// Finds a program of the LLVM version that the compiler uses. Other versions cannot read its profiles.
fn llvm_tool(name: &str) -> Result<PathBuf> {
    let rustc = |argument| Command::new("rustc").arg(argument).read();
    let about = rustc("-vV")?;
    let major = about.lines().find_map(|line| line.strip_prefix("LLVM version: ")?.split('.').next());
    let major = major.ok_or_else(|| Error::format("rustc -vV", "no LLVM version"))?;
    let of_rustup = Path::new(rustc("--print=target-libdir")?.trim_end()).with_file_name("bin").join(name);
    [of_rustup, format!("{name}-{major}").into()]
        .into_iter()
        .find(|path| process::is_installed(path))
        .ok_or_else(|| {
            Error::Usage(format!(
                "{name}-{major} is missing; run `rustup component add llvm-tools`, or install LLVM {major}"
            ))
        })
}

/// The files of the core in an LCOV tracefile, by their paths below [`CORE`].
fn parse_lcov(tracefile: &str) -> BTreeMap<String, FileCoverage> {
    let parse_record = |record: &str| {
        let (mut file, mut coverage, mut first_lines) = (None, FileCoverage::default(), BTreeMap::new());
        for (key, value) in record.lines().filter_map(|line| line.split_once(':')) {
            match (key, value.split_once(',')) {
                ("SF", _) => file = Some(value.rsplit_once(CORE)?.1.to_owned()),
                ("FN", Some((line, symbol))) => {
                    first_lines.insert(symbol, line.parse().ok()?);
                }
                ("FNDA", Some((count, symbol))) => {
                    *coverage.functions.entry(*first_lines.get(symbol)?).or_default() +=
                        count.parse::<u64>().ok()?;
                }
                ("DA", Some((line, count))) => {
                    coverage.lines.insert(line.parse().ok()?, count.parse().ok()?);
                }
                _ => {}
            }
        }
        Some((file?, coverage))
    };
    tracefile.split("end_of_record").filter_map(parse_record).collect()
}

/// Formats the coverage table: the total first, then the files in descending order of uncovered lines.
fn table(coverage: &BTreeMap<String, FileCoverage>) -> String {
    let uncovered = |file: &FileCoverage| file.lines.values().filter(|count| **count == 0).count();
    let mut rows: Vec<_> =
        coverage.iter().map(|(name, file)| (name.as_str(), file.lines.len(), uncovered(file))).collect();
    rows.sort_by_key(|(_, _, uncovered)| Reverse(*uncovered));
    rows.insert(0, ("all", rows.iter().map(|row| row.1).sum(), rows.iter().map(|row| row.2).sum()));
    let mut table = "| file | lines | uncovered | covered |\n|---|---:|---:|---:|\n".to_owned();
    for (name, lines, uncovered) in rows {
        let percent = format!("{:.1} %", 100.0 * (lines - uncovered) as f64 / lines.max(1) as f64);
        table += &(markdown::row(&[name, &lines.to_string(), &uncovered.to_string(), &percent]) + "\n");
    }
    table
}

/// The names of the functions that never ran. Closures and derived functions have no `fn` in their first
/// line.
fn uncovered_functions<'a>(coverage: &FileCoverage, source: &'a str) -> Vec<&'a str> {
    let lines: Vec<&str> = source.lines().collect();
    let uncovered = coverage.functions.iter().filter(|(_, count)| **count == 0);
    uncovered
        .filter_map(|(line, _)| {
            lines.get(line.checked_sub(1)?)?.split_once("fn ")?.1.split(['(', '<']).next()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACEFILE: &str = "SF:/t/broker-core/src/a.rs\nFN:1,_Rused_u8\nFN:1,_Rused_u16\nFN:2,_Runused\nFN:3,_Rclosure\n\
                             FNDA:0,_Rused_u8\nFNDA:5,_Rused_u16\nFNDA:0,_Runused\nFNDA:0,_Rclosure\n\
                             DA:1,5\nDA:2,0\nDA:3,0\nDA:4,1\nend_of_record\n\
                             SF:/t/sim/src/b.rs\nDA:1,0\nend_of_record\n";

    #[test]
    fn a_function_is_uncovered_if_no_instantiation_ran() {
        let source = "fn used<T>() {}\npub(crate) fn unused<T>(t: T) {\n    || ();\n}\n";
        assert_eq!(uncovered_functions(&parse_lcov(TRACEFILE)["a.rs"], source), ["unused"]);
    }

    #[test]
    fn only_lines_of_the_core_are_counted() {
        assert!(
            table(&parse_lcov(TRACEFILE)).ends_with("| all | 4 | 2 | 50.0 % |\n| a.rs | 4 | 2 | 50.0 % |\n")
        );
    }
}
