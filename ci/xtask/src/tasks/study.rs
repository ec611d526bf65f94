//! `cargo xtask study`: measures real nodes, and then runs `chaos study`.

use crate::error::Result;
use crate::process::CommandExt;
use crate::{args, cargo, files};
use std::process::Command;

pub(super) const HELP: &str = "\
Regenerates the data, charts, numbers and slides of the study in docs/report.

Usage: ci/study [--simulated]

Measures real nodes under CPU quotas, which needs root on an idle Linux host, and then simulates.
With --simulated, keeps the stored measurements; the result is then the same on every host.";

/// Runs the held-out experiments both simulated and on real processes. `$0` is `chaos`.
const VALIDATION: &str = "\"$0\" compare docs/report/experiments/validation/*.toml --on process \
                          --seeds 3 --costs docs/report/costs.json --csv docs/report/validation.csv";

pub(super) fn run(args: &[String]) -> Result<()> {
    if let Some(unexpected) = args.iter().find(|arg| *arg != "--simulated") {
        return Err(args::unexpected(unexpected));
    }
    eprintln!("building the release binaries; the first build takes up to half an hour on two cores");
    let chaos = cargo::release_binaries().run()?;
    if args.is_empty() {
        let bench = || Command::new(chaos.with_file_name("bench"));
        files::write(
            "docs/report/real-nodes.json",
            bench().args(["--calibrate", "--rounds", "3"]).read()?.trim_end().to_owned() + "\n",
        )?;
        bench()
            .args(
                "--architectures --rounds 3 --deliveries 50000 --write docs/report/architectures.md"
                    .split(' '),
            )
            .run()?;
        bench().args(["--lab", "3000", "--lab-json", "docs/report/real-lab.json"]).run()?;
        Command::new(&chaos).args(["study", "--only", "calibration"]).run()?;
        Command::new("sh").args(["-c", VALIDATION]).arg(&chaos).run()?;
    }
    Command::new(chaos).arg("study").run()
}
