//! `quorate alerts`: lists past alerts, and manages and tests their destinations.
//!
//! `quorate alerts test --config` sends the alert itself, so a file can be tested before a node uses it.

use super::api::{AdminOptions, with_query};
use super::definitions::destinations;
use super::listing::{ListLimit, or_dash, print_list};
use super::render::OutputFormat;
use crate::commands::node_selector::{ConnectionOptions, config_alone};
use crate::commands::runtime;
use broker_core::time::WallTime;
use clap::{Args, Subcommand};
use quorate_admin::alerts::send_test_alert;
use quorate_common::admin_types::node::AlertState;
use quorate_common::admin_types::v1::monitoring::AlertRecord;
use quorate_common::calendar::utc_string;
use quorate_common::config::ConfigSource;
use quorate_common::error::Failure;

/// List past alerts, and manage and test their destinations
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct AlertsOptions {
    #[command(flatten)]
    connection: ConnectionOptions,
    #[command(subcommand)]
    action: AlertsCommand,
}

#[derive(Subcommand)]
enum AlertsCommand {
    Destinations(Box<destinations::DestinationsOptions>),
    /// List when alerts have fired and were resolved, newest first
    History {
        /// List only the alerts that contain this text
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        #[command(flatten)]
        limit: ListLimit,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Send a test alert to each destination, and report each result
    #[command(
        after_help = "With only --config, tests the destinations in that file; the node need not be running."
    )]
    Test {
        /// Print the results as JSON
        #[arg(long)]
        json: bool,
    },
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(
    AlertsOptions { connection, action }: &AlertsOptions,
) -> Result<(), Failure> {
    let admin = |format| AdminOptions { connection: connection.clone(), format };
    match action {
        AlertsCommand::Destinations(options) => destinations::execute(options),
        AlertsCommand::History { search, limit, format } => {
            let header = ["time", "reporter", "state", "alert", "about", "text"];
            let path = with_query("/alerts/history", &[("search", search)]);
            print_list(&admin(*format), &path, *limit, header, history_row)
        }
        AlertsCommand::Test { json } => test(&admin(OutputFormat { json: *json })),
    }
}

fn test(admin: &AdminOptions) -> Result<(), Failure> {
    let Some(path) = config_alone(&admin.connection) else { return destinations::test(admin) };
    let config = ConfigSource::read(path)?.checked()?;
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
    destinations::print_test_report(admin.format, &report)
}

fn history_row(AlertRecord { node, time_ms, alert, .. }: &AlertRecord) -> [String; 6] {
    let state = match alert.state {
        AlertState::Active => "firing",
        AlertState::Resolved => "resolved",
    };
    [
        utc_string(WallTime::from_millis(*time_ms)),
        node.to_string(),
        state.to_owned(),
        alert.alert.clone(),
        or_dash(Some(&alert.about).filter(|about| !about.is_empty())),
        alert.text.clone(),
    ]
}
