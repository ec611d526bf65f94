//! Shows the archive's policy, and has the steps that all its changes share.

use crate::admin_api::archive::{self, calls::FetchStatus};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::access::commit::parse_filter;
use broker_core::ids::NodeId;
use broker_core::internal::archive::{ArchiveError, ArchiveRequest, can_record};
use quorate_common::admin_types::archive::{ArchiveCopy, ArchiveStatus, ReadingCount};
use quorate_node::node::Node;

/// All filters of the policy must fit into one change of the settings.
const FILTER_BYTES_MAX: usize = 512;

pub(in crate::admin_api::v1) async fn status(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<ArchiveStatus>, ApiError> {
    // The core refuses each request if the cluster cannot keep an archive.
    Node::request_archive(call.node(), ArchiveRequest::Report { is_exact: false }).await?;
    let Some(policy) = archive::policy(call.node()) else { return Ok(Json(ArchiveStatus::default())) };
    let statuses = call.cluster().read_all(&FetchStatus { is_exact: true }).await.responses;
    let copy =
        |node: &u32| ArchiveCopy { node: *node, status: statuses.get(&NodeId(*node)).cloned().flatten() };
    let copies = policy.holders.iter().map(copy).collect();
    Ok(Json(ArchiveStatus { copies, policy: Some(policy) }))
}

/// A change is possible while no copy answers. Its count is then a lower bound of zero, and `warnings` has the cause.
pub(super) fn count_or_warn(
    count: Result<ReadingCount, ArchiveError>,
    warnings: &mut Vec<String>,
) -> ReadingCount {
    count.unwrap_or_else(|error| {
        warnings.push(format!("the readings cannot be counted: {error}"));
        ReadingCount { is_lower_bound: true, ..ReadingCount::default() }
    })
}

pub(super) fn check_filter(call: &ApiCall, text: &str) -> Result<(), ApiError> {
    match parse_filter(call, text)? {
        _ if text.len() > FILTER_BYTES_MAX => Err(ApiError::bad_request(format!(
            "the filter is longer than {FILTER_BYTES_MAX} bytes; use wildcards"
        ))),
        filter if can_record(&filter) => Ok(()),
        _ => Err(ApiError::bad_request(
            "the broker's own topics cannot be archived; collect its metrics with Prometheus",
        )),
    }
}
