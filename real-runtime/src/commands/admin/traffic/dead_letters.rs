//! `quorate bridges dead-letters`, `resend` and `discard`: the messages that a bridge could not forward.

use super::listing::{counted, duration, limit_arg, message_row, print_list};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::admin::confirm::{confirm, yes_arg};
use crate::commands::admin::render::print_result;
use crate::commands::args::value;
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::bridges::{DeadLetter, DeadLetterSelection, DeadLettersRemoved};
use quorate_common::error::Failure;
use quorate_node::util::clock;

const PATH: &str = "/bridge/dead-letters";

/// Defines the subcommands of `quorate bridges`.
pub(super) fn commands() -> [Command; 3] {
    let bridge = || Arg::new("bridge").value_name("BRIDGE").required(true).help("The name of the bridge");
    let id = || {
        Arg::new("id").value_name("ID").value_parser(value_parser!(u64)).help("One message [default: all]")
    };
    [
        Command::new("dead-letters")
            .about("List the messages that a bridge could not forward")
            .args([bridge(), limit_arg()]),
        Command::new("resend").about("Queue dead letters again").args([bridge(), id()]),
        Command::new("discard").about("Delete dead letters").args([bridge(), id(), yes_arg()]),
    ]
}

pub(super) fn list(matches: &ArgMatches) -> Result<(), Failure> {
    print(matches, PATH, "bridge")
}

/// Prints the dead letters at `path`. The argument named `owner` selects the bridge or the session.
pub(super) fn print(matches: &ArgMatches, path: &str, owner: &str) -> Result<(), Failure> {
    let header = ["id", "age", "topic", "qos", "bytes", "reason", "payload"];
    print_list(matches, path, &[owner], header, |stored: &DeadLetter| {
        let [topic, qos, _, bytes, payload, _] = message_row(&stored.message);
        let age_s = (clock::wall().as_millis() / 1_000).saturating_sub(stored.id / 1_000_000);
        [stored.id.to_string(), duration(age_s), topic, qos, bytes, stored.reason.clone(), payload]
    })
}

/// Resends or discards the selected messages.
pub(super) fn remove(matches: &ArgMatches, resends: bool) -> Result<(), Failure> {
    let mut api = Api::connect(matches)?;
    let (bridge, id): (String, _) = (value(matches, "bridge"), matches.get_one::<u64>("id").copied());
    let found: List<DeadLetter> = api.list(&with_query(PATH, &[("bridge", &bridge)]), None)?;
    if !resends {
        let count = if id.is_some() { 1 } else { found.total };
        confirm(matches, &format!("delete {} of the bridge \"{bridge}\"", counted(count, "dead letter")))?;
    }
    // Bound the IDs so that the loop ends: a resent message can be dead-lettered again while it runs.
    let id_max = Some(found.items.last().map_or(0, |stored| stored.id));
    let selection = DeadLetterSelection { bridge, id, id_max };
    let mut total = DeadLettersRemoved { messages: 0, remaining: 1 };
    while total.remaining > 0 {
        let part: DeadLettersRemoved = match resends {
            true => api.post("/bridge/resend", &selection)?,
            false => api.delete(&with_query(PATH, &selection))?,
        };
        total = DeadLettersRemoved { messages: total.messages + part.messages, ..part };
    }
    print_result(matches, &total, |total| {
        format!("{} {}", if resends { "queued" } else { "deleted" }, counted(total.messages, "message"))
    })
}
