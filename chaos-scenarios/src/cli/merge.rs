//! `chaos merge`.

use super::compare::{Output, SweepOutputArgs};
use super::output::OutputArgs;
use super::parsers::{self, Defaulted, DefaultedParser};
use crate::run::engines::Engine;
use crate::run::merge::{self, Options};
use crate::study::sweep::Results;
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
    #[command(flatten, next_help_heading = "Parts of an experiment")]
    sweep: SweepOutputArgs,
}

pub(crate) fn merge(args: &MergeArgs) -> Result<u8, String> {
    if args.sweep.needs_sweep(0) || args.files.iter().any(|file| Results::is_stored_in(file)) {
        if args.output.needs_campaign() || args.engine.is_explicit {
            return Err("--junit, --verbose, --coverage, --pairs and --engine need a campaign".to_owned());
        }
        let output = Output::new(&args.sweep, args.output.json.as_deref(), args.output.markdown.as_deref())?;
        return output.merge(&args.files, args.partial);
    }
    let options = Options { partial: args.partial, engine: args.engine.explicit() };
    let (origin, total) = merge::merge(&args.files, options)?;
    args.output.report(&origin, &total, &total.line())
}
