//! `chaos merge`.

use super::compare::{OutputOptions, SweepOutputArgs};
use super::output::OutputArgs;
use crate::run::merge;
use crate::study::sweep::SweepResults;
use clap::Args;

#[derive(Args)]
pub(crate) struct MergeArgs {
    /// The --json files of the parts
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// Report the runs so far, although parts are missing or were interrupted
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten, next_help_heading = "Parts of an experiment")]
    sweep: SweepOutputArgs,
}

pub(crate) fn merge(args: &MergeArgs) -> Result<u8, String> {
    if args.sweep.needs_sweep() || args.files.iter().any(|file| SweepResults::is_stored_in(file)) {
        if args.output.needs_campaign() {
            return Err("--junit, --verbose, --coverage and --pairs need a campaign".to_owned());
        }
        let output =
            OutputOptions::new(&args.sweep, args.output.json.as_deref(), args.output.markdown.as_deref())?;
        return output.merge(&args.files, args.partial);
    }
    let (origin, total) = merge::merge(&args.files, args.partial)?;
    args.output.report(&origin, &total, &total.line())
}
