//! The arguments and formats that the `list` and `show` subcommands share.

use crate::commands::admin::api::{Api, connection_args, with_query};
use crate::commands::admin::render::{json_arg, print_result, table};
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::messages::MessageDetails;
use quorate_common::admin_types::v1::sessions::SubscriptionDetails;
pub(super) use quorate_common::duration::format as duration;
use quorate_common::error::Failure;
pub(super) use quorate_common::noun::counted;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) const INCOMPLETE: &str = "incomplete: a node did not respond; see `quorate members`\n";

/// A command whose subcommands are clients of the API.
pub(super) fn parent(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).subcommand_required(true).args(connection_args()).arg(json_arg())
}

/// An option `--name VALUE`.
pub(in crate::commands::admin) fn option(
    name: &'static str,
    value_name: &'static str,
    help: &'static str,
) -> Arg {
    Arg::new(name).long(name).value_name(value_name).help(help)
}

pub(super) fn id_arg() -> Arg {
    Arg::new("id").value_name("CLIENT").required(true).help("The client identifier")
}

pub(in crate::commands::admin) fn limit_arg() -> Arg {
    option("limit", "N", "List at most this many [default: all]").value_parser(value_parser!(u32).range(1..))
}

/// Prints the list at `path` as a table. The arguments named `parameters` form the query.
pub(in crate::commands::admin) fn print_list<T: Serialize + DeserializeOwned, const N: usize>(
    matches: &ArgMatches,
    path: &str,
    parameters: &[&str],
    header: [&str; N],
    row: impl Fn(&T) -> [String; N],
) -> Result<(), Failure> {
    let query: Vec<_> = parameters.iter().map(|name| (name, matches.get_one::<String>(name))).collect();
    let limit = matches.get_one::<u32>("limit").map(|limit| *limit as usize);
    let list: List<T> = Api::connect(matches)?.list(&with_query(path, &query), limit)?;
    print_result(matches, &list, |list| {
        let mut text = table(header, list.items.iter().map(row));
        if list.next_cursor.is_some() {
            // The topic tree does not count the items of other pages.
            let total = if path == "/topics" { String::new() } else { format!(" of {}", list.total) };
            text += &format!("the first {}{total}\n", list.items.len());
        }
        text + if list.is_complete { "" } else { INCOMPLETE }
    })
}

pub(in crate::commands::admin) fn or_dash(value: Option<impl ToString>) -> String {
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
