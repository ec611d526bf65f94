//! `quorate sessions`: lists, shows, deletes and unblocks sessions.

use super::dead_letters;
use super::listing::{
    self, INCOMPLETE, MESSAGE_HEADER, counted, duration, id_arg, limit_arg, message_row, option, or_dash,
    print_list,
};
use super::offline_sessions::{self, Selection};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::admin::confirm::{confirm, yes_arg};
use crate::commands::admin::render::{fields, print_result, table};
use crate::commands::args::{flag, value};
use clap::{ArgMatches, Args as _, Command, FromArgMatches as _};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::bridges::{DeadLetter, DeadLettersRemoved};
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::sessions::{
    SessionDeleted, SessionDetails, SessionSummary, SkipRequest, Skipped, StuckMessage,
};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_node::util::clock;

const HEADER: [&str; 7] = ["client", "owner", "state", "expires", "subscriptions", "queued", "bytes"];
const DEAD_LETTERS: &str = "/session/dead-letters";

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    listing::parent("sessions", "List, show or delete the sessions of the cluster").subcommands([
        Command::new("list").about("List the sessions and the shared subscriptions").args([
            option("search", "TEXT", "A part of the client identifier"),
            option("user", "NAME", "The sessions of this user"),
            option("sort", "FIELD", "Sort by client identifier, or longest queue first")
                .value_parser(["client", "messages"])
                .default_value("client"),
            limit_arg(),
        ]),
        Command::new("show")
            .about("Show a session, its subscriptions and its first queued messages")
            .arg(id_arg()),
        Selection::augment_args(Command::new("delete"))
            .about(
                "Delete a session and its queue, and disconnect its client; or delete many offline sessions",
            )
            .args([
                id_arg().required(false).required_unless_present("selection").conflicts_with("selection"),
                flag("dry-run", "List the selected sessions, and delete none").conflicts_with("id"),
                yes_arg(),
            ]),
        Command::new("skip")
            .about("Move aside the message on which a client keeps closing its connection")
            .args([id_arg(), flag("discard", "Keep no dead letter, for example because the disk is full")]),
        Command::new("dead-letters")
            .about("List the messages that were skipped")
            .args([id_arg(), limit_arg()]),
        Command::new("discard").about("Delete the messages that were skipped").args([id_arg(), yes_arg()]),
    ])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    match matches.subcommand().expect("a subcommand is required") {
        ("list", matches) => list(matches),
        ("show", matches) => show(matches),
        ("delete", matches) if matches.contains_id("id") => delete(matches),
        ("delete", matches) => delete_selected(matches),
        ("skip", matches) => skip(matches),
        ("dead-letters", matches) => dead_letters::print(matches, DEAD_LETTERS, "id"),
        ("discard", matches) => discard(matches),
        (name, _) => unreachable!("the subcommand `{name}` is defined but not dispatched"),
    }
}

fn list(matches: &ArgMatches) -> Result<(), Failure> {
    print_list(matches, "/sessions", &["search", "user", "sort"], HEADER, row)
}

fn row(session: &SessionSummary) -> [String; 7] {
    [
        session.client.clone(),
        or_dash(session.user.as_ref()),
        state(session),
        expiry(session),
        session.subscriptions.to_string(),
        session.messages.to_string(),
        session.bytes.to_string(),
    ]
}

fn delete_selected(matches: &ArgMatches) -> Result<(), Failure> {
    let selection = Selection::from_arg_matches(matches).expect("the command has these arguments");
    if !matches.get_flag("dry-run") {
        return offline_sessions::delete(matches, &selection);
    }
    print_result(matches, &offline_sessions::find(&mut Api::connect(matches)?, &selection)?, |list| {
        format!(
            "{}would delete {}",
            table(HEADER, list.items.iter().map(row)),
            counted(list.total, "session")
        )
    })
}

fn show(matches: &ArgMatches) -> Result<(), Failure> {
    let details: SessionDetails = Api::connect(matches)?.get(&path(matches))?;
    print_result(matches, &details, |details| {
        let session = &details.session;
        let (name, holder) = match &session.group {
            Some(group) => ("group", ("members", group.clients.join(", "))),
            None => ("client", ("owner", or_dash(session.user.as_ref()))),
        };
        let mut text = fields([
            (name, session.client.clone()),
            holder,
            ("state", state(session)),
            ("expires", expiry(session)),
            (
                "queued",
                format!("{}, {}", counted(session.messages, "message"), counted(session.bytes, "byte")),
            ),
        ]) + &listing::subscriptions(&details.filters);
        if !details.groups.is_empty() {
            let row = |group: &SessionSummary| {
                [group.client.clone(), state(group), group.messages.to_string(), group.bytes.to_string()]
            };
            text += &format!(
                "\n{}",
                table(["group", "state", "queued", "bytes"], details.groups.iter().map(row))
            );
        }
        text.extend(details.stuck_on.as_ref().map(describe_stuck));
        if !details.queued.is_empty() {
            text += &format!("\n{}", table(MESSAGE_HEADER, details.queued.iter().map(message_row)));
        }
        text + if details.is_complete { "" } else { INCOMPLETE }
    })
}

