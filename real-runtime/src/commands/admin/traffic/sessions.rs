//! `quorate sessions`: lists, shows and deletes sessions.

use super::listing::{
    self, INCOMPLETE, MESSAGE_HEADER, counted, duration, id_arg, limit_arg, message_row, option, or_dash,
    print_list,
};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::admin::confirm::{confirm, yes_arg};
use crate::commands::admin::render::{fields, print_result, table};
use crate::commands::args::value;
use clap::{ArgMatches, Command};
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::sessions::{SessionDeleted, SessionDetails, SessionSummary};
use quorate_common::error::Failure;
use quorate_node::util::clock;

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    listing::parent("sessions", "List, show or delete the sessions of the cluster").subcommands([
        Command::new("list").about("List the sessions").args([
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
        Command::new("delete")
            .about("Delete a session and its queued messages, and disconnect its client")
            .args([id_arg(), yes_arg()]),
    ])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    match matches.subcommand().expect("a subcommand is required") {
        ("list", matches) => list(matches),
        ("show", matches) => show(matches),
        ("delete", matches) => delete(matches),
        (name, _) => unreachable!("the subcommand `{name}` is defined but not dispatched"),
    }
}

fn list(matches: &ArgMatches) -> Result<(), Failure> {
    let header = ["client", "owner", "state", "expires", "subscriptions", "queued", "bytes"];
    print_list(matches, "/sessions", &["search", "user", "sort"], header, |session: &SessionSummary| {
        [
            session.client.clone(),
            or_dash(session.user.as_ref()),
            state(session),
            expiry(session),
            session.subscriptions.to_string(),
            session.messages.to_string(),
            session.bytes.to_string(),
        ]
    })
}

fn show(matches: &ArgMatches) -> Result<(), Failure> {
    let details: SessionDetails = Api::connect(matches)?.get(&path(matches))?;
    print_result(matches, &details, |details| {
        let session = &details.session;
        let mut text = fields([
            ("client", session.client.clone()),
            ("owner", or_dash(session.user.as_ref())),
            ("state", state(session)),
            ("expires", expiry(session)),
            (
                "queued",
                format!("{}, {}", counted(session.messages, "message"), counted(session.bytes, "byte")),
            ),
        ]) + &listing::subscriptions(&details.filters);
        if !details.queued.is_empty() {
            text += &format!("\n{}", table(MESSAGE_HEADER, details.queued.iter().map(message_row)));
        }
        text + if details.is_complete { "" } else { INCOMPLETE }
    })
}

fn delete(matches: &ArgMatches) -> Result<(), Failure> {
    let mut api = Api::connect(matches)?;
    let id: String = value(matches, "id");
    confirm(matches, &format!("delete the session of \"{id}\" with all its queued messages"))?;
    let result: SessionDeleted = api.delete(&path(matches))?;
    print_result(matches, &result, |result| format!("deleted {}", counted(result.deleted, "session")))
}

fn path(matches: &ArgMatches) -> String {
    with_query("/session", &IdQuery { id: value(matches, "id") })
}

fn state(session: &SessionSummary) -> String {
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
        (Some(seconds), _) => format!("in {}", duration(seconds)),
        (None, Some(0)) => "on disconnect".to_owned(),
        (None, Some(seconds)) => format!("{} after disconnect", duration(seconds.into())),
        (None, None) => "never".to_owned(),
    }
}
