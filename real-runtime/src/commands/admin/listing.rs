//! The arguments and formats that the `list` and `show` subcommands share.

use super::api::{AdminOptions, with_query};
use super::render::{print_result, table};
use clap::{Args, value_parser};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::messages::MessageDetails;
use quorate_common::admin_types::v1::sessions::SubscriptionDetails;
pub(super) use quorate_common::duration::format as duration;
use quorate_common::error::Failure;
pub(super) use quorate_common::noun::counted;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) const INCOMPLETE: &str = "incomplete: a node did not respond; see `quorate members`\n";

/// The client that a command applies to.
#[derive(Args)]
pub(super) struct ClientId {
    /// The client identifier
    #[arg(value_name = "CLIENT")]
    pub(super) id: String,
}

impl ClientId {
    /// Appends the identifier to `route`, as a query.
    pub(super) fn path(&self, route: &str) -> String {
        with_query(route, &IdQuery { id: self.id.clone() })
    }
}

/// The `--limit` option.
#[derive(Args, Clone, Copy)]
pub(super) struct ListLimit {
    /// List at most this many [default: all]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

impl ListLimit {
    pub(super) fn get(self) -> Option<usize> {
        self.limit.map(|limit| limit as usize)
    }
}

/// Prints the list at `path` as a table.
pub(super) fn print_list<T: Serialize + DeserializeOwned, const N: usize>(
    admin: &AdminOptions,
    path: &str,
    limit: ListLimit,
    header: [&str; N],
    row: impl Fn(&T) -> [String; N],
) -> Result<(), Failure> {
    let list: List<T> = admin.connect()?.list(path, limit.get())?;
    // The topic tree does not count the items of other pages.
    print_result(admin.format, &list, |list| list_table(list, !path.starts_with("/topics"), header, row))
}

/// The table of a list, and a line for any items that it lacks.
pub(super) fn list_table<T, const N: usize>(
    list: &List<T>,
    has_total: bool,
    header: [&str; N],
    row: impl Fn(&T) -> [String; N],
) -> String {
    let mut text = table(header, list.items.iter().map(row));
    if list.next_cursor.is_some() {
        let total = if has_total { format!(" of {}", list.total) } else { String::new() };
        text += &format!("the first {}{total}\n", list.items.len());
    }
    text + if list.is_complete { "" } else { INCOMPLETE }
}

pub(super) fn ago(seconds: Option<u64>) -> String {
    or_dash(seconds.map(|seconds| format!("{} ago", duration(seconds))))
}

/// Formats a number of queued messages, which is unknown if a node did not respond.
pub(super) fn queued_messages(count: Option<u64>) -> String {
    count
        .map_or_else(|| "an unknown number of queued messages".to_owned(), |it| counted(it, "queued message"))
}

pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// A table of subscriptions after an empty line, or nothing if there are none.
pub(super) fn subscriptions(filters: &[SubscriptionDetails]) -> String {
    let rows = filters.iter().map(|one| [one.filter.clone(), one.qos.to_string()]);
    if filters.is_empty() { String::new() } else { format!("\n{}", table(["subscription", "qos"], rows)) }
}

pub(super) const MESSAGE_HEADER: [&str; 6] = ["topic", "qos", "publisher", "bytes", "payload", "age"];

pub(super) fn message_row(message: &MessageDetails) -> [String; 6] {
    let rest = if message.is_truncated { "..." } else { "" };
    let payload = match (&message.text, &message.payload_base64) {
        (Some(text), _) => format!("{text}{rest}"),
        (None, Some(encoded)) => format!("(base64) {encoded}{rest}"),
        (None, None) => "(not shown)".to_owned(),
    };
    let publisher = or_dash(Some(&message.publisher).filter(|publisher| !publisher.is_empty()));
    let age = or_dash(message.age_s.map(duration));
    [message.topic.clone(), message.qos.to_string(), publisher, message.bytes.to_string(), payload, age]
}
