//! `cargo xtask determinism`: compares the simulator traces of two builds.

use crate::args::{self, Args};
use crate::error::{Error, Result};
use crate::process::{self, CommandExt};
use crate::{campaign, cargo, files};
use std::num::NonZeroUsize;
use std::path::Path;
use std::process::Command;

pub(super) const HELP: &str = "\
Checks that two builds of the simulator produce the same traces.

Usage: ci/determinism [SEEDS] [--against PATH]

Replays SEEDS (default: 20) seeds, spread over all scenarios, in the build of `cargo test`,
whose core is optimised, and in the build of `cargo madsim`, whose core is less
optimised and has debug assertions. `cargo test` itself compares two runs of one build.

  --against PATH   compare with this chaos binary instead of the second build, for example
                   with the binary of an earlier commit";

/// Exit codes of `chaos replay` after which there is no trace. A seed that violates an invariant has a trace.
const USAGE_ERROR: i32 = 2;
const NOT_DETERMINISTIC: i32 = 5;

pub(super) fn run(args: &[String]) -> Result<()> {
    let mut args = Args(args.to_vec());
    let against = args.value("--against")?.map(files::absolute).transpose()?;
    let [seeds] = args::positional(&args.0)?;
    let seeds = seeds.map_or(Ok(20), |text| args::number("SEEDS", text).map(NonZeroUsize::get))?;
    if let Some(path) = against.as_ref().filter(|path| !process::is_installed(path)) {
        return Err(Error::Usage(format!("--against: {} is not an executable file", path.display())));
    }

    let tested = cargo::chaos().run()?;
    let (other_name, other) = match against {
        Some(path) => (path.display().to_string(), path),
        None => (
            "madsim build".to_owned(),
            cargo::madsim_chaos().run_in(Path::new("."), Path::new("target/madsim"))?,
        ),
    };
    let scenarios = campaign::families(&tested)?;
    let runs = spread(seeds, &scenarios);
    let equal = process::parallel_map(&runs, |&(scenario, seed)| {
        let (ours, theirs) = (trace(&tested, scenario, seed)?, trace(&other, scenario, seed)?);
        if ours != theirs {
            eprintln!("{scenario} {seed}: test {ours}, {other_name} {theirs}");
        }
        Ok(ours == theirs)
    })?;
    let differing = equal.iter().filter(|equal| !**equal).count();
    if differing > 0 {
        return Err(Error::Check(format!("the traces of {differing} of {} seeds differ", runs.len())));
    }
    println!("{} seeds, the same traces in both builds", runs.len());
    Ok(())
}

/// Assigns a scenario to each seed. With fewer seeds than scenarios, it picks evenly spaced scenarios, so
/// that both single-node and cluster scenarios are included.
fn spread<T>(seeds: usize, scenarios: &[T]) -> Vec<(&T, usize)> {
    let count = scenarios.len();
    (0..seeds)
        .map(|seed| (&scenarios[if seeds < count { seed * count / seeds } else { seed % count }], seed))
        .collect()
}

/// The last line of a replay, which has the hash of its trace.
fn trace(chaos: &Path, scenario: &str, seed: usize) -> Result<String> {
    let replay = Command::new(chaos).args(["replay", scenario, &seed.to_string()]).capture()?;
    if matches!(replay.status.code(), None | Some(USAGE_ERROR | NOT_DETERMINISTIC))
        || !replay.last_line().starts_with("trace ")
    {
        let output = format!("{}{}", replay.stdout, replay.stderr);
        return Err(Error::Check(format!(
            "`{} replay {scenario} {seed}` gave no trace ({}):\n{}",
            chaos.display(),
            replay.status,
            output.trim_end()
        )));
    }
    Ok(replay.last_line().to_owned())
}

#[cfg(test)]
mod tests {
    use super::spread;

    #[test]
    fn seeds_are_spread_over_all_scenarios() {
        assert_eq!(spread(2, &["a", "b", "c", "d"]), [(&"a", 0), (&"c", 1)]);
        assert_eq!(spread(3, &["a", "b"]), [(&"a", 0), (&"b", 1), (&"a", 2)]);
    }
}
