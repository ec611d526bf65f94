//! `cargo xtask torture`: runs `chaos torture` against other brokers and records the results.

use super::Task;
use crate::error::{Error, Result};
use crate::process::{self, CommandExt};
use crate::{args, cargo, files};
use std::process::{Command, Stdio};

pub(super) const TASK: Task = Task { name: "torture", help: HELP, run };

const HELP: &str = "\
Regenerates the results of `chaos torture` for other brokers.

Usage: ci/torture [SEEDS]

Runs SEEDS (default: 14) seeds for each recipe in chaos-scenarios/recipes whose broker is
installed, and replaces the results at the end of docs/report/other-brokers.md.";

const PAGE: &str = "docs/report/other-brokers.md";
/// Everything below this line of the page is generated.
const MARKER: &str = "<!-- results -->\n";

fn run(args: &[String]) -> Result<()> {
    let [seeds] = args::positional(args)?;
    let seeds: u64 = seeds.map_or(Ok(14), |text| args::number("SEEDS", text))?;
    introduction(&files::read(PAGE)?)?;
    let chaos = cargo::release_chaos().run()?;

    let mut results = String::new();
    for recipe in files::list("chaos-scenarios/recipes")? {
        if recipe.extension().is_none_or(|extension| extension != "toml") {
            continue;
        }
        let text = files::read(&recipe)?;
        let program = broker_program(&text)
            .ok_or_else(|| Error::format(recipe.display(), "no line `start = \"PROGRAM ...\"`"))?;
        if !process::is_installed(program) {
            eprintln!(
                "SKIPPED: {}, because {program} is not installed; the recipe's first line says how to install it",
                recipe.display()
            );
            continue;
        }
        eprintln!("{}", recipe.display());
        let output = Command::new(&chaos)
            .arg("torture")
            .arg(&recipe)
            .args(["--seeds", &seeds.to_string()])
            .stderr(Stdio::inherit())
            .capture()?;
        // Other exit codes report violated invariants, which are the subject of the page.
        if output.status.code().is_none_or(|code| code == 2) {
            return Err(Error::Check(format!(
                "chaos torture could not run {} ({})",
                recipe.display(),
                output.status
            )));
        }
        results += &format!("{}\n", output.stdout);
    }
    files::write(PAGE, format!("{}{MARKER}\n{results}", introduction(&files::read(PAGE)?)?))
}

/// The part of the page that is not generated.
fn introduction(page: &str) -> Result<&str> {
    let (introduction, _) = page
        .split_once(MARKER)
        .ok_or_else(|| Error::format(PAGE, format!("no line {}", MARKER.trim_end())))?;
    Ok(introduction)
}

/// The first word of a recipe's start command.
fn broker_program(recipe: &str) -> Option<&str> {
    recipe.lines().find_map(|line| line.strip_prefix("start = \"")?.split([' ', '"']).next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_is_the_first_word_of_the_start_command() {
        assert_eq!(
            broker_program("name = \"x\"\nstart = \"mosquitto -c {dir}/m.conf\"\n"),
            Some("mosquitto")
        );
        assert_eq!(broker_program("start = \"rumqttd\"\n"), Some("rumqttd"));
        assert_eq!(broker_program("name = \"x\"\n"), None);
    }

    #[test]
    fn the_page_has_the_marker() {
        introduction(&files::read(files::in_repository(PAGE)).unwrap()).unwrap();
    }
}
