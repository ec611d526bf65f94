//! `quorate retained`: lists, shows and deletes retained messages.

use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::confirm::{ConfirmFlag, nothing_matches};
use crate::commands::admin::listing::{ListLimit, MESSAGE_HEADER, counted, message_row, or_dash, print_list};
use crate::commands::admin::render::{fields, print_result};
use broker_core::time::WallTime;
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::messages::{FilterQuery, MessageDetails, RetainedDeleted, TopicQuery};
use quorate_common::calendar::utc_string;
use quorate_common::error::Failure;

/// List, show or delete retained messages
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct RetainedOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: RetainedCommand,
}

#[derive(Subcommand)]
enum RetainedCommand {
    /// List the retained messages
    List {
        /// A topic filter, such as 'lab/#'
        filter: Option<String>,
        /// A part of the topic or the publisher
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Show the retained message of a topic
    Show {
        /// The topic name
        topic: String,
    },
    /// Delete retained messages; connected subscribers receive an empty message for each
    Delete {
        /// A topic filter, such as 'lab/#'
        filter: String,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(
    RetainedOptions { admin, action }: &RetainedOptions,
) -> Result<(), Failure> {
    match action {
        RetainedCommand::List { filter, search, limit } => {
            let path = with_query("/retained", &[("filter", filter), ("search", search)]);
            print_list(admin, &path, *limit, MESSAGE_HEADER, message_row)
        }
        RetainedCommand::Show { topic } => show(admin, topic),
        RetainedCommand::Delete { filter, confirmation } => delete(admin, filter, *confirmation),
    }
}

fn show(admin: &AdminOptions, topic: &str) -> Result<(), Failure> {
    let path = with_query("/retained/message", &TopicQuery { topic: topic.to_owned() });
    let message: MessageDetails = admin.connect()?.get(&path)?;
    print_result(admin.format, &message, |message| {
        let arrived = or_dash(message.arrived_ms.map(|ms| utc_string(WallTime::from_millis(ms))));
        fields(MESSAGE_HEADER.into_iter().zip(message_row(message)).chain([("arrived", arrived)]))
    })
}

fn delete(admin: &AdminOptions, filter: &str, confirmation: ConfirmFlag) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let query = FilterQuery { filter: filter.to_owned() };
    let path = with_query("/retained", &query);
    let found: List<MessageDetails> = api.list(&path, Some(1))?;
    if found.total == 0 && found.is_complete {
        return Err(nothing_matches(&format!("retained message matches \"{filter}\"")));
    }
    confirmation
        .ask_to_delete(&format!("{} matching \"{filter}\"", counted(found.total, "retained message")))?;
    let mut result: RetainedDeleted = api.delete(&path)?;
    // Stop at the initial count, so that the loop ends even if clients keep publishing retained messages.
    while result.remaining > 0 && result.deleted < found.total {
        let next: RetainedDeleted = api.delete_if_found(&path)?.unwrap_or_default();
        result = RetainedDeleted { deleted: result.deleted + next.deleted, ..next };
    }
    print_result(admin.format, &result, |result| {
        let deleted = format!("deleted {}", counted(result.deleted, "retained message"));
        match result.remaining {
            0 => deleted,
            remaining => format!("{deleted}; {remaining} more were retained meanwhile"),
        }
    })
}
