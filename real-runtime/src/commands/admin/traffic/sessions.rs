//! `quorate sessions`: lists, shows, deletes and unblocks sessions.

use super::dead_letters;
use super::offline_sessions::{self, SessionSelection};
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::confirm::{ConfirmFlag, announce_deletion};
use crate::commands::admin::listing::{
    self, ClientId, INCOMPLETE, ListLimit, MESSAGE_HEADER, counted, duration, message_row, or_dash,
    print_list, queued_messages,
};
use crate::commands::admin::render::{fields, print_result, table};
use clap::{Args, Subcommand};
use hyper::{Method, StatusCode};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::bridges::DeadLetter;
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::sessions::{
    SessionDeleted, SessionDetails, SessionSummary, SkipRequest, SkipResult, StuckMessage,
};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_node::util::clock;

const HEADER: [&str; 7] = ["client", "owner", "state", "expires", "subscriptions", "queued", "bytes"];
const DEAD_LETTERS: &str = "/session/dead-letters";

/// List, show or delete the sessions of the cluster
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct SessionsOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: SessionsCommand,
}

#[derive(Subcommand)]
enum SessionsCommand {
    /// List the sessions and the shared subscriptions
    List {
        /// A part of the client identifier
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// The sessions of this user
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// Sort by client identifier, or longest queue first
        #[arg(long, value_name = "FIELD", value_parser = ["client", "messages"], default_value = "client")]
        sort: String,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Show a session, its subscriptions and its first queued messages
    Show(ClientId),
    /// Delete a session and its queue, and disconnect its client; or delete many offline sessions
    Delete {
        /// The client identifier
        #[arg(value_name = "CLIENT", required_unless_present = "selection", conflicts_with = "selection")]
        id: Option<String>,
        #[command(flatten)]
        selection: SessionSelection,
        /// List the selected sessions, and delete none
        #[arg(long, conflicts_with = "id")]
        dry_run: bool,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
    /// Move aside the message on which a client keeps closing its connection
    Skip {
        #[command(flatten)]
        client: ClientId,
        /// Keep no dead letter, for example because the disk is full
        #[arg(long)]
        discard: bool,
    },
    /// List the messages that were skipped
    DeadLetters {
        #[command(flatten)]
        client: ClientId,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Delete the messages that were skipped
    Discard {
        #[command(flatten)]
        client: ClientId,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(
    SessionsOptions { admin, action }: &SessionsOptions,
) -> Result<(), Failure> {
    match action {
        SessionsCommand::List { search, user, sort, limit } => {
            let query = [("search", search.as_ref()), ("user", user.as_ref()), ("sort", Some(sort))];
            print_list(admin, &with_query("/sessions", &query), *limit, HEADER, row)
        }
        SessionsCommand::Show(client) => show(admin, client),
        SessionsCommand::Delete { id: Some(id), confirmation, .. } => delete(admin, id, *confirmation),
        SessionsCommand::Delete { selection, dry_run: true, .. } => list_selected(admin, selection),
        SessionsCommand::Delete { selection, confirmation, .. } => {
            offline_sessions::delete(admin, selection, *confirmation)
        }
        SessionsCommand::Skip { client, discard } => {
            skip(admin, &SkipRequest { id: client.id.clone(), discard: *discard })
        }
        SessionsCommand::DeadLetters { client, limit } => {
            dead_letters::print(admin, &client.path(DEAD_LETTERS), *limit)
        }
        SessionsCommand::Discard { client, confirmation } => discard(admin, &client.id, *confirmation),
    }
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

fn list_selected(admin: &AdminOptions, selection: &SessionSelection) -> Result<(), Failure> {
    print_result(admin.format, &offline_sessions::find(&mut admin.connect()?, selection)?, |list| {
        format!(
            "{}would delete {}",
            table(HEADER, list.items.iter().map(row)),
            counted(list.total, "session")
        )
    })
}

fn show(admin: &AdminOptions, client: &ClientId) -> Result<(), Failure> {
    let details: SessionDetails = admin.connect()?.get(&client.path("/session"))?;
    print_result(admin.format, &details, |details| {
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

fn delete(admin: &AdminOptions, id: &str, confirmation: ConfirmFlag) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let path = with_query("/session", &IdQuery { id: id.to_owned() });
    let response = api.send(Method::GET, &path, None)?;
    // A session can be deleted although a node does not answer.
    let is_unknown = response.status == StatusCode::SERVICE_UNAVAILABLE;
    let details: Option<SessionDetails> = (!is_unknown).then(|| api.decode(response)).transpose()?;
    if details.as_ref().is_some_and(|details| details.session.group.is_some()) {
        return Err(Failure::run(
            "this is a shared subscription, which ends with its last member; delete the sessions of the \
             members that `quorate sessions show` names",
        ));
    }
    let losses = details.as_ref().map_or_else(|| queued_messages(None), losses);
    confirmation.ask_to_delete(&format!("the session of \"{id}\" with {losses}"))?;
    let result: SessionDeleted = api.delete(&path)?;
    print_result(admin.format, &result, |result| {
        format!("deleted {} with {}", counted(result.deleted, "session"), queued_messages(result.messages))
    })
}

/// Describes the messages that end with a session: its own, and those of the groups that have no other member.
fn losses(details: &SessionDetails) -> String {
    let bound = if details.is_complete { "" } else { "at least " };
    let mut text = format!("{bound}{}", queued_messages(Some(details.dropped_by_deletion())));
    for SessionSummary { client, messages, .. } in details.ending_groups() {
        text += &format!(", including {messages} of \"{client}\", whose last member it is");
    }
    text
}

fn skip(admin: &AdminOptions, request: &SkipRequest) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    if request.discard {
        let details: SessionDetails =
            api.get(&with_query("/session", &IdQuery { id: request.id.clone() }))?;
        if let Some(stuck) = details.stuck_on {
            let topic = stuck.message.map(|message| format!(" on {}", message.topic)).unwrap_or_default();
            announce_deletion(&format!("1 message{topic} from the queue of \"{}\"", request.id));
        }
    }
    let skipped: SkipResult = api.post("/session/skip", request)?;
    print_result(admin.format, &skipped, |SkipResult { topic, dead_letter, was_connected }| {
        let fate = match dead_letter {
            Some(_) => "`quorate sessions dead-letters` lists it",
            None => "it is discarded",
        };
        let delay = "\nit leaves the queue when the current connection ends, as by `quorate clients kick`";
        format!("skipped a message on {}; {fate}{}", plain(topic), if *was_connected { delay } else { "" })
    })
}

fn discard(admin: &AdminOptions, id: &str, confirmation: ConfirmFlag) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let path = with_query(DEAD_LETTERS, &IdQuery { id: id.to_owned() });
    let found: List<DeadLetter> = api.list(&path, Some(1))?;
    dead_letters::discard(admin, &mut api, &path, (&found, &format!("\"{id}\"")), confirmation)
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
