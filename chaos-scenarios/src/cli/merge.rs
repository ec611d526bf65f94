//! `chaos merge`.

use super::output::OutputArgs;
use super::parsers::{self, Defaulted, DefaultedParser};
use crate::run::engines::Engine;
use crate::run::merge::{self, Options};
use clap::Args;

#[derive(Args)]
pub(crate) struct MergeArgs {
    /// The --json files of the parts
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// Report the runs so far, although parts are missing or were interrupted
    #[arg(long)]
    partial: bool,
    /// The engine of the parts, for files of older versions that do not record it
    #[arg(long, default_value = Engine::Des.name(), value_parser = DefaultedParser(parsers::engine()))]
    pub(crate) engine: Defaulted<Engine>,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) fn merge(args: &MergeArgs) -> Result<u8, String> {
    let options = Options { partial: args.partial, engine: args.engine.explicit() };
    let (origin, total) = merge::merge(&args.files, options)?;
    args.output.report(&origin, &total, &total.line())
}
