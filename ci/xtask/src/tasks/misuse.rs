//! `cargo xtask misuse`: builds and runs `bench --misuse`.

use crate::error::Result;
use crate::process::CommandExt;
use crate::{args, cargo};
use std::process::Command;

pub(super) const HELP: &str = "\
Measures the effect of misbehaving clients on a broker's latency and memory.

Usage: ci/misuse [NAME]

Starts a broker on loopback for each scenario. With NAME, runs only the scenarios whose name
contains NAME.";

pub(super) fn run(args: &[String]) -> Result<()> {
    let [name] = args::positional(args)?;
    Command::new(cargo::release_bench().run()?)
        .arg("--misuse")
        .args(name.map(|name| format!("--only={name}")))
        .run()
}
