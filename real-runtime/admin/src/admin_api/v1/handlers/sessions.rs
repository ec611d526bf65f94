//! The routes for sessions.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::internal::admin::AdminCommand;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::admin_types::v1::access::UserSessions;
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::sessions::{
    SessionDeleted, SessionDetails, SessionSort, SessionSummary, SessionsQuery, SkipRequest, SkipResult,
};
use quorate_common::admin_types::v1::{List, Role};
use quorate_common::ending_groups::{self, OrphanedSharedGroups};
use quorate_node::node::Node;
use quorate_node::queries::page::Pager;
use quorate_node::queries::payload::PayloadVisibility;
use quorate_node::queries::search::SearchTerm;
use quorate_node::queries::sessions::{
    ClientLookupResult, CountLocalSubscriptions, DeleteSession, FindGroups, ListSessions, LookupClient,
    QUEUED_MAX, QueueSizes, deleted_sessions,
};
use quorate_node::queries::stuck::{SkipMessage, StuckMessageInfo};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;

/// The maximum number of bytes of each queued payload that a response shows to the admin role.
const QUEUED_PAYLOAD_BYTES_MAX: usize = 4 << 10;
/// The number of sessions whose queues one query of the shards counts.
const COUNTED_SESSIONS: usize = 1_000;
/// How often, and at which interval, a request waits for queued messages that are only on disk.
const LOAD_ATTEMPTS: usize = 5;
const LOAD_INTERVAL: Duration = Duration::from_millis(100);
const NO_SESSION: &str = "session has this client identifier";
const NOT_STUCK: &str = "retransmitted message that is still queued has ended two connections of this client";

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: SessionsQuery,
    (): (),
) -> Result<Json<List<SessionSummary>>, ApiError> {
    read_page(&call, query).await.map(Json)
}

/// The number of messages in all queues. `None` if a node does not respond.
pub(super) async fn count_queued(call: &ApiCall) -> Option<u64> {
    Some(read_all(call, None, None).await?.iter().map(|session| session.messages).sum())
}

/// Counts the sessions of `user`, and the messages that their deletion drops.
pub(super) async fn count_of_user(call: &ApiCall, user: &str) -> UserSessions {
    let Some(sessions) = read_all(call, None, Some(user)).await else { return UserSessions::default() };
    UserSessions { sessions: Some(sessions.len() as u64), messages: count_dropped(call, &sessions).await }
}

async fn count_dropped(call: &ApiCall, sessions: &[SessionSummary]) -> Option<u64> {
    let clients: BTreeSet<&str> = sessions.iter().map(|session| session.client.as_str()).collect_btree();
    let mut groups =
        OrphanedSharedGroups::new(&read_all(call, Some(ending_groups::SEARCH), None).await?, &clients);
    for client in &clients {
        if !groups.has_unknown_members() {
            break;
        }
        groups.add(
            &details(call, (*client).to_owned(), PayloadVisibility::Nothing)
                .await
                .ok()
                .filter(|it| it.is_complete)?,
        );
    }
    Some(sessions.iter().map(|session| session.messages).sum::<u64>() + groups.messages(&clients))
}

/// Reads all pages of the session list. `None` if a node does not respond.
async fn read_all(call: &ApiCall, search: Option<&str>, user: Option<&str>) -> Option<Vec<SessionSummary>> {
    let (mut items, mut cursor) = (Vec::new(), None);
    loop {
        let [search, user] = [search, user].map(|text| text.map(str::to_owned));
        let (sort, limit) = (Some(SessionSort::Client), Some(COUNTED_SESSIONS));
        let query = SessionsQuery { search, user, sort, limit, cursor };
        let page = read_page(call, query).await.ok().filter(|page| page.is_complete)?;
        items.extend(page.items);
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Some(items);
        }
    }
}

