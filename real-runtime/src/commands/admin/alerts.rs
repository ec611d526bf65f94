//! `quorate alerts`: manages and tests the destinations of alerts.
//!
//! `quorate alerts test` sends the alert itself, so a configuration can be tested before a node uses it.

use super::definitions::destinations;
use crate::commands::args::{flag, value};
use crate::commands::runtime;
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_admin::alerts::send_test_alert;
use quorate_common::config::Source;
use quorate_common::error::Failure;
use std::path::PathBuf;

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    let config = Arg::new("config")
        .long("config")
        .value_name("FILE")
        .required(true)
        .value_parser(value_parser!(PathBuf))
        .help("The node's configuration file; the node need not be running");
    let test = Command::new("test")
        .about("Send a test alert to each destination in a configuration file, and report each result")
        .arg(config)
        .arg(flag("json", "Print the results as JSON"));
    Command::new("alerts")
        .about("Manage and test the destinations of alerts")
        .subcommand_required(true)
        .subcommands([destinations::command(), test])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let (action, matches) = matches.subcommand().expect("a subcommand is required");
    if action == "destinations" {
        return destinations::execute(matches);
    }
    let path: PathBuf = value(matches, "config");
    let (config, extra) = Source::read(&path)?.checked_all()?;
    let report = runtime::current_thread()?
        .block_on(send_test_alert(&config, &extra))
        .map_err(|error| Failure::run(error.to_string()))?;
    if report.results.is_empty() {
        return Err(Failure::usage(format!(
            "{} has no destination for alerts; set `alerts.webhook`, or add [webhooks] or [email]. \
             `quorate alerts destinations test` also tests those of the cluster",
            path.display()
        )));
    }
    destinations::print_test_report(matches, &report)
}
