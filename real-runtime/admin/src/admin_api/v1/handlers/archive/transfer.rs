//! The routes through which `quorate backup`, `quorate restore` and `quorate archive import` move readings.

use super::{current_policy, has_level};
use crate::admin_api::archive::calls::{FetchInventory, FetchRows, ImportCoverage, ImportRows, encode_page};
use crate::admin_api::archive::{coordinator, random_u64, routing};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use bytes::Bytes;
use quorate_common::admin_types::archive::{
    ArchiveImport, ArrivalPeriod, GapReason, ImportCoverageRequest, ImportedPage,
};
use quorate_node::util::tasks::spawn_blocking;
use quorate_recorder::archive::{RowPage, RowRange};
use quorate_recorder::export::TimeRange;
use serde_json::json;
use std::time::Duration;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Responds with the ID of the best copy's node and its inventory, in postcard.
pub(in crate::admin_api::v1) async fn inventory(call: ApiCall, (): (), (): ()) -> Result<Bytes, ApiError> {
    current_policy(&call)?;
    let range = TimeRange { since_ms: i64::MIN, until_ms: i64::MAX };
    let choice = routing::choose(&call.server, range).await.map_err(ApiError::unavailable)?;
    if let Some(lack) = choice.lack {
        return Err(ApiError::unavailable(format!("no copy of the archive is complete: {lack}")));
    }
    let response =
        call.cluster().call_one(choice.node, &FetchInventory { unless_settled: None }, CALL_TIMEOUT).await;
    let inventory = response.map_err(ApiError::unavailable)?.inventory;
    Ok(postcard::to_allocvec(&(choice.node, inventory)).expect("encoding into memory does not fail").into())
}

/// Takes a node's ID and a [`RowRange`], and responds with a [`RowPage`], all in postcard.
pub(in crate::admin_api::v1) async fn rows(call: ApiCall, (): (), body: Bytes) -> Result<Bytes, ApiError> {
    let (node, range): (NodeId, RowRange) = postcard::from_bytes(&body).map_err(|_| malformed())?;
    let page = call
        .cluster()
        .call_one(node, &FetchRows(range), CALL_TIMEOUT)
        .await
        .map_err(ApiError::unavailable)?;
    STANDARD.decode(page).map(Bytes::from).map_err(|error| ApiError::unavailable(error.to_string()))
}

/// Adds a [`RowPage`] to every reachable copy.
pub(in crate::admin_api::v1) async fn import(
    call: ApiCall,
    (): (),
    body: Bytes,
) -> Result<Json<ImportedPage>, ApiError> {
    let policy = current_policy(&call)?;
    let encode = move || RowPage::decode(&body).map(|_| encode_page(&body));
    let page = spawn_blocking(encode).await.ok().flatten().ok_or_else(malformed)?;
    let request = ImportRows(page.map_err(|error| ApiError::bad_request(error.to_string()))?);
    let (mut result, mut errors) = (ImportedPage::default(), Vec::new());
    for (node, response) in call.cluster().call_all_within(&request, CALL_TIMEOUT).await {
        match response {
            Ok(Some(counts)) => {
                result.nodes.push(node.0);
                if result.nodes.len() == 1 || counts.added < result.counts.added {
                    result.counts = counts;
                }
            }
            Err(error) if policy.holders.contains(&node.0) => errors.push(format!("node {node}: {error}")),
            Ok(None) | Err(_) => {}
        }
    }
    if result.nodes.is_empty() {
        return Err(ApiError::unavailable(format!("no copy can store the readings ({})", errors.join("; "))));
    }
    Ok(Json(result))
}

/// Finishes an import at the holders that have stored it, and then lists it in the policy. Every other copy learns
/// from that list that it is incomplete.
pub(in crate::admin_api::v1) async fn coverage(
    call: ApiCall,
    (): (),
    Json(ImportCoverageRequest { nodes, period, gaps, is_foreign }): Json<ImportCoverageRequest>,
) -> Result<Json<()>, ApiError> {
    call.audit(json!({ "gaps": gaps.as_ref().map_or(0, Vec::len) }));
    // A copy that misses the import also misses the gaps that the others inherit from it.
    let started_ms = current_policy(&call)?.started_ms.unwrap_or(0);
    let inherited = gaps.iter().flatten().filter(|gap| is_foreign && gap.from_ms < started_ms);
    let inherited = inherited.filter(|gap| gap.reason != GapReason::Starting);
    let periods =
        inherited.map(|gap| ArrivalPeriod { from_ms: gap.from_ms, to_ms: gap.to_ms.min(started_ms) });
    let period = periods.chain(period).reduce(ArrivalPeriod::union);
    let import = match period.filter(|_| has_level(&call, FeatureLevel::LISTED_IMPORTS)) {
        Some(_) if nodes.is_empty() => return Err(ApiError::unavailable("no copy has stored all readings")),
        Some(period) => Some(ArchiveImport { id: random_u64().map_err(ApiError::unavailable)?, period }),
        None if gaps.is_none() => return Ok(Json(())),
        None => None,
    };
    let request = ImportCoverage { id: import.map(|import| import.id), gaps, is_foreign };
    for node in nodes {
        let response = call.cluster().call_one(NodeId(node), &request, CALL_TIMEOUT).await;
        response.map_err(|error| ApiError::unavailable(format!("node {node}: {error}")))?;
    }
    if let Some(import) = import {
        coordinator::update(&call.server, &|policy| policy.iter_mut().for_each(|it| it.add_import(import)))
            .await?;
    }
    Ok(Json(()))
}

fn malformed() -> ApiError {
    ApiError::bad_request("the body cannot be decoded; use the `quorate` binary of this node's version")
}
