//! `quorate alerts`: lists past alerts, and manages and tests their destinations.
//!
//! `quorate alerts test --config` sends the alert itself, so a file can be tested before a node uses it.

use super::definitions::destinations;
use super::render::json_arg;
use super::traffic::listing::{limit_arg, option, or_dash, print_list};
use crate::commands::args::flag;
use crate::commands::node_selector::{config_alone, connection_args};
use crate::commands::runtime;
use broker_core::time::WallTime;
use clap::{ArgMatches, Command};
use quorate_admin::alerts::send_test_alert;
use quorate_common::admin_types::node::AlertState;
use quorate_common::admin_types::v1::monitoring::AlertRecord;
use quorate_common::config::Source;
use quorate_common::error::Failure;

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    let test = Command::new("test")
        .about("Send a test alert to each destination, and report each result")
        .after_help("With only --config, tests the destinations in that file; the node need not be running.")
        .arg(flag("json", "Print the results as JSON"));
    let history =
        Command::new("history").about("List when alerts have fired and were resolved, newest first").args([
            option("search", "TEXT", "List only the alerts that contain this text"),
            limit_arg(),
            json_arg(),
        ]);
    Command::new("alerts")
        .about("List past alerts, and manage and test their destinations")
        .subcommand_required(true)
        .args(connection_args())
        .subcommands([destinations::command(), history, test])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let (action, matches) = matches.subcommand().expect("a subcommand is required");
    if action == "destinations" {
        return destinations::execute(matches);
    }
    if action == "history" {
        let header = ["time", "reporter", "state", "alert", "about", "text"];
        return print_list(matches, "/alerts/history", &["search"], header, history_row);
    }
    let Some(path) = config_alone(matches) else { return destinations::test(matches) };
    let config = Source::read(path)?.checked()?;
    let report = runtime::current_thread()?
        .block_on(send_test_alert(&config))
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

fn history_row(AlertRecord { node, time_ms, alert, .. }: &AlertRecord) -> [String; 6] {
    let state = match alert.state {
        AlertState::Active => "firing",
        AlertState::Resolved => "resolved",
    };
    [
        WallTime::from_millis(*time_ms).to_utc_string(),
        node.to_string(),
        state.to_owned(),
        alert.alert.clone(),
        or_dash(Some(&alert.about).filter(|about| !about.is_empty())),
        alert.text.clone(),
    ]
}
