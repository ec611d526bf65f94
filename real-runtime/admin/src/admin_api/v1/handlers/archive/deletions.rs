//! The routes that delete archived readings, and that withdraw a deletion.

use super::policy::{check_filter, count_or_warn};
use super::{change, unexpected_response};
use crate::admin_api::archive::{self, calls::ClearLastValues};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::access::commit::await_members;
use broker_core::internal::archive::{ArchiveRequest, ArchiveResponse, CopyError};
use futures_util::future::join;
use quorate_common::admin_types::archive::{Deletion, DeletionSelector, DryRun, ReadingsDeleted};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::filter_sets::intersect;
use serde_json::json;

pub(in crate::admin_api::v1) async fn delete(
    call: ApiCall,
    DryRun { dry_run }: DryRun,
    Json(deletion): Json<Deletion>,
) -> Result<Json<ReadingsDeleted>, ApiError> {
    check_filter(&call, &deletion.filter)?;
    let audit_period = |it: &Deletion| {
        call.audit(json!({ "since_ms": it.since_ms, "until_ms": it.until_ms, "dry_run": dry_run }));
    };
    audit_period(&deletion);
    let response = change(&call, ArchiveRequest::Delete { deletion, dry_run }).await?;
    let ArchiveResponse::Deleted { deletion, count, unfinished } = response else { unexpected_response() };
    // The core may have narrowed the period.
    audit_period(&deletion);
    let (requested_ms, mut warnings) = (deletion.requested_ms, Vec::new());
    let deleted = count_or_warn(count, &mut warnings);
    if !dry_run {
        call.audit(json!({ "deleted": deleted.readings }));
        let clear = ClearLastValues(deletion);
        let (unconfirmed, cleared) = join(await_members(&call), call.cluster().call_all(&clear)).await;
        warnings.extend(unconfirmed);
        warnings.extend(unfinished.into_iter().map(|(node, error)| match error {
            CopyError::Deleting => format!("node {node} has not finished the deletion yet"),
            error => format!("node {node} deletes the readings later: {error}"),
        }));
        for (node, _) in cleared.into_iter().filter(|(_, response)| response.is_err()) {
            warnings.push(format!("node {node} may show the topics' last values until it restarts"));
        }
    }
    Ok(Json(ReadingsDeleted { deleted, requested_ms, warnings }))
}

pub(in crate::admin_api::v1) async fn withdraw(
    call: ApiCall,
    name: DeletionSelector,
    (): (),
) -> Result<Json<SettingsChanged>, ApiError> {
    check_filter(&call, &name.filter)?;
    call.audit(json!({ "id": name.id }));
    change(&call, ArchiveRequest::Undelete(name.clone())).await?;
    let mut warnings = await_members(&call).await;
    let remaining = archive::policy(call.node()).unwrap_or_default().deletions;
    for it in remaining.iter().filter(|it| intersect(&it.filter, &name.filter).is_some()) {
        warnings
            .push(format!("the deletion of {} with the ID {} stays in force", it.filter, it.requested_ms));
    }
    Ok(Json(SettingsChanged { warnings, ..SettingsChanged::default() }))
}
