//! `quorate topics`: browses the topic tree, and manages the rules for alerts and the upgrades of QoS 0.

use super::watch::{WatchOptions, forget, unwatch, watch, watched};
use crate::commands::admin::access::shared::print_change;
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::listing::{ListLimit, counted, or_dash, print_list};
use crate::commands::admin::render::{print_result, table};
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::devices::TopicNode;
use quorate_common::admin_types::v1::messages::Qos0Upgrade;
use quorate_common::duration;
use quorate_common::error::Failure;

/// Browse the last values, and raise alerts for silent topics and bad values
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct TopicsOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: TopicsCommand,
}

#[derive(Subcommand)]
enum TopicsCommand {
    /// List one level of topics, with their last values, ages and rates
    List {
        /// The topic whose children are listed [default: the first level]
        parent: Option<String>,
        /// List the whole topics that contain this text
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Add or change a rule: alert for each matching topic whose messages stop, or whose value is out of range
    Watch(WatchOptions),
    /// List the rules, and the topics that are silent or out of range
    Watched,
    /// Remove the rules that have a filter
    Unwatch {
        /// A topic filter, such as 'lab/+/freezer'
        filter: String,
        /// Remove only the value rule for this field, or with '' that for the whole payload
        #[arg(long, value_name = "NAME")]
        field: Option<String>,
    },
    /// Stop watching the topics of a retired device, until their next message
    Forget {
        /// A topic filter, such as 'lab/+/freezer'
        filter: String,
    },
    /// Deliver QoS 0 messages with QoS 1, so that a logger loses none while it is away
    UpgradeQos0 {
        /// A topic filter, such as 'lab/#' [default: list the filters that this command has added]
        filter: Option<String>,
        /// Remove the filter
        #[arg(long, requires = "filter")]
        remove: bool,
    },
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(TopicsOptions { admin, action }: &TopicsOptions) -> Result<(), Failure> {
    match action {
        TopicsCommand::List { parent, search, limit } => {
            list(admin, &with_query("/topics", &[("parent", parent), ("search", search)]), *limit)
        }
        TopicsCommand::Watched => watched(admin),
        TopicsCommand::Watch(options) => watch(admin, options),
        TopicsCommand::Unwatch { filter, field } => unwatch(admin, filter, field.as_deref()),
        TopicsCommand::Forget { filter } => forget(admin, filter),
        TopicsCommand::UpgradeQos0 { filter, remove } => upgrade_qos0(admin, filter.clone(), *remove),
    }
}

fn upgrade_qos0(admin: &AdminOptions, filter: Option<String>, remove: bool) -> Result<(), Failure> {
    const PATH: &str = "/qos0-upgrades";
    let Some(upgrade) = filter.map(|filter| Qos0Upgrade { filter }) else {
        let upgrades: List<Qos0Upgrade> = admin.connect()?.get(PATH)?;
        return print_result(admin.format, &upgrades, |upgrades| {
            table(["filter"], upgrades.items.iter().map(|upgrade| [upgrade.filter.clone()]))
        });
    };
    if remove {
        print_change(
            admin.format,
            &admin.connect()?.delete(&with_query(PATH, &upgrade))?,
            "removed the filter",
        )
    } else {
        let summary = format!("QoS 0 messages on {} are now delivered with QoS 1", upgrade.filter);
        print_change(admin.format, &admin.connect()?.put(PATH, &upgrade)?, &summary)
    }
}

fn list(admin: &AdminOptions, path: &str, limit: ListLimit) -> Result<(), Failure> {
    let header = ["topic", "age", "messages", "per second", "last value"];
    print_list(admin, path, limit, header, |node: &TopicNode| {
        let value = node.value.as_ref().map(|value| match &value.text {
            Some(text) => format!("{text}{}", if value.is_truncated { "..." } else { "" }),
            None if value.is_withheld => "(not shown)".to_owned(),
            None => format!("(binary, {})", counted(value.bytes, "byte")),
        });
        [
            format!("{}{}", node.topic, if node.has_children { "/#" } else { "" }),
            duration::format(node.age_s),
            node.messages.to_string(),
            format!("{:.2}", node.rate),
            or_dash(value),
        ]
    })
}
