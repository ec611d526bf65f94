//! The routes for the dead letters of bridges and sessions.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::internal::admin::store_of_session;
use quorate_common::admin_types::v1::bridges::{
    DeadLetter, DeadLetterQuery, DeadLetterSelection, DeadLettersRemoved,
};
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::sessions::SessionDeadLetterQuery;
use quorate_common::admin_types::v1::{List, Role};
use quorate_node::queries::dead_letters::{ListDeadLetters, RemoveDeadLetters};
use quorate_node::queries::page::Pager;
use quorate_node::queries::payload::PayloadVisibility;
use serde_json::json;

/// The maximum number of bytes of each payload that a response shows to the admin role.
const PAYLOAD_BYTES_MAX: usize = 100;
/// The same for a session's dead letters, which cannot be resent and so must be readable.
const SESSION_PAYLOAD_BYTES_MAX: usize = 64 << 10;
const NO_SUCH_MESSAGE: &str = "dead letter of this bridge has this ID";

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: DeadLetterQuery,
    (): (),
) -> Result<Json<List<DeadLetter>>, ApiError> {
    read(&call, query, PAYLOAD_BYTES_MAX).await
}

pub(in crate::admin_api::v1) async fn list_of_session(
    call: ApiCall,
    SessionDeadLetterQuery { id, limit, cursor }: SessionDeadLetterQuery,
    (): (),
) -> Result<Json<List<DeadLetter>>, ApiError> {
    read(&call, DeadLetterQuery { bridge: store_of_session(&id), limit, cursor }, SESSION_PAYLOAD_BYTES_MAX)
        .await
}

pub(in crate::admin_api::v1) async fn discard_of_session(
    call: ApiCall,
    IdQuery { id }: IdQuery,
    (): (),
) -> Result<Json<DeadLettersRemoved>, ApiError> {
    remove(&call, DeadLetterSelection { bridge: store_of_session(&id), id: None, id_max: None }, false).await
}

async fn read(
    call: &ApiCall,
    query: DeadLetterQuery,
    bytes_max: usize,
) -> Result<Json<List<DeadLetter>>, ApiError> {
    let reveal = match call.role {
        Role::Admin => PayloadVisibility::Bytes(bytes_max),
        Role::Monitor => PayloadVisibility::Nothing,
    };
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let request = ListDeadLetters { bridge: query.bridge, reveal, pager };
    let members = call.cluster().read_shards(&request).await;
    let list = request.pager.merge(members.responses.into_values(), |stored| stored.id);
    Ok(Json(List { is_complete: members.has_all_shards, ..list }))
}

pub(in crate::admin_api::v1) async fn resend(
    call: ApiCall,
    (): (),
    Json(selection): Json<DeadLetterSelection>,
) -> Result<Json<DeadLettersRemoved>, ApiError> {
    remove(&call, selection, true).await
}

pub(in crate::admin_api::v1) async fn discard(
    call: ApiCall,
    selection: DeadLetterSelection,
    (): (),
) -> Result<Json<DeadLettersRemoved>, ApiError> {
    remove(&call, selection, false).await
}

async fn remove(
    call: &ApiCall,
    selection: DeadLetterSelection,
    resends: bool,
) -> Result<Json<DeadLettersRemoved>, ApiError> {
    call.audit(json!({ "bridge": selection.bridge, "id": selection.id }));
    let pager = Pager::first(1);
    let oldest =
        ListDeadLetters { bridge: selection.bridge.clone(), reveal: PayloadVisibility::Nothing, pager };
    let members = call.cluster().read_shards(&oldest).await;
    if !members.has_all_shards {
        return Err(ApiError::unavailable("a shard has no leader; check `quorate members`, and try again"));
    }
    let mut holders: Vec<_> =
        members.responses.iter().filter_map(|(node, page)| Some((page.items.first()?.id, *node))).collect();
    holders.sort_unstable();
    // Resend dead letters oldest first. Only the member that holds the oldest one resends, and it stops
    // before the oldest dead letter of any other member.
    let until =
        holders.get(1).filter(|_| resends && selection.id.is_none()).map_or(u64::MAX, |(id, _)| id - 1);
    let (is_one, mut total) = (selection.id.is_some(), DeadLettersRemoved::default());
    for (node, response) in call.cluster().call_all(&RemoveDeadLetters { selection, resends, until }).await {
        match response {
            Ok(part) => {
                total.messages += part.messages;
                total.remaining += part.remaining;
            }
            Err(error) if holders.iter().any(|(_, holder)| *holder == node) => {
                return Err(ApiError::unavailable(format!("node {node}: {error}")));
            }
            Err(_) => {}
        }
    }
    call.audit(json!({ "messages": total.messages }));
    if is_one && total.messages == 0 {
        return Err(ApiError::missing(NO_SUCH_MESSAGE, true));
    }
    if !resends && total.messages == 0 {
        return Err(ApiError::not_found("no dead letter matches"));
    }
    Ok(Json(total))
}
