//! `quorate sessions delete` with a selection: deletes offline sessions in bulk.
//!
//! The command reads the session list twice. The first pass finds the sessions for the confirmation. The
//! second deletes them one page at a time, and keeps those that no longer match, because clients may
//! reconnect meanwhile. A deletion is unconditional, so a reconnect during the deletion of its own page goes
//! unnoticed.

use crate::commands::admin::api::{AdminOptions, ApiClient, with_query};
use crate::commands::admin::confirm::{ConfirmFlag, nothing_matches};
use crate::commands::admin::listing::{counted, queued_messages};
use crate::commands::admin::render::print_result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hyper::{Method, StatusCode};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::sessions::{SessionDeleted, SessionSort, SessionSummary, SessionsQuery};
use quorate_common::duration;
use quorate_common::ending_groups::{self, OrphanedSharedGroups};
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_node::util::clock;
use serde::Serialize;
use std::collections::BTreeSet;
use std::thread;

/// The page size of the second pass. A smaller page is fresher, but the nodes scan all sessions for each one.
const PAGE_SESSIONS: usize = 250;
/// The number of concurrent deletions, which share their disk syncs.
const CONNECTIONS: usize = 8;

/// The conditions that an offline session must all meet. An empty text is refused, because it is likely to be
/// an unset shell variable, and would match every session.
#[derive(Args)]
#[group(id = "selection")]
pub(super) struct SessionSelection {
    /// Instead of CLIENT: all offline sessions
    #[arg(long)]
    offline: bool,
    /// The sessions that have been offline for at least this time, such as 12h or 30d
    #[arg(long, value_name = "TIME", value_parser = duration::parse_age)]
    offline_for: Option<u32>,
    /// The offline sessions that have no queued messages
    #[arg(long)]
    empty: bool,
    /// The offline sessions whose client identifiers begin with TEXT
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// The offline sessions whose client identifiers contain TEXT, in any case
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    search: Option<String>,
    /// The offline sessions of this user
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
}

impl SessionSelection {
    fn query(&self) -> SessionsQuery {
        let search = self.search.clone().or_else(|| self.prefix.clone());
        SessionsQuery { search, sort: Some(SessionSort::Client), ..SessionsQuery::default() }
    }

    /// Whether a result of [`Self::query`] is selected. `None` if that depends on an unknown disconnect time.
    fn includes(&self, session: &SessionSummary) -> Option<bool> {
        let is_candidate = session.connected_to.is_none()
            && session.group.is_none()
            && (!self.empty || session.messages == 0)
            && !session.client.starts_with("$bridge/")
            && self.prefix.as_ref().is_none_or(|prefix| session.client.starts_with(prefix))
            && (self.user.is_none() || session.user == self.user);
        let Some(seconds) = self.offline_for.filter(|_| is_candidate) else { return Some(is_candidate) };
        Some(
            clock::wall().as_millis().saturating_sub(session.offline_since_ms?) / 1_000 >= u64::from(seconds),
        )
    }

    /// Reduces `list`, which is sorted by client identifier, to the selected sessions.
    fn filter(&self, list: &List<SessionSummary>) -> Result<Vec<SessionSummary>, Failure> {
        if !list.is_complete {
            return Err(Failure::run(
                "cannot list all sessions, because a node did not respond; check `quorate members`",
            ));
        }
        // Federated nodes can have several sessions with one identifier, and a deletion ends them all.
        let clients = list.items.chunk_by(|one, next| one.client == next.client);
        let selected = clients.filter(|sessions| sessions.iter().all(|one| self.includes(one) == Some(true)));
        Ok(selected.flatten().cloned().collect())
    }
}

#[derive(Serialize)]
struct SessionDeletionReport {
    deleted: u64,
    /// The number of messages that were queued for them, or for groups without another member. Null if a node did
    /// not respond.
    messages: Option<u64>,
    /// The number of selected sessions that have reconnected or ended before their turn.
    skipped: u64,
}

/// Lists the selected sessions.
pub(super) fn find(
    api: &mut ApiClient,
    selection: &SessionSelection,
) -> Result<List<SessionSummary>, Failure> {
    let all = api.list(&with_query("/sessions", &selection.query()), None)?;
    let items = selection.filter(&all)?;
    let unknown = all.items.iter().filter(|session| selection.includes(session).is_none()).count();
    if unknown > 0 {
        write_stderr(&format!(
            "note: --offline-for leaves out {} whose disconnect time is unknown; use --prefix, --search, \
             --user or --empty instead\n",
            counted(unknown as u64, "offline session")
        ));
    }
    Ok(List { total: items.len() as u64, items, ..all })
}