/// Lists one page of sessions. A session's queue is spread over several shards, so this takes up to three
/// queries of all shards: for the longest queues (if sorting by length), for the sessions, and for their
/// exact queue sizes.
async fn read_page(call: &ApiCall, query: SessionsQuery) -> Result<List<SessionSummary>, ApiError> {
    let (search, pager) =
        (SearchTerm::parse(query.search)?, Pager::new(query.limit, query.cursor.as_deref())?);
    let mut lengths: BTreeMap<String, u64> = BTreeMap::new();
    if matches!(query.sort.unwrap_or_default(), SessionSort::Messages) {
        let longest = call.cluster().read_shards(&QueueSizes::Longest(search.clone())).await;
        for (client, (messages, _)) in longest.responses.into_values().flatten() {
            *lengths.entry(client).or_default() += messages;
        }
    }
    let request = ListSessions { search, user: query.user.filter(|user| !user.is_empty()), lengths, pager };
    let members = call.cluster().read_shards(&request).await;
    let page = request.pager.merge(members.responses.into_values(), |(key, _)| key.clone());
    let mut items: Vec<SessionSummary> = page.items.into_iter().map(|(_, session)| session).collect();
    let is_complete = add_queue_sizes(call, &mut items).await && members.has_all_shards;
    add_local_subscriptions(call, &mut items).await;
    Ok(List { items, total: page.total, next_cursor: page.next_cursor, is_complete })
}

/// Adds the subscriptions of clean sessions, which only their clients' nodes know. A node that is down
/// adds none, and leaves the list complete, because no session or message is missing.
async fn add_local_subscriptions(call: &ApiCall, items: &mut [SessionSummary]) {
    let clean = items.iter().filter(|session| session.clean);
    let request = CountLocalSubscriptions(clean.map(|session| session.client.clone()).collect());
    if request.0.is_empty() {
        return;
    }
    for (node, counts) in call.cluster().read_all(&request).await.responses {
        for session in items.iter_mut().filter(|session| session.connected_to == Some(node.0)) {
            session.subscriptions += counts.get(&session.client).unwrap_or(&0);
        }
    }
}

/// Sums the queues of `items` over all shards. Returns whether all shards were read.
async fn add_queue_sizes(call: &ApiCall, items: &mut [SessionSummary]) -> bool {
    let clients = items.iter().map(|session| session.client.clone()).collect_btree();
    let queues = call.cluster().read_shards(&QueueSizes::Of(clients)).await;
    for session in items {
        for (messages, bytes) in queues.responses.values().filter_map(|sizes| sizes.get(&session.client)) {
            session.messages += messages;
            session.bytes += bytes;
        }
    }
    queues.has_all_shards
}

pub(in crate::admin_api::v1) async fn show(
    call: ApiCall,
    IdQuery { id }: IdQuery,
    (): (),
) -> Result<Json<SessionDetails>, ApiError> {
    let reveal = match call.role {
        Role::Admin => PayloadVisibility::Bytes(QUEUED_PAYLOAD_BYTES_MAX),
        Role::Monitor => PayloadVisibility::Nothing,
    };
    load_oldest(&call, &id).await;
    details(&call, id, reveal).await.map(Json)
}

/// Waits briefly until the shards have read the oldest messages of a long backlog from disk.
async fn load_oldest(call: &ApiCall, id: &str) {
    let lookup = LookupClient { client: id.to_owned(), queued: Some(PayloadVisibility::Nothing) };
    for _ in 0..LOAD_ATTEMPTS {
        let members = call.cluster().read_shards(&lookup).await;
        if !members.has_all_shards || !members.responses.values().any(|found| found.is_loading) {
            return;
        }
        sleep(LOAD_INTERVAL).await;
    }
}

