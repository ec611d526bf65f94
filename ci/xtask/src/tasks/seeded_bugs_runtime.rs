//! `cargo xtask seeded-bugs-runtime`: checks that the network simulators catch the seeded bugs of the
//! runtime.

use crate::args::Args;
use crate::campaign::{self, Summary};
use crate::error::{Error, Result};
use crate::sandbox::BuildSandbox;
use crate::seeded_bug::{BugArea, DetectionOutcome, SeededBugOptions};
use crate::{cargo, results};

pub(super) const HELP: &str = "\
Counts the seeds that it takes to catch each seeded bug of the runtime.

Usage: ci/seeded-bugs-runtime [--seeds N] [--table FILE] [NAME...]

Plants the patches chaos-scenarios/seeded-bugs/runtime-* one at a time in a copy of the tree, and
runs campaigns under turmoil and madsim. The task fails if neither catches a bug, unless its
patch has a line `Judge: PACKAGE TESTS` and one of these tests fails.

  NAME           a part of a patch's file name (default: all patches)
  --seeds N      the seeds to try with each engine (default: 40)
  --table FILE   record the results in FILE, usually chaos-scenarios/seeded-bugs/results.jsonl";

pub(super) fn run(args: &[String]) -> Result<()> {
    let options = SeededBugOptions::parse(Args(args.to_vec()))?;
    let bugs = options.select(|kind| kind == BugArea::Runtime)?;
    let (sandbox, commit) = (BuildSandbox::open("seeded-bugs-runtime")?, results::commit()?);

    let mut outcomes = Vec::new();
    for bug in &bugs {
        sandbox.plant(bug)?;
        let (mut campaigns, mut detected_by) = (Vec::new(), Vec::new());
        for engine in ["turmoil", "madsim"] {
            let Some(Summary { seeds, failure }) = search(&sandbox, engine, options.seeds.unwrap_or(40))?
            else {
                continue;
            };
            campaigns.push(results::campaign(engine, seeds, failure.as_ref()));
            if let Some(failure) = failure {
                println!(
                    "{:<50} {engine}, {seeds} seeds, {}: {}",
                    bug.name, failure.scenario, failure.violated
                );
                detected_by = vec!["campaign"];
            } else {
                println!("{:<50} {engine}: missed", bug.name);
            }
        }
        if let Some(test) = sandbox.run_judge(bug, None)?.first() {
            println!("{:<50} caught by {test}", bug.name);
            detected_by.push("judge");
        }
        outcomes.push(DetectionOutcome { name: &bug.name, campaigns, detected_by, is_required: true });
    }
    options.report(&outcomes, &commit)
}

/// Runs cluster, single-node and `operations` seeds under `engine`, until one fails. Returns the last
/// summary.
fn search(sandbox: &BuildSandbox, engine: &str, seeds: u64) -> Result<Option<Summary>> {
    let madsim = engine == "madsim";
    let build = if madsim { cargo::madsim_chaos() } else { cargo::chaos() };
    let chaos = if madsim { sandbox.build_into(build, "madsim")? } else { sandbox.build(build)? };
    let mut last = None;
    // A run of `operations` is much longer than the others.
    let operations = (vec!["--scenario", "operations"], seeds.div_ceil(4));
    for (options, seeds) in [
        (BugArea::Cluster.campaign_options(), seeds),
        (BugArea::SingleNode.campaign_options(), seeds),
        operations,
    ] {
        let seeds = seeds.to_string();
        let options = [options, vec!["--engine", engine, "--seeds", &seeds]].concat();
        match campaign::until_failure(&chaos, &options, &sandbox.file(engine)) {
            Ok(summary) if summary.failure.is_some() => return Ok(Some(summary)),
            Ok(summary) => last = Some(summary),
            // A seeded bug may crash the simulation engine. A crash does not count as a detection, and the
            // bug is still tested on the other engine.
            Err(error @ Error::Format { .. }) => eprintln!("ci/seeded-bugs-runtime: {error}"),
            Err(error) => return Err(error),
        }
    }
    Ok(last)
}
