//! `cargo xtask mistakes-runtime`: checks that the network simulators catch the seeded bugs of the runtime.

use super::Task;
use crate::error::{Error, Result};
use crate::sandbox::Sandbox;
use crate::seeded_bug::{Kind, Options, Outcome};
use crate::{campaign, cargo, markdown};

pub(super) const TASK: Task = Task { name: "mistakes-runtime", help: HELP, run };

const HELP: &str = "\
Counts the seeds that it takes to catch each seeded bug of the runtime.

Usage: ci/mistakes-runtime [--seeds N] [--table FILE] [NAME...]

Plants the patches chaos-scenarios/mistakes/runtime-* one at a time in a copy of the tree, and
runs campaigns under turmoil and madsim. The task fails if neither catches a bug, unless its
patch has a line `Judge: PACKAGE TESTS` and one of these tests fails.

  NAME           a part of a patch's file name (default: all patches)
  --seeds N      the seeds to try with each engine (default: 40)
  --table FILE   update the rows of these bugs in the table of a Markdown page";

fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;
    let bugs = options.select(|kind| kind == Kind::Runtime)?;
    let seeds = options.seeds.unwrap_or(40);
    let sandbox = Sandbox::open("mistakes-runtime")?;

    let mut outcomes = Vec::new();
    for bug in &bugs {
        sandbox.plant(bug)?;
        let results = [
            first_failure(&sandbox, "turmoil", seeds)?,
            first_failure(&sandbox, "madsim", seeds)?,
            sandbox.run_judge(bug, None)?.into_iter().next(),
        ];
        let [turmoil, madsim, test] = results.each_ref().map(|result| result.as_deref().unwrap_or("-"));
        println!("{:<50} turmoil {turmoil}, madsim {madsim}, test {test}", bug.name);
        let row = markdown::row(&[&bug.name, &bug.description, turmoil, madsim, test]);
        outcomes.push(Outcome { bug, caught: results.iter().any(Option::is_some), row });
    }
    options.report(&outcomes)
}

/// Runs cluster seeds and then single-node seeds under `engine`. Returns the number of seeds until the first failure, with
/// the violated invariants.
fn first_failure(sandbox: &Sandbox, engine: &str, seeds: u64) -> Result<Option<String>> {
    let madsim = engine == "madsim";
    let build = cargo::chaos_with_unoptimised_runtime(madsim);
    let chaos = if madsim { sandbox.build_into(build, "madsim")? } else { sandbox.build(build)? };
    for (kind, suffix) in [(Kind::Cluster, ""), (Kind::SingleNode, " of one node")] {
        let mut command = campaign::until_failure(&chaos);
        command.args(kind.campaign_options()).args(["--engine", engine, "--seeds", &seeds.to_string()]);
        match campaign::run(&mut command, &sandbox.file(engine)) {
            Ok(campaign::Summary { seeds, failure: Some(failure) }) => {
                return Ok(Some(format!("{seeds}{suffix}: {}", failure.violated)));
            }
            Ok(_) => {}
            // A bug may crash the engine. That does not count as caught, and the other engine still gets its turn.
            Err(error @ Error::Format { .. }) => eprintln!("ci/mistakes-runtime: {error}"),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