/// Deletes the selected sessions, after a confirmation.
pub(super) fn delete(
    admin: &AdminOptions,
    selection: &SessionSelection,
    confirmation: ConfirmFlag,
) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let found = find(&mut api, selection)?;
    let confirmed = clients_of(&found.items);
    let (total, mut deleted) = (confirmed.len() as u64, Vec::new());
    if total == 0 {
        return Err(nothing_matches("offline session meets these conditions"));
    }
    let messages = find_groups(&mut api, &confirmed)?.map(|groups| count_dropped(&found.items, &groups));
    confirmation.ask_to_delete(&format!(
        "{} with {}",
        counted(total, "offline session"),
        queued_messages(messages)
    ))?;
    // The queues may have grown during the question. The responses to the deletions cannot replace this count,
    // because none of them includes a group whose last members are deleted concurrently.
    let groups = find_groups(&mut api, &confirmed)?;
    delete_pages(&mut api, selection, confirmed, &mut deleted).map_err(|error| {
        let count = deleted.len();
        Failure::run(format!("{error}. Deleted {count} of {total} sessions; repeat the command for the rest"))
    })?;
    let (messages, deleted) = (groups.map(|groups| count_dropped(&deleted, &groups)), deleted.len() as u64);
    print_result(
        admin.format,
        &SessionDeletionReport { deleted, messages, skipped: total - deleted },
        |report| {
            let deleted =
                format!("deleted {} with {}", counted(report.deleted, "session"), queued_messages(messages));
            match report.skipped {
                0 => deleted,
                skipped => format!("{deleted}; skipped {skipped} that reconnected or ended meanwhile"),
            }
        },
    )
}

fn clients_of(sessions: &[SessionSummary]) -> BTreeSet<&str> {
    let mut clients = BTreeSet::new();
    clients.extend(sessions.iter().map(|session| session.client.as_str()));
    clients
}

/// The number of messages that a deletion of `sessions` drops.
fn count_dropped(sessions: &[SessionSummary], groups: &OrphanedSharedGroups) -> u64 {
    sessions.iter().map(|session| session.messages).sum::<u64>() + groups.messages(&clients_of(sessions))
}

/// The groups that may end with the sessions of `clients`. `None` if a node did not respond.
fn find_groups(
    api: &mut ApiClient,
    clients: &BTreeSet<&str>,
) -> Result<Option<OrphanedSharedGroups>, Failure> {
    let path = with_query("/sessions", &[("search", ending_groups::SEARCH), ("sort", "client")]);
    let list = api.list(&path, None)?;
    let mut groups = OrphanedSharedGroups::new(&list.items, clients);
    for client in clients {
        if !groups.has_unknown_members() {
            break;
        }
        let response = api.send(Method::GET, &with_query("/session", &[("id", client)]), None)?;
        // The session may have expired since it was listed.
        if response.status != StatusCode::NOT_FOUND {
            groups.add(&api.decode(response)?);
        }
    }
    Ok(list.is_complete.then_some(groups))
}

/// Deletes the `confirmed` sessions that are still selected, and appends them to `deleted`.
fn delete_pages(
    api: &mut ApiClient,
    selection: &SessionSelection,
    mut confirmed: BTreeSet<&str>,
    deleted: &mut Vec<SessionSummary>,
) -> Result<(), Failure> {
    let mut connections = (0..CONNECTIONS).map(|_| api.try_clone()).collect::<Result<Vec<_>, _>>()?;
    let mut query = SessionsQuery { limit: Some(PAGE_SESSIONS), ..selection.query() };
    loop {
        let page = api.get(&with_query("/sessions", &query))?;
        let mut sessions = selection.filter(&page)?;
        sessions.retain(|session| confirmed.remove(session.client.as_str()));
        let mut results = [const { Vec::new() }; CONNECTIONS];
        let result = thread::scope(|scope| {
            let chunks = sessions.chunks(sessions.len().div_ceil(CONNECTIONS).max(1));
            let mut workers = Vec::new();
            for ((chunk, api), results) in chunks.zip(&mut connections).zip(&mut results) {
                let worker =
                    thread::Builder::new().spawn_scoped(scope, move || delete_each(api, chunk, results));
                workers.push(worker.map_err(|error| {
                    Failure::run(format!(
                        "cannot start a thread: {error}; check the resource limits (ulimit -a)"
                    ))
                })?);
            }
            workers.into_iter().try_for_each(|worker| worker.join().expect("a request does not panic"))
        });
        deleted.extend(results.into_iter().flatten());
        query.cursor = page.next_cursor;
        if result.is_err() || query.cursor.is_none() || confirmed.is_empty() {
            return result;
        }
    }
}

fn delete_each(
    api: &mut ApiClient,
    sessions: &[SessionSummary],
    deleted: &mut Vec<SessionSummary>,
) -> Result<(), Failure> {
    for session in sessions {
        // The session may have expired since its page was read.
        let result =
            api.delete_if_found::<SessionDeleted>(&with_query("/session", &[("id", &session.client)]))?;
        deleted.extend(result.map(|_| session.clone()));
    }
    Ok(())
}
