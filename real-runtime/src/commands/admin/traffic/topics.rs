//! `quorate topics`: browses the topic tree, and manages the silence rules and the upgrades of QoS 0.

use crate::commands::admin::access::shared::{notes, print_change};
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::listing::{INCOMPLETE, ListLimit, counted, or_dash, print_list};
use crate::commands::admin::render::{print_result, table};
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::devices::{
    ForgetResult, NewSilenceRule, SilenceQuery, SilenceRuleStatus, TopicNode,
};
use quorate_common::admin_types::v1::messages::Qos0Upgrade;
use quorate_common::duration;
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;

/// Browse the last values, and raise alerts for silent topics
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
    /// Add or change a silence rule: alert for each matching topic whose messages stop
    Watch {
        /// A topic filter, such as 'lab/+/freezer'
        filter: String,
        /// The pause that raises the alert, such as 90s, 10m, 2h or 7d
        #[arg(long, value_name = "TIME", value_parser = duration::parse)]
        after: u32,
        /// Do not watch the topics that match this filter, such as 'lab/+/status'; may be repeated
        #[arg(long, value_name = "FILTER")]
        except: Vec<String>,
    },
    /// List the silence rules and their silent topics
    Watched,
    /// Remove a silence rule
    Unwatch {
        /// A topic filter, such as 'lab/+/freezer'
        filter: String,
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
    let with_filter = |path, filter: &str| with_query(path, &SilenceQuery { filter: filter.to_owned() });
    match action {
        TopicsCommand::List { parent, search, limit } => {
            list(admin, &with_query("/topics", &[("parent", parent), ("search", search)]), *limit)
        }
        TopicsCommand::Watched => watched(admin),
        TopicsCommand::Watch { filter, after, except } => {
            watch(admin, &NewSilenceRule { filter: filter.clone(), except: except.clone(), after_s: *after })
        }
        TopicsCommand::Unwatch { filter } => {
            let changed = admin.connect()?.delete(&with_filter("/silence/rules", filter))?;
            print_change(admin.format, &changed, "removed the silence rule")
        }
        TopicsCommand::Forget { filter } => {
            let result: ForgetResult = admin.connect()?.delete(&with_filter("/silence/topics", filter))?;
            print_result(admin.format, &result, |result| {
                format!("forgot {}", counted(result.forgotten, "topic"))
            })
        }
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

fn watch(admin: &AdminOptions, rule: &NewSilenceRule) -> Result<(), Failure> {
    let mut summary =
        format!("watching {} for a pause of {}", rule.filter, duration::format(rule.after_s.into()));
    if !rule.except.is_empty() {
        summary = format!("{summary}, except {}", rule.except.join(", "));
    }
    let changed = admin.connect()?.put("/silence/rules", rule)?;
    print_change(admin.format, &changed, &summary)
}

fn watched(admin: &AdminOptions) -> Result<(), Failure> {
    let rules: List<SilenceRuleStatus> = admin.connect()?.get("/silence/rules")?;
    print_result(admin.format, &rules, |rules| {
        let rows = rules.items.iter().map(|rule| {
            let silent = (!rule.silent.is_empty()).then(|| rule.silent.join(", "));
            [rule.filter.clone(), duration::format(rule.after_s), rule.topics.to_string(), or_dash(silent)]
        });
        table(["filter", "after", "topics", "silent"], rows) + if rules.is_complete { "" } else { INCOMPLETE }
    })?;
    // The table keeps its released columns, so the exclusions go to standard error.
    for rule in rules.items.iter().filter(|rule| !rule.except.is_empty() && !admin.format.json) {
        let note = format!("{} excludes {}", rule.filter, rule.except.join(", "));
        write_stderr(&format!("{}\n", notes(&[note])));
    }
    Ok(())
}
