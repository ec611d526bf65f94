//! The routes that add and remove the archive's filters, and so change its retention.

use super::check_supported;
use super::has_level;
use super::policy::{change, check_filter, count};
use crate::admin_api::archive::calls::CountExcluded;
use crate::admin_api::archive::{coordinator, now_ms};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::access::commit::parse_filter;
use broker_core::FeatureLevel;
use hyper::StatusCode;
use quorate_common::admin_types::archive::{
    ArchiveFilter, ArchiveFilterName, ArchivePolicy, DryRun, FilterAdded, NewArchiveFilter, ReadingCount,
    RetentionRule,
};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_node::node::Node;
use serde_json::json;

/// Each QoS 0 message is compared with the filters of all three copies, up to 64 in all.
const FILTERS_MAX: usize = 20;
const REMOVED_FILTERS_MAX: usize = 64;
const REMOVED_RETENTIONS_MAX: usize = 256;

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
    Node::await_level_raise(call.node()).await;
    check_supported(&call)?;
    let overrides_wider = has_level(&call, FeatureLevel::RETENTION_RULES);
    let new = ArchiveFilter { filter, keep_s, overrides_wider, added_ms: now_ms(), since_ms: None };
    let (current, empty) = (call.server.archive_policy(), coordinator::new_policy(&call.server));
    let slowest_ms = coordinator::slowest_clock_ms(&call.server).await;

    let mut before = ArchivePolicy { deletions: Vec::new(), ..current.as_deref().unwrap_or(&empty).clone() };
    let mut after = before.clone();
    insert(&mut after, &new, slowest_ms)?;
    if dry_run {
        // Retention can lag behind the clock. The preview includes the readings that expire when it catches up.
        after.retention_ms = after.retention_ms.max(now_ms());
    }
    before.retention_ms = after.retention_ms;
    let (retention_ms, rule) = (after.retention_ms, new.retention());
    let mut warnings =
        Vec::from_iter(after.retentions_meeting(&new.filter).map(|it| rule.describe_meeting(&it)));
    let deleted = match current.is_some() && keep_s.is_some() {
        true => count(&call, &CountExcluded { before, after }, &mut warnings).await,
        false => ReadingCount::default(),
    };
    if !dry_run {
        call.audit(json!({ "deleted": deleted.readings }));
        warnings
            .extend(change(&call, Some(&empty), &|policy| insert(policy, &new, slowest_ms)).await?.warnings);
        warnings.extend(await_recording(&call, &new.filter).await?);
    }
    Ok(Json(FilterAdded { deleted, retention_ms, warnings }))
}

/// Adds the filter `new`, or changes its retention. `slowest_ms` is the time of the slowest clock.
fn insert(policy: &mut ArchivePolicy, new: &ArchiveFilter, slowest_ms: i64) -> Result<(), ApiError> {
    if !new.overrides_wider && policy.retentions().any(|wide| new.retention().is_shorter_inside(&wide)) {
        return Err(needs_upgrade("a shorter retention inside a wider filter"));
    }
    // The time of retention stands still while no reading can expire. It may jump only for the filter whose deletion
    // the operator has confirmed.
    if !policy.expiring_retentions().any(|it| it.filter != new.filter || it.keep_s <= new.keep_s) {
        policy.retention_ms = slowest_ms;
    }
    policy.removed_filters.retain(|removed| *removed != new.filter);
    policy.removed_retentions.retain(|removed| removed.filter != new.filter);
    if let Some(existing) = policy.filters.iter_mut().find(|it| it.filter == new.filter) {
        existing.keep_s = new.keep_s;
        existing.overrides_wider = new.overrides_wider;
    } else if policy.filters.len() < FILTERS_MAX {
        policy.filters.push(new.clone());
    } else {
        let why = format!("the archive has {FILTERS_MAX} filters already; combine some with wildcards");
        return Err(ApiError::bad_request(why));
    }
    Ok(())
}

