//! The routes that delete archived readings, and that withdraw a deletion.

use super::current_policy;
use super::policy::{change, check_filter, count};
use crate::admin_api::archive::calls::{AwaitPurge, ClearLastValues, CountExcluded, PURGE_TIMEOUT};
use crate::admin_api::archive::now_ms;
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use futures_util::future::join;
use hyper::StatusCode;
use quorate_common::admin_types::archive::{
    ArchivePolicy, Deletion, DeletionSelector, DryRun, ReadingsDeleted,
};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::filter_sets::intersect;
use serde_json::json;
use std::time::Duration;

const DELETIONS_MAX: usize = 1_000;

pub(in crate::admin_api::v1) async fn delete(
    call: ApiCall,
    DryRun { dry_run }: DryRun,
    Json(mut deletion): Json<Deletion>,
) -> Result<Json<ReadingsDeleted>, ApiError> {
    check_filter(&call, &deletion.filter)?;
    // A deletion also refuses imports, so only one that is meant for wrong clocks may reach into the future.
    deletion.requested_ms = now_ms();
    if deletion.since_ms <= now_ms() {
        deletion.until_ms = deletion.until_ms.min(now_ms() + 1);
    }
    deletion.since_ms = deletion.since_ms.max(0);
    call.audit(json!({ "since_ms": deletion.since_ms, "until_ms": deletion.until_ms, "dry_run": dry_run }));
    if deletion.since_ms >= deletion.until_ms {
        return Err(ApiError::bad_request("`since_ms` must be earlier than `until_ms`"));
    }
    current_policy(&call)?;
    let (before, mut warnings) = (ArchivePolicy::default(), Vec::new());
    let after = ArchivePolicy { deletions: vec![deletion.clone()], ..ArchivePolicy::default() };
    let deleted = count(&call, &CountExcluded { before, after }, &mut warnings).await;
    if !dry_run {
        if deleted.is_zero() {
            return Err(ApiError::not_found("no archived reading matches this filter and period"));
        }
        call.audit(json!({ "deleted": deleted.readings }));
        warnings.extend(change(&call, None, &|policy| remember(policy, &deletion)).await?.warnings);
        warnings.extend(await_members(&call, &deletion).await);
    }
    Ok(Json(ReadingsDeleted { deleted, requested_ms: deletion.requested_ms, warnings }))
}

fn remember(policy: &mut ArchivePolicy, deletion: &Deletion) -> Result<(), ApiError> {
    // An earlier deletion must outlast the withdrawal of this one, so the two are merged only for lack of space.
    if policy.deletions.len() >= DELETIONS_MAX {
        let is_covered = |it: &Deletion| {
            it.filter == deletion.filter
                && it.since_ms >= deletion.since_ms
                && it.until_ms <= deletion.until_ms
        };
        let covered = policy.deletions.iter().position(is_covered).ok_or_else(|| {
            ApiError::bad_request(format!(
                "the archive remembers {DELETIONS_MAX} deletions already; when all members run, forget one with \
                 `quorate archive undelete FILTER`"
            ))
        })?;
        policy.deletions.remove(covered);
    }
    policy.deletions.push(deletion.clone());
    Ok(())
}

/// Waits until the members have carried out `deletion`, and returns a warning for each one that has not.
async fn await_members(call: &ApiCall, deletion: &Deletion) -> Vec<String> {
    let (cluster, clear) = (call.cluster(), ClearLastValues(deletion.clone()));
    let purge = cluster.call_all_within(&AwaitPurge, PURGE_TIMEOUT + Duration::from_secs(5));
    let (purged, cleared) = join(purge, cluster.call_all(&clear)).await;
    let purged = purged.into_iter().filter_map(|(node, response)| match response {
        Ok(true) => None,
        Ok(false) => Some(format!("node {node} has not finished the deletion yet")),
        Err(error) => Some(format!("node {node} deletes the readings later: {error}")),
    });
    let uncleared = cleared.into_iter().filter(|(_, response)| response.is_err());
    let uncleared =
        uncleared.map(|(node, _)| format!("node {node} may show the topics' last values until it restarts"));
    purged.chain(uncleared).collect()
}

pub(in crate::admin_api::v1) async fn withdraw(
    call: ApiCall,
    name: DeletionSelector,
    (): (),
) -> Result<Json<SettingsChanged>, ApiError> {
    check_filter(&call, &name.filter)?;
    call.audit(json!({ "id": name.id }));
    let withdraw = |policy: &mut ArchivePolicy| {
        policy.deletions.remove(find(&policy.deletions, &name)?);
        Ok(())
    };
    let mut changed = change(&call, None, &withdraw).await?;
    let policy = current_policy(&call)?;
    let remaining = policy.deletions.iter().filter(|it| intersect(&it.filter, &name.filter).is_some());
    changed.warnings.extend(
        remaining.map(|it| {
            format!("the deletion of {} with the ID {} stays in force", it.filter, it.requested_ms)
        }),
    );
    Ok(Json(changed))
}

/// The index of the only deletion with this `name`. A wider filter must not select the deletions inside it, because
/// those may have been meant.
fn find(deletions: &[Deletion], name: &DeletionSelector) -> Result<usize, ApiError> {
    let is_named = |it: &Deletion| it.filter == name.filter && name.id.is_none_or(|id| id == it.requested_ms);
    let mut found = (0..deletions.len()).filter(|index| is_named(&deletions[*index]));
    match (found.next(), found.next()) {
        (None, _) => {
            Err(ApiError::not_found("`quorate archive` lists no deletion with exactly this filter and ID"))
        }
        (Some(_), Some(_)) if name.id.is_none() => Err(ApiError::new(
            StatusCode::CONFLICT,
            "several deletions have this filter; choose one by the ID that `quorate archive` lists",
        )),
        (Some(index), _) => Ok(index),
    }
}
