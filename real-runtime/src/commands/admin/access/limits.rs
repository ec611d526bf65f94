//! `quorate limits`: changes the `[protection]` limits of all nodes at run time.

use super::shared::{group, name_of, positional, print_change};
use crate::commands::admin::api::Api;
use crate::commands::admin::render::{print_result, table};
use crate::commands::args::value;
use clap::{ArgMatches, Command, value_parser};
use quorate_common::admin_types::v1::access::{Limit, LimitChange};
use quorate_common::error::Failure;

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    let name = || positional("name", "NAME", "A name from `quorate limits list`");
    group("limits", "List and change connection and rate limits, on all nodes").subcommands([
        Command::new("list").about("List the limits that can change at run time"),
        Command::new("set").about("Set a limit, which overrides the configuration files").args([
            name(),
            positional("value", "VALUE", "The new value; 0 means no limit").value_parser(value_parser!(u32)),
        ]),
        Command::new("unset")
            .about("Remove a limit's override, so that the configuration files apply")
            .arg(name()),
    ])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let (action, matches) = matches.subcommand().expect("a subcommand is required");
    let mut api = Api::connect(matches)?;
    if action == "list" {
        return print_result(matches, &api.list::<Limit>("/limits", None)?, |list| {
            let row = |limit: &Limit| [limit.name.clone(), limit.value.to_string(), name_of(limit.source)];
            table(["limit", "value", "source"], list.items.iter().map(row))
        });
    }
    let change = LimitChange {
        name: value(matches, "name"),
        value: (action == "set").then(|| value(matches, "value")),
    };
    let summary = match change.value {
        Some(value) => format!("set {} to {value}", change.name),
        None => format!("removed the override of {}", change.name),
    };
    print_change(matches, &api.put("/limits", &change)?, &summary)
}