async fn details(call: &ApiCall, id: String, reveal: PayloadVisibility) -> Result<SessionDetails, ApiError> {
    let members = call.cluster().read_shards(&LookupClient { client: id, queued: Some(reveal) }).await;
    let is_complete = members.has_all_shards;
    let session = members.responses.values().find_map(|found| found.session.clone());
    let session = session.ok_or_else(|| ApiError::missing(NO_SESSION, is_complete))?;
    let stuck_on = most_stuck(members.responses.values()).map(|stuck| stuck.details.clone());
    let (filters, queued, groups) = Default::default();
    let mut details = SessionDetails { session, filters, queued, groups, stuck_on, is_complete };
    for found in members.responses.into_values() {
        details.filters.extend(found.connection.into_iter().flat_map(|connection| connection.filters));
        details.filters.extend(found.filters);
        details.queued.extend(found.queued);
        details.session.messages += found.messages;
        details.session.bytes += found.bytes;
    }
    details.queued.sort_by_key(|message| message.arrived_ms);
    details.queued.truncate(QUEUED_MAX);
    if details.session.group.is_none() {
        details.session.subscriptions = details.filters.len() as u64;
    }
    let shared = details.filters.iter().filter(|one| one.filter.starts_with("$share/"));
    let shared: BTreeSet<String> = shared.map(|one| one.filter.clone()).collect_btree();
    if !shared.is_empty() {
        let members = call.cluster().read_shards(&FindGroups(shared)).await;
        details.groups = members.responses.into_values().flatten().collect();
        details.is_complete &= add_queue_sizes(call, &mut details.groups).await && members.has_all_shards;
    }
    Ok(details)
}

pub(in crate::admin_api::v1) async fn skip(
    call: ApiCall,
    (): (),
    Json(SkipRequest { id, discard }): Json<SkipRequest>,
) -> Result<Json<SkipResult>, ApiError> {
    call.audit(json!({ "client": id, "discard": discard }));
    let members = call
        .cluster()
        .read_shards(&LookupClient { client: id.clone(), queued: Some(PayloadVisibility::Nothing) })
        .await;
    let session = members.responses.values().find_map(|found| found.session.as_ref());
    let session = session.ok_or_else(|| ApiError::missing(NO_SESSION, members.has_all_shards))?;
    let stuck = most_stuck(members.responses.values());
    let stuck = stuck.ok_or_else(|| ApiError::missing(NOT_STUCK, members.has_all_shards))?;
    let request = SkipMessage::new(id, stuck.id, discard);
    let mut failure = ApiError::unavailable("the message was delivered, or its shard has moved; try again");
    for (node, response) in call.cluster().call_all(&request).await {
        match response {
            Ok(Some(topic)) => {
                call.audit(json!({ "topic": topic, "dead_letter": request.dead_letter }));
                let was_connected = session.connected_to.is_some();
                return Ok(Json(SkipResult { topic, dead_letter: request.dead_letter, was_connected }));
            }
            Err(error) if members.responses.get(&node).is_some_and(|found| found.stuck.is_some()) => {
                failure = ApiError::unavailable(format!("node {node}: {error}"));
            }
            Ok(None) | Err(_) => {}
        }
    }
    Err(failure)
}

/// The message at which the most connections have ended.
fn most_stuck<'f>(found: impl Iterator<Item = &'f ClientLookupResult>) -> Option<&'f StuckMessageInfo> {
    found.filter_map(|found| found.stuck.as_ref()).max_by_key(|stuck| stuck.details.closes)
}

pub(in crate::admin_api::v1) async fn delete(
    call: ApiCall,
    IdQuery { id }: IdQuery,
    (): (),
) -> Result<Json<SessionDeleted>, ApiError> {
    // A session can be deleted although a node does not answer. The deletion reports a missing session.
    let found =
        details(&call, id.clone(), PayloadVisibility::Nothing).await.ok().filter(|found| found.is_complete);
    let messages = found.as_ref().map(SessionDetails::dropped_by_deletion);
    call.audit(json!({ "client": id, "messages": messages }));
    let command = AdminCommand::DeleteSession { client_id: id.as_str().into() };
    let mut deleted = deleted_sessions(&Node::execute_command(call.node(), command).await?);
    if call.cluster().is_federated() {
        for (node, response) in call.cluster().call_all(&DeleteSession(id)).await {
            deleted += response.map_err(|error| {
                ApiError::unavailable(format!("node {node} may still have the session: {error}; try again"))
            })?;
        }
    }
    match deleted {
        0 => Err(ApiError::missing(NO_SESSION, true)),
        _ => Ok(Json(SessionDeleted { deleted, messages })),
    }
}
