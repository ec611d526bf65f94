//! The routes that add and remove the archive's filters, and so change its retention.

use super::policy::{check_filter, count_or_warn};
use super::{change, unexpected_response, value_rules};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::access::commit::{await_members, parse_filter};
use broker_core::internal::archive::{ArchiveRequest, ArchiveResponse, FilterAddition};
use quorate_common::admin_types::archive::{ArchiveFilterName, DryRun, FilterAdded, NewArchiveFilter};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::retention::describe_meeting;
use serde_json::json;

pub(in crate::admin_api::v1) async fn add(
    call: ApiCall,
    DryRun { dry_run }: DryRun,
    Json(NewArchiveFilter { filter, keep_s }): Json<NewArchiveFilter>,
) -> Result<Json<FilterAdded>, ApiError> {
    check_filter(&call, &filter)?;
    call.audit(json!({ "keep_s": keep_s, "dry_run": dry_run }));
    if keep_s == Some(0) {
        return Err(ApiError::bad_request(
            "`keep_s` must be at least 1; omit it to keep the readings for ever",
        ));
    }
    let response = change(&call, ArchiveRequest::AddFilter { filter, keep_s, dry_run }).await?;
    let ArchiveResponse::FilterAdded(addition) = response else { unexpected_response() };
    let FilterAddition { rule, other_rules, expired, retention_ms, full_holders, late_holders } = addition;
    let mut warnings = Vec::from_iter(other_rules.iter().map(|other| describe_meeting(&rule, other)));
    let deleted = count_or_warn(expired, &mut warnings);
    if !dry_run {
        call.audit(json!({ "deleted": deleted.readings }));
        warnings.extend(await_members(&call).await);
    }
    for node in full_holders {
        warnings.push(format!("node {node} records nothing, because it has no disk budget left"));
    }
    for node in late_holders {
        warnings.push(format!("node {node} does not record yet, and will fetch these readings later"));
    }
    Ok(Json(FilterAdded { deleted, retention_ms, warnings }))
}

pub(in crate::admin_api::v1) async fn remove(
    call: ApiCall,
    ArchiveFilterName { filter }: ArchiveFilterName,
    (): (),
) -> Result<Json<SettingsChanged>, ApiError> {
    parse_filter(&call, &filter)?;
    let response = change(&call, ArchiveRequest::RemoveFilter(filter)).await?;
    let ArchiveResponse::FilterRemoved(absent_holders) = response else { unexpected_response() };
    let mut warnings = await_members(&call).await;
    for node in absent_holders {
        warnings.push(format!("node {node} archives these topics until it responds again"));
    }
    warnings.extend(value_rules::warn_of_unarchived(&call));
    Ok(Json(SettingsChanged { warnings, ..SettingsChanged::default() }))
}
