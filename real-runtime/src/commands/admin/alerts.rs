//! `quorate alerts test`: sends a test alert to each destination in a configuration.
//!
//! The command sends the alert itself, so a configuration can be tested before a node uses it.

use crate::commands::args::{flag, value};
use crate::commands::output::print_line;
use crate::commands::runtime;
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_admin::alerts::send_test_alert;
use quorate_common::admin_types::to_json;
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
        .about("Send a test alert to each configured webhook and by e-mail, and report each result")
        .arg(config)
        .arg(flag("json", "Print the results as JSON"));
    Command::new("alerts").about("Test the delivery of alerts").subcommand_required(true).subcommand(test)
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let matches = matches.subcommand_matches("test").expect("`test` is the only subcommand");
    let path: PathBuf = value(matches, "config");
    let (config, extra) = Source::read(&path)?.checked_all()?;
    let report = runtime::current_thread()?
        .block_on(send_test_alert(&config, &extra))
        .map_err(|error| Failure::run(error.to_string()))?;
    if report.results.is_empty() {
        return Err(Failure::usage(format!(
            "{} has no destination for alerts; set `alerts.webhook`, or add [webhooks] or [email]",
            path.display()
        )));
    }
    if matches.get_flag("json") {
        print_line(&to_json(&report).to_string())?;
    } else {
        for result in &report.results {
            let outcome = result
                .error
                .as_ref()
                .map_or_else(|| "delivered".to_owned(), |error| format!("failed: {error}"));
            print_line(&format!("{}: {outcome}", result.destination))?;
        }
    }
    match report.results.iter().filter(|result| result.error.is_some()).count() {
        0 => Ok(()),
        failed => Err(Failure::run(format!(
            "the test alert did not reach {failed} of {} destinations",
            report.results.len()
        ))),
    }
}
