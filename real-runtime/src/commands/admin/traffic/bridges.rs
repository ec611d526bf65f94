//! `quorate bridges`: shows the state and backlog of each bridge. Its subcommands define bridges.

use super::dead_letters;
use crate::commands::admin::api::AdminOptions;
use crate::commands::admin::definitions;
use crate::commands::admin::listing::or_dash;
use crate::commands::admin::render::{print_result, table};
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::bridges::Bridge;
use quorate_common::error::Failure;

/// Show the state and backlog of each bridge, or set and remove bridges
#[derive(Args)]
pub(crate) struct BridgesOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: Option<BridgesCommand>,
}

#[derive(Subcommand)]
enum BridgesCommand {
    #[command(flatten)]
    Definition(definitions::bridges::BridgeDefinitionCommand),
    #[command(flatten)]
    DeadLetters(dead_letters::DeadLettersCommand),
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(BridgesOptions { admin, action }: &BridgesOptions) -> Result<(), Failure> {
    match action {
        Some(BridgesCommand::Definition(action)) => definitions::bridges::execute(admin, action),
        Some(BridgesCommand::DeadLetters(action)) => dead_letters::execute(admin, action),
        None => list(admin),
    }
}

fn list(admin: &AdminOptions) -> Result<(), Failure> {
    let row = |bridge: &Bridge| {
        [
            bridge.name.clone(),
            bridge.state.clone(),
            or_dash(bridge.node),
            or_dash(bridge.address.as_ref()),
            bridge.queued_messages.to_string(),
            bridge.sent.to_string(),
            bridge.received.to_string(),
            bridge.dropped.to_string(),
            or_dash(bridge.error.clone().or_else(|| {
                (bridge.dead_letters > 0).then(|| format!("{} dead-lettered", bridge.dead_letters))
            })),
        ]
    };
    print_result(admin.format, &admin.connect()?.list::<Bridge>("/bridges", None)?, |list| {
        table(
            ["bridge", "state", "node", "address", "queued", "sent", "received", "dropped", "problem"],
            list.items.iter().map(row),
        )
    })
}
