//! `chaos fit`: measures real nodes, and fits the cost model to them.

use super::args::JobsArg;
use super::print::{note, print};
use crate::input_file;
use crate::study::docs_report;
use clap::{Args, value_parser};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[derive(Args)]
pub(crate) struct FitArgs {
    /// Write the costs to FILE, for `chaos compare --costs`
    #[arg(long, value_name = "FILE", default_value = "costs.json")]
    out: PathBuf,
    /// Measurements of each workload; a round takes about a minute
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Instead of measuring this host, read the output of `bench --calibrate --only fitted` from FILE
    #[arg(long, value_name = "FILE", conflicts_with = "rounds")]
    measurements: Option<PathBuf>,
    #[command(flatten)]
    jobs: JobsArg,
}

pub(crate) fn fit(args: &FitArgs) -> Result<u8, String> {
    let (out, jobs) = (args.out.display(), args.jobs.count()?);
    if args.out.is_dir() || !Path::new(".").join(&args.out).parent().is_some_and(Path::is_dir) {
        return Err(format!("cannot write {out}; name a file in an existing directory"));
    }
    let measurements = match &args.measurements {
        Some(file) => {
            input_file::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?
        }
        None => measure(args.rounds)?,
    };
    note("simulating the measured workloads");
    let (costs, table) = docs_report::fit(&measurements, jobs)?;
    std::fs::write(&args.out, costs.to_json()).map_err(|error| format!("cannot write {out}: {error}"))?;
    print(&format!("{table}\nwrote {out}; use it with `chaos compare FILE --costs {out}`\n"))?;
    Ok(0)
}

fn measure(rounds: u32) -> Result<String, String> {
    let bench = super::program()?.with_file_name("bench");
    note("measuring real nodes; keep this host idle");
    let mut command = Command::new(&bench);
    command
        .args(["--calibrate", "--only", "fitted", "--rounds", &rounds.to_string()])
        .stderr(Stdio::inherit());
    let output = command.output().map_err(|error| {
        format!("cannot run {}: {error}; `cargo build --release` builds it", bench.display())
    })?;
    if !output.status.success() {
        return Err(format!("`bench --calibrate` failed ({})", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
