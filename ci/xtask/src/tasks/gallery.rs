//! `cargo xtask gallery`: regenerates the minimized example failures in `docs/gallery`.

use crate::error::{Error, Result};
use crate::process::CommandExt;
use crate::sandbox::BuildSandbox;
use crate::seeded_bug::SeededBug;
use crate::{args, campaign, cargo, files, markdown};
use std::path::Path;
use std::process::Command;

pub(super) const HELP: &str = "\
Regenerates the example failures in docs/gallery.

Usage: ci/gallery

Plants each seeded bug of the gallery in a copy of the tree, finds a failing seed, and
minimizes the failure with `chaos shrink`.";

const DIR: &str = "docs/gallery";
const PAGE: &str = "docs/gallery/README.md";
const SECTION: &str = "gallery";

/// The directory name and the seeded bug of each example failure in the gallery.
const ENTRIES: [(&str, &str); 2] =
    [("1", "02-forget-inbound-ids-on-restart"), ("2", "cluster-10-no-eviction-at-another-node")];

pub(super) fn run(args: &[String]) -> Result<()> {
    let [] = args::positional(args)?;
    let sandbox = BuildSandbox::open("seeded-bugs")?;
    let mut table: String = markdown::section(PAGE, SECTION)?.split_inclusive('\n').take(2).collect();
    for (entry, name) in ENTRIES {
        table += &(regenerate(&sandbox, entry, &SeededBug::load(name)?)? + "\n");
    }
    markdown::replace_section(PAGE, SECTION, &table)
}

/// Regenerates the directory of one example failure, and returns its row in the gallery's table.
fn regenerate(sandbox: &BuildSandbox, entry: &str, bug: &SeededBug) -> Result<String> {
    sandbox.plant(bug)?;
    let chaos = sandbox.build(cargo::chaos())?;
    let summary = campaign::until_failure(&chaos, &bug.kind.campaign_options(), &sandbox.file(&bug.name))?;
    let failure = summary
        .failure
        .ok_or_else(|| Error::Check(format!("none of {} seeds caught {}", summary.seeds, bug.name)))?;

    // `chaos shrink` exits with an error even if shrinking works, because the seeded bug fails the run.
    // Remove the old report, so that the presence of a new report shows success.
    let out = Path::new(DIR).join(entry);
    files::remove_dir(&out)?;
    let shrink = Command::new(&chaos)
        .args(["shrink", &failure.scenario, &failure.seed.to_string(), "--out"])
        .arg(&out)
        .capture()?;
    let report_path = out.join("report.txt");
    if !report_path.exists() {
        return Err(shrink.into_error());
    }
    let report = files::read(&report_path)?;
    let (verdict, reduced) = parse_report(&report)
        .ok_or_else(|| Error::format(report_path.display(), "no verdict, or no line `reduced: `"))?;
    println!("{}: {reduced}", bug.name);
    let (link, description) =
        (format!("[{entry}]({entry}/report.txt)"), format!("{} (`{}`)", bug.description, bug.name));
    Ok(markdown::row(&[&link, verdict, reduced, &description]))
}

/// Extracts the verdict and the `reduced: ` line, which summarizes the shrinking, from a failure report.
fn parse_report(report: &str) -> Option<(&str, &str)> {
    let (_, verdict) = report.lines().next()?.rsplit_once(": ")?;
    Some((verdict, report.lines().find_map(|line| line.strip_prefix("reduced: "))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_agrees_with_the_reports() {
        let table = markdown::section(files::in_repository(PAGE), SECTION).unwrap();
        for (entry, _) in ENTRIES {
            let report = files::read(files::in_repository(&format!("{DIR}/{entry}/report.txt"))).unwrap();
            let (verdict, reduced) = parse_report(&report).unwrap();
            assert!(table.contains(&format!("[{entry}]({entry}/report.txt) | {verdict} | {reduced} |")));
        }
    }
}
