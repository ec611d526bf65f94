//! `quorate bridges`: shows the state and backlog of each bridge. Its subcommands define bridges.

use super::dead_letters;
use crate::commands::admin::api::{Api, connection_args};
use crate::commands::admin::definitions;
use crate::commands::admin::render::{json_arg, print_result, table};
use clap::{ArgMatches, Command};
use quorate_common::admin_types::v1::bridges::Bridge;
use quorate_common::error::Failure;

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    Command::new("bridges")
        .about("Show the state and backlog of each bridge, or set and remove bridges")
        .args(connection_args())
        .arg(json_arg())
        .subcommands(definitions::bridges::commands())
        .subcommands(dead_letters::commands())
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    match matches.subcommand() {
        Some(("set", matches)) => definitions::bridges::set(matches),
        Some(("show", matches)) => definitions::bridges::show(matches),
        Some(("remove", matches)) => definitions::bridges::remove(matches),
        Some(("dead-letters", matches)) => dead_letters::list(matches),
        Some(("resend", matches)) => dead_letters::remove(matches, true),
        Some(("discard", matches)) => dead_letters::remove(matches, false),
        Some((action, _)) => unreachable!("`bridges {action}` is defined but not dispatched"),
        None => list(matches),
    }
}

fn list(matches: &ArgMatches) -> Result<(), Failure> {
    let optional = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let row = |bridge: &Bridge| {
        [
            bridge.name.clone(),
            bridge.state.clone(),
            optional(bridge.node.map(|node| node.to_string())),
            optional(bridge.address.clone()),
            bridge.queued_messages.to_string(),
            bridge.sent.to_string(),
            bridge.received.to_string(),
            bridge.dropped.to_string(),
            optional(bridge.error.clone().or_else(|| {
                (bridge.dead_letters > 0).then(|| format!("{} dead-lettered", bridge.dead_letters))
            })),
        ]
    };
    print_result(matches, &Api::connect(matches)?.list::<Bridge>("/bridges", None)?, |list| {
        table(
            ["bridge", "state", "node", "address", "queued", "sent", "received", "dropped", "problem"],
            list.items.iter().map(row),
        )
    })
}
