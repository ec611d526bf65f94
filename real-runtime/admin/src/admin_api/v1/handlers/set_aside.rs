//! The routes for the messages that bridges have set aside.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use quorate_common::admin_types::v1::bridges::{
    SetAsideMessage, SetAsideQuery, SetAsideRemoved, SetAsideSelection,
};
use quorate_common::admin_types::v1::{List, Role};
use quorate_node::queries::page::Pager;
use quorate_node::queries::payload::Reveal;
use quorate_node::queries::set_aside::{ListSetAside, RemoveSetAside};
use serde_json::json;

/// The part of each payload that the admin role gets, in bytes.
const PAYLOAD_BYTES_MAX: usize = 100;

pub(in crate::admin_api::v1) async fn list(
    call: Call,
    query: SetAsideQuery,
    (): (),
) -> Result<Json<List<SetAsideMessage>>, ApiError> {
    let reveal = match call.role {
        Role::Admin => Reveal::Bytes(PAYLOAD_BYTES_MAX),
        Role::Monitor => Reveal::Nothing,
    };
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let request = ListSetAside { bridge: query.bridge, reveal, pager };
    let members = call.cluster().read_shards(&request).await;
    let list = request.pager.merge(members.responses.into_values(), |stored| stored.id);
    Ok(Json(List { is_complete: members.has_all_shards, ..list }))
}

pub(in crate::admin_api::v1) async fn resend(
    call: Call,
    (): (),
    Json(selection): Json<SetAsideSelection>,
) -> Result<Json<SetAsideRemoved>, ApiError> {
    remove(&call, RemoveSetAside { selection, resends: true }).await
}

pub(in crate::admin_api::v1) async fn discard(
    call: Call,
    selection: SetAsideSelection,
    (): (),
) -> Result<Json<SetAsideRemoved>, ApiError> {
    remove(&call, RemoveSetAside { selection, resends: false }).await
}

async fn remove(call: &Call, request: RemoveSetAside) -> Result<Json<SetAsideRemoved>, ApiError> {
    call.audit(json!({ "bridge": request.selection.bridge, "id": request.selection.id }));
    let members = call.cluster().read_shards(&request).await;
    let mut total = SetAsideRemoved::default();
    for result in members.responses.into_values() {
        let part = result.map_err(ApiError::unavailable)?;
        total = SetAsideRemoved {
            messages: total.messages + part.messages,
            remaining: total.remaining + part.remaining,
        };
    }
    call.audit(json!({ "messages": total.messages }));
    match total.messages {
        0 if request.selection.id.is_some() => {
            Err(ApiError::missing("set-aside message of this bridge has this ID", members.has_all_shards))
        }
        _ if request.selection.id.is_none() && !members.has_all_shards => Err(ApiError::unavailable(
            "a shard did not respond, so some messages may remain; check `quorate members`, and try again",
        )),
        _ => Ok(Json(total)),
    }
}
