//! The routes for sessions.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use broker_core::internal::admin::Command;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::sessions::{
    SessionDeleted, SessionDetails, SessionSort, SessionSummary, SessionsQuery,
};
use quorate_common::admin_types::v1::{List, Role};
use quorate_node::node::Node;
use quorate_node::queries::page::Pager;
use quorate_node::queries::payload::Reveal;
use quorate_node::queries::search::Search;
use quorate_node::queries::sessions::{
    DeleteSession, ListSessions, Lookup, QUEUED_MAX, QueueSizes, deleted_sessions,
};
use serde_json::json;
use std::collections::BTreeMap;

/// The maximum number of bytes of each queued payload that a response shows to the admin role.
const QUEUED_PAYLOAD_BYTES_MAX: usize = 4 << 10;
const NO_SESSION: &str = "session has this client identifier";

/// Lists one page of sessions. A session's queue is spread over several shards, so this takes up to three
/// queries of all shards: for the longest queues (if sorting by length), for the sessions, and for their
/// exact queue sizes.
pub(in crate::admin_api::v1) async fn list(
    call: Call,
    query: SessionsQuery,
    (): (),
) -> Result<Json<List<SessionSummary>>, ApiError> {
    let (search, pager) = (Search::parse(query.search)?, Pager::new(query.limit, query.cursor.as_deref())?);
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
    let clients = items.iter().map(|session| session.client.clone()).collect_btree();
    let queues = call.cluster().read_shards(&QueueSizes::Of(clients)).await;
    for session in &mut items {
        for (messages, bytes) in queues.responses.values().filter_map(|sizes| sizes.get(&session.client)) {
            session.messages += messages;
            session.bytes += bytes;
        }
    }
    let is_complete = members.has_all_shards && queues.has_all_shards;
    Ok(Json(List { items, total: page.total, next_cursor: page.next_cursor, is_complete }))
}

pub(in crate::admin_api::v1) async fn show(
    call: Call,
    IdQuery { id }: IdQuery,
    (): (),
) -> Result<Json<SessionDetails>, ApiError> {
    let reveal = match call.role {
        Role::Admin => Reveal::Bytes(QUEUED_PAYLOAD_BYTES_MAX),
        Role::Monitor => Reveal::Nothing,
    };
    let members = call.cluster().read_shards(&Lookup { client: id, queued: Some(reveal) }).await;
    let is_complete = members.has_all_shards;
    let session = members.responses.values().find_map(|found| found.session.clone());
    let session = session.ok_or_else(|| ApiError::missing(NO_SESSION, is_complete))?;
    let mut details = SessionDetails { session, filters: Vec::new(), queued: Vec::new(), is_complete };
    for found in members.responses.into_values() {
        details.filters.extend(found.connection.into_iter().flat_map(|connection| connection.filters));
        details.filters.extend(found.filters);
        details.queued.extend(found.queued);
        details.session.messages += found.messages;
        details.session.bytes += found.bytes;
    }
    details.queued.truncate(QUEUED_MAX);
    details.session.subscriptions = details.filters.len() as u64;
    Ok(Json(details))
}

pub(in crate::admin_api::v1) async fn delete(
    call: Call,
    IdQuery { id }: IdQuery,
    (): (),
) -> Result<Json<SessionDeleted>, ApiError> {
    call.audit(json!({ "client": id }));
    let command = Command::DeleteSession { client_id: id.as_str().into() };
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
        _ => Ok(Json(SessionDeleted { deleted })),
    }
}
