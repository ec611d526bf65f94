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

pub(super) fn run(args: &[String]) -> Result<()> {
    if let Some(unexpected) = args.iter().find(|arg| *arg != "--simulated") {
        return Err(args::unexpected(unexpected));
    }
    eprintln!("building the release binaries; the first build takes about ten minutes on two cores");
    let chaos = cargo::release_binaries().run()?;
    if args.is_empty() {
        let bench = || Command::new(chaos.with_file_name("bench"));
        files::write(
            "docs/report/real-nodes.json",
            bench().arg("--calibrate").read()?.trim_end().to_owned() + "\n",
        )?;
        bench()
            .args(
                "--architectures --rounds 3 --deliveries 50000 --write docs/report/architectures.md"
                    .split(' '),
            )
            .run()?;
    }
    Command::new(chaos).arg("study").run()
}