fn describe_stuck(stuck: &StuckMessage) -> String {
    let connections = counted(stuck.closes.into(), "connection");
    let message = match &stuck.message {
        Some(message) => table(MESSAGE_HEADER, [message].into_iter().map(message_row)),
        None => "(being read from disk; ask again)\n".to_owned(),
    };
    format!(
        "\n{connections} ended when this message was sent again; `quorate sessions skip` moves it \
         aside:\n{message}"
    )
}

fn delete(matches: &ArgMatches) -> Result<(), Failure> {
    let mut api = Api::connect(matches)?;
    let id: String = value(matches, "id");
    // A session can be deleted although a node does not answer. The deletion reports a missing session.
    let details = api.get::<SessionDetails>(&path(matches)).ok();
    if details.as_ref().is_some_and(|details| details.session.group.is_some()) {
        return Err(Failure::run(
            "this is a shared subscription, which ends with its last member; delete the sessions of the \
             members that `quorate sessions show` names",
        ));
    }
    let (count, losses) =
        details.as_ref().map_or_else(|| (0, "an unknown number of queued messages".to_owned()), losses);
    confirm(matches, &format!("delete the session of \"{id}\" and drop {losses}"))?;
    if matches.get_flag("yes") && count > 0 {
        eprintln!("dropping {}", plain(&losses));
    }
    let result: SessionDeleted = api.delete(&path(matches))?;
    print_result(matches, &result, |result| format!("deleted {}", counted(result.deleted, "session")))
}

/// Counts and describes the messages that end with a session: its own, and those of the groups that have no
/// other member.
fn losses(details: &SessionDetails) -> (u64, String) {
    let is_last = |summary: &&SessionSummary| summary.group.as_ref().is_some_and(|group| group.members == 1);
    let groups = || details.groups.iter().filter(is_last).filter(|group| group.messages > 0);
    let total = details.session.messages + groups().map(|group| group.messages).sum::<u64>();
    let bound = if details.is_complete { "" } else { "at least " };
    let mut text = format!("{bound}{}", counted(total, "queued message"));
    for SessionSummary { client, messages, .. } in groups() {
        text += &format!(", including {messages} of \"{client}\", whose last member it is");
    }
    (total, text)
}

fn skip(matches: &ArgMatches) -> Result<(), Failure> {
    let request = SkipRequest { id: value(matches, "id"), discard: matches.get_flag("discard") };
    let skipped: Skipped = Api::connect(matches)?.post("/session/skip", &request)?;
    print_result(matches, &skipped, |Skipped { topic, dead_letter, was_connected }| {
        let fate = match dead_letter {
            Some(_) => "`quorate sessions dead-letters` lists it",
            None => "it is discarded",
        };
        let delay = "\nit leaves the queue when the current connection ends, as by `quorate clients kick`";
        format!("skipped a message on {}; {fate}{}", plain(topic), if *was_connected { delay } else { "" })
    })
}

fn discard(matches: &ArgMatches) -> Result<(), Failure> {
    let mut api = Api::connect(matches)?;
    let id: String = value(matches, "id");
    let path = with_query(DEAD_LETTERS, &IdQuery { id: id.clone() });
    let found: List<DeadLetter> = api.list(&path, Some(1))?;
    confirm(matches, &format!("delete {} of \"{id}\"", counted(found.total, "dead letter")))?;
    let mut total = DeadLettersRemoved { messages: 0, remaining: 1 };
    while total.remaining > 0 {
        let part: DeadLettersRemoved = api.delete(&path)?;
        total = DeadLettersRemoved { messages: total.messages + part.messages, ..part };
    }
    print_result(matches, &total, |total| format!("deleted {}", counted(total.messages, "message")))
}

fn path(matches: &ArgMatches) -> String {
    with_query("/session", &IdQuery { id: value(matches, "id") })
}

fn state(session: &SessionSummary) -> String {
    if let Some(group) = &session.group {
        return format!("{} of {} connected", group.connected, counted(group.members, "member"));
    }
    match (session.connected_to, session.offline_since_ms) {
        (Some(node), _) => format!("connected to node {node}"),
        (None, Some(since_ms)) => {
            format!("offline for {}", duration(clock::wall().as_millis().saturating_sub(since_ms) / 1_000))
        }
        (None, None) => "offline, unknown since when".to_owned(),
    }
}

fn expiry(session: &SessionSummary) -> String {
    match (session.expires_in_s, session.expiry_s) {
        _ if session.group.is_some() => "with its last member".to_owned(),
        (Some(seconds), _) => format!("in {}", duration(seconds)),
        (None, Some(0)) => "on disconnect".to_owned(),
        (None, Some(seconds)) => format!("{} after disconnect", duration(seconds.into())),
        (None, None) => "never".to_owned(),
    }
}
