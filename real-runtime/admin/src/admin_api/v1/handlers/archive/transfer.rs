//! The routes through which `quorate backup`, `quorate restore` and `quorate archive import` move readings.

use super::{change, unexpected_response};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::internal::archive::{
    ArchiveError, ArchiveRequest, ArchiveResponse, CopyError, CopyId, ImportCoverageRequest, ImportedPage,
    RowPage, RowRange,
};
use bytes::Bytes;
use hyper::StatusCode;
use quorate_node::node::Node;
use quorate_node::util::tasks::spawn_blocking;
use serde_json::json;

/// Responds with the [`CopyId`] of a complete copy and its inventory, in postcard.
pub(in crate::admin_api::v1) async fn inventory(call: ApiCall, (): (), (): ()) -> Result<Bytes, ApiError> {
    let response = Node::request_archive(call.node(), ArchiveRequest::Inventory).await?;
    let ArchiveResponse::Inventory(copy, inventory) = response else { unexpected_response() };
    Ok(postcard::to_allocvec(&(copy, inventory)).expect("encoding into memory does not fail").into())
}

/// Takes a [`CopyId`] and a [`RowRange`], and responds with a [`RowPage`], all in postcard. The status 410 means that
/// the client needs a new inventory.
pub(in crate::admin_api::v1) async fn rows(call: ApiCall, (): (), body: Bytes) -> Result<Bytes, ApiError> {
    let (copy, range): (CopyId, RowRange) = postcard::from_bytes(&body).map_err(|_| malformed())?;
    match Node::request_archive(call.node(), ArchiveRequest::Page(copy, range)).await {
        Ok(ArchiveResponse::Page(page)) => Ok(page.encode().into()),
        Ok(_) => unexpected_response(),
        Err(error @ ArchiveError::AtNode(_, CopyError::Reopened)) => {
            Err(ApiError::new(StatusCode::GONE, error.to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

/// Adds a [`RowPage`] to every reachable copy.
pub(in crate::admin_api::v1) async fn import(
    call: ApiCall,
    (): (),
    body: Bytes,
) -> Result<Json<ImportedPage>, ApiError> {
    let page = spawn_blocking(move || RowPage::decode(&body)).await.ok().flatten().ok_or_else(malformed)?;
    let response = Node::request_archive(call.node(), ArchiveRequest::Import(page.rows)).await?;
    let ArchiveResponse::Imported(imported) = response else { unexpected_response() };
    Ok(Json(imported))
}

/// Finishes an import.
pub(in crate::admin_api::v1) async fn coverage(
    call: ApiCall,
    (): (),
    Json(request): Json<ImportCoverageRequest>,
) -> Result<Json<()>, ApiError> {
    call.audit(json!({ "gaps": request.coverage.as_ref().map_or(0, |it| it.gaps.len()) }));
    change(&call, ArchiveRequest::FinishImport(request)).await?;
    Ok(Json(()))
}

fn malformed() -> ApiError {
    ApiError::bad_request("the body cannot be decoded; use the `quorate` binary of this node's version")
}
