//! `quorate limits`: changes the `[protection]` limits of all nodes at run time.

use super::shared::{name_of, print_change};
use crate::commands::admin::api::AdminOptions;
use crate::commands::admin::render::{print_result, table};
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::access::{Limit, LimitChange};
use quorate_common::error::Failure;

/// List and change connection and rate limits, on all nodes
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct LimitsOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: LimitsCommand,
}

#[derive(Subcommand)]
enum LimitsCommand {
    /// List the limits that can change at run time
    List,
    /// Set a limit, which overrides the configuration files
    Set {
        /// A name from `quorate limits list`
        name: String,
        /// The new value; 0 means no limit
        value: u32,
    },
    /// Remove a limit's override, so that the configuration files apply
    Unset {
        /// A name from `quorate limits list`
        name: String,
    },
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(LimitsOptions { admin, action }: &LimitsOptions) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let change = match action {
        LimitsCommand::List => {
            return print_result(admin.format, &api.list::<Limit>("/limits", None)?, |list| {
                let row =
                    |limit: &Limit| [limit.name.clone(), limit.value.to_string(), name_of(limit.source)];
                table(["limit", "value", "source"], list.items.iter().map(row))
            });
        }
        LimitsCommand::Set { name, value } => LimitChange { name: name.clone(), value: Some(*value) },
        LimitsCommand::Unset { name } => LimitChange { name: name.clone(), value: None },
    };
    let summary = match change.value {
        Some(value) => format!("set {} to {value}", change.name),
        None => format!("removed the override of {}", change.name),
    };
    print_change(admin.format, &api.put("/limits", &change)?, &summary)
}