/// Waits until a copy records `filter`, and returns a warning for each holder that does not.
async fn await_recording(call: &ApiCall, filter: &str) -> Result<Vec<String>, ApiError> {
    if !coordinator::confirm_filters(&call.server).await? {
        let why = "the filter is stored, but no copy records it yet; `quorate archive` shows the cause";
        return Err(ApiError::unavailable(why));
    }
    let statuses = coordinator::statuses(&call.server, false).await;
    let warning = |holder: &u32| match statuses.get(holder) {
        Some(status) if status.bytes >= status.budget_bytes => {
            Some(format!("node {holder} records nothing, because it has no disk budget left"))
        }
        Some(status) if status.subscribed_ms.contains_key(filter) => None,
        _ => Some(format!("node {holder} does not record yet, and will fetch these readings later")),
    };
    Ok(call.server.archive_policy().iter().flat_map(|policy| &policy.holders).filter_map(warning).collect())
}

pub(in crate::admin_api::v1) async fn remove(
    call: ApiCall,
    ArchiveFilterName { filter }: ArchiveFilterName,
    (): (),
) -> Result<Json<SettingsChanged>, ApiError> {
    parse_filter(&call, &filter)?;
    Node::await_level_raise(call.node()).await;
    let clocks_ms = Vec::from_iter(coordinator::clocks_ms(&call.server).await);
    let mut changed = change(&call, None, &|policy| {
        let index = policy.filters.iter().position(|it| it.filter == filter);
        let index =
            index.ok_or_else(|| ApiError::not_found("`quorate archive` does not list this filter"))?;
        let rule = policy.filters.remove(index).retention();
        if has_level(&call, FeatureLevel::RETENTION_RULES) {
            keep_retention(policy, rule, &clocks_ms)?;
        } else if rule.keep_s.is_some() || policy.retentions_meeting(&filter).any(|it| it.keep_s.is_some()) {
            return Err(needs_upgrade("keeping the retention of a removed filter"));
        }
        policy.removed_filters.push(filter.clone());
        policy.removed_filters.drain(..policy.removed_filters.len().saturating_sub(REMOVED_FILTERS_MAX));
        Ok(())
    })
    .await?;
    for node in coordinator::confirm_removal(&call.server).await? {
        changed.warnings.push(format!("node {node} archives these topics until it responds again"));
    }
    Ok(Json(changed))
}

/// Keeps the `rule` of a removed filter in force for the readings up to now, by the members' `clocks_ms`.
fn keep_retention(
    policy: &mut ArchivePolicy,
    rule: RetentionRule,
    clocks_ms: &[i64],
) -> Result<(), ApiError> {
    // If the clocks disagree, the readings between their times get the longer retention.
    let is_shorter = rule.overrides_wider && policy.retentions().any(|wide| rule.is_shorter_inside(&wide));
    let removed_ms = if is_shorter { clocks_ms.iter().min() } else { clocks_ms.iter().max() };
    let removed_ms = Some(removed_ms.map_or_else(now_ms, |time_ms| time_ms + 1));
    let (rules, retention_ms) = (&mut policy.removed_retentions, policy.retention_ms);
    if rules.len() >= REMOVED_RETENTIONS_MAX {
        let ended = rules.iter().position(|it| it.has_ended(retention_ms)).ok_or_else(|| {
            ApiError::bad_request(format!(
                "the archive keeps the readings of {REMOVED_RETENTIONS_MAX} removed filters already; wait until those \
                 of one have expired, or add one again with a short `--keep`"
            ))
        })?;
        rules.remove(ended);
    }
    rules.push(RetentionRule { removed_ms, ..rule });
    Ok(())
}

fn needs_upgrade(change: &str) -> ApiError {
    let why = format!(
        "{change} needs feature level 7, which the cluster has not reached; upgrade and start all members"
    );
    ApiError::new(StatusCode::CONFLICT, why)
}
