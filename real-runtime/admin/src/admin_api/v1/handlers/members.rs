//! The routes that relay the requests of `quorate members` to a member's cluster port.
//!
//! The node relays with the cluster secret, which permits more than either token. So the routes accept only
//! status queries and membership changes, and never member calls.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::ids::NodeId;
use bytes::Bytes;
use quorate_common::admin_types::v1::members::{MemberAddresses, MemberViewQuery, RelayTarget};
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse, decode, encode};
use quorate_node::peer::frames::HEADER_BYTES;
use serde_json::json;

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<MemberAddresses>, ApiError> {
    let is_static = call.config().cluster.as_ref().is_none_or(|cluster| cluster.federation().is_some());
    Ok(Json(MemberAddresses { members: call.cluster().member_addresses(), is_static }))
}

pub(in crate::admin_api::v1) async fn view(
    call: ApiCall,
    query: MemberViewQuery,
    (): (),
) -> Result<Bytes, ApiError> {
    let request = match query.part.as_str() {
        "members" => AdminRequest::Members,
        "links" => AdminRequest::Links,
        part @ ("directory" | "health" | "node") => AdminRequest::Look(format!("/{part}")),
        _ => return Err(ApiError::bad_request("`part` must be members, links, directory, health or node")),
    };
    relay(&call, query.node, &request).await
}

pub(in crate::admin_api::v1) async fn change(
    call: ApiCall,
    target: RelayTarget,
    body: Bytes,
) -> Result<Bytes, ApiError> {
    let Some(AdminRequest::Change(change)) = decode(&body) else {
        return Err(ApiError::bad_request(
            "the body is not a membership change; use the `quorate` binary of this node's version",
        ));
    };
    call.audit(json!({ "change": format!("{change:?}"), "relayed_to": target.node }));
    relay(&call, target.node, &AdminRequest::Change(change)).await
}

async fn relay(call: &ApiCall, node: u32, request: &AdminRequest) -> Result<Bytes, ApiError> {
    let mut response = call.cluster().relay(NodeId(node), request).await.map_err(ApiError::unavailable)?;
    match &mut response {
        // The settings contain password hashes.
        AdminResponse::Members(directory) => **directory = directory.without_settings(),
        AdminResponse::Changed(Err(refusal)) => call.audit(json!({ "refused": refusal.to_string() })),
        _ => {}
    }
    Ok(encode(&response).slice(HEADER_BYTES..))
}
