//! `quorate config`: prints every option with its default and its description.

use crate::commands::admin::access::reload;
use crate::commands::output::print;
use clap::{Args, Subcommand};
use quorate_common::config::{markdown, template_in};
use quorate_common::error::Failure;
use std::path::Path;

/// Print every option with its default; `config reload` applies edited files
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct ConfigOptions {
    /// Print a Markdown reference page instead
    #[arg(long)]
    pub(crate) markdown: bool,
    #[command(subcommand)]
    action: Option<ConfigCommand>,
}

#[derive(Subcommand)]
enum ConfigCommand {
    Reload(reload::ReloadOptions),
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &ConfigOptions) -> Result<(), Failure> {
    if let Some(ConfigCommand::Reload(options)) = &options.action {
        return reload::execute(options);
    }
    print(&if options.markdown { markdown() } else { template_in(Path::new(".")) })
}
