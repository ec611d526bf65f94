//! The routes through which `quorate backup` and `quorate restore` send their steps. A request is a
//! [`BackupRequest`] in postcard's encoding, and the response is its result.

use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::ids::ShardId;
use broker_core::internal::admin::{AdminCommand, AdminError, AdminOutcome};
use broker_core::internal::backup::{BackupRequest, BackupResponse};
use broker_core::internal::shard::admin::restore::RestoreOp;
use bytes::Bytes;
use quorate_node::node::Node;
use serde_json::json;

/// Maximum size of a restore request: the largest MQTT packet, plus 1 MiB for the rest of its batch.
pub(in crate::admin_api::v1) const RESTORE_BYTES_MAX: usize = 257 << 20;

pub(in crate::admin_api::v1) async fn backup(call: ApiCall, (): (), body: Bytes) -> Result<Bytes, ApiError> {
    let request = decode(&body)?;
    match request {
        BackupRequest::Restore(..) => return Err(ApiError::bad_request("send this step to /api/v1/restore")),
        // Write one audit record per backup, not per chunk: at the barrier request for shard 0, which every
        // backup sends.
        BackupRequest::Barrier(ShardId(0)) => call.audit(json!({ "step": "read" })),
        _ => {}
    }
    Ok(execute(&call, request).await)
}

pub(in crate::admin_api::v1) async fn restore(call: ApiCall, (): (), body: Bytes) -> Result<Bytes, ApiError> {
    let request = decode(&body)?;
    match &request {
        BackupRequest::Restore(shard, RestoreOp::Begin { .. }) => {
            call.audit(json!({ "step": "begin", "shard": shard.0 }));
        }
        BackupRequest::Restore(shard, RestoreOp::Finish { .. }) => {
            call.audit(json!({ "step": "finish", "shard": shard.0 }));
        }
        BackupRequest::Restore(..) => {}
        _ => return Err(ApiError::bad_request("send this step to /api/v1/backup")),
    }
    Ok(execute(&call, request).await)
}

fn decode(body: &[u8]) -> Result<BackupRequest, ApiError> {
    postcard::from_bytes(body).map_err(|_| {
        ApiError::bad_request("the step cannot be decoded; use the `quorate` binary of this node's version")
    })
}

async fn execute(call: &ApiCall, request: BackupRequest) -> Bytes {
    let result: Result<BackupResponse, AdminError> =
        Node::execute_command(call.node(), AdminCommand::Backup(request)).await.and_then(|outcome| {
            match outcome {
                AdminOutcome::Backup(response) => Ok(response),
                _ => Err(AdminError::Undecided),
            }
        });
    postcard::to_allocvec(&result).expect("encoding into memory does not fail").into()
}
