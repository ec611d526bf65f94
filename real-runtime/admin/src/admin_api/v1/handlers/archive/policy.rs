//! The routes that show and change the archive's policy.

use super::{check_supported, no_archive};
use crate::admin_api::archive::calls::{AwaitPurge, PURGE_TIMEOUT};
use crate::admin_api::archive::{coordinator, now_ms};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::access::commit::{commit, parse_filter};
use broker_core::internal::archive::can_record;
use quorate_common::admin_types::archive::{
    ArchiveCopy, ArchiveFilter, ArchiveFilterName, ArchivePolicy, ArchiveStatus, Deletion, NewArchiveFilter,
};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_node::access::archive;
use quorate_node::node::Node;
use serde_json::json;
use std::time::Duration;

/// Each QoS 0 message is compared with the filters of all three copies, up to 64 in all.
const FILTERS_MAX: usize = 20;
const REMOVED_FILTERS_MAX: usize = 64;
const DELETIONS_MAX: usize = 1_000;
/// All filters of the policy must fit into one change of the settings.
const FILTER_BYTES_MAX: usize = 512;

type Changed = Result<Json<SettingsChanged>, ApiError>;

pub(in crate::admin_api::v1) async fn status(
    call: Call,
    (): (),
    (): (),
) -> Result<Json<ArchiveStatus>, ApiError> {
    check_supported(&call)?;
    let Some(policy) = call.server.archive_policy() else { return Ok(Json(ArchiveStatus::default())) };
    let mut statuses = coordinator::statuses(&call.server, true).await;
    let copies = policy.holders.iter().map(|node| ArchiveCopy { node: *node, status: statuses.remove(node) });
    Ok(Json(ArchiveStatus { copies: copies.collect(), policy: Some(ArchivePolicy::clone(&policy)) }))
}

pub(in crate::admin_api::v1) async fn add(call: Call, (): (), Json(new): Json<NewArchiveFilter>) -> Changed {
    let NewArchiveFilter { filter, keep_s } = new;
    check_filter(&call, &filter)?;
    call.audit(json!({ "keep_s": keep_s }));
    if keep_s == Some(0) {
        return Err(ApiError::bad_request(
            "`keep_s` must be at least 1; omit it to keep the readings for ever",
        ));
    }
    Node::await_level_raise(call.node()).await;
    check_supported(&call)?;
    let empty = coordinator::new_policy(&call.server);
    let slowest_ms = coordinator::slowest_clock_ms(&call.server).await;
    let mut changed = change(&call, Some(&empty), &|policy| {
        // The time of retention stands still while no filter has one. It may jump only for the filter whose
        // deletion the operator has confirmed.
        let is_affected =
            |it: &ArchiveFilter| it.keep_s.is_some() && (it.filter != filter || it.keep_s <= keep_s);
        if !policy.filters.iter().any(is_affected) {
            policy.retention_ms = slowest_ms;
        }
        policy.removed_filters.retain(|removed| *removed != filter);
        if let Some(existing) = policy.filters.iter_mut().find(|it| it.filter == filter) {
            existing.keep_s = keep_s;
        } else if policy.filters.len() < FILTERS_MAX {
            policy.filters.push(ArchiveFilter {
                filter: filter.clone(),
                keep_s,
                added_ms: now_ms(),
                since_ms: None,
            });
        } else {
            let why = format!("the archive has {FILTERS_MAX} filters already; combine some with wildcards");
            return Err(ApiError::bad_request(why));
        }
        Ok(())
    })
    .await?;
    if !coordinator::confirm_filters(&call.server).await? {
        let why = "the filter is stored, but no copy records it yet; `quorate archive` shows the cause";
        return Err(ApiError::unavailable(why));
    }
    let statuses = coordinator::statuses(&call.server, false).await;
    for holder in call.server.archive_policy().iter().flat_map(|policy| &policy.holders) {
        match statuses.get(holder) {
            Some(status) if status.bytes >= status.budget_bytes => {
                changed
                    .warnings
                    .push(format!("node {holder} records nothing, because it has no disk budget left"));
            }
            Some(status) if status.subscribed_ms.contains_key(&filter) => {}
            _ => changed
                .warnings
                .push(format!("node {holder} does not record yet, and will fetch these readings later")),
        }
    }
    Ok(Json(changed))
}

pub(in crate::admin_api::v1) async fn remove(
    call: Call,
    ArchiveFilterName { filter }: ArchiveFilterName,
    (): (),
) -> Changed {
    parse_filter(&call, &filter)?;
    let mut changed = change(&call, None, &|policy| {
        let index = policy.filters.iter().position(|it| it.filter == filter);
        let index =
            index.ok_or_else(|| ApiError::not_found("`quorate archive` does not list this filter"))?;
        policy.removed_filters.push(policy.filters.remove(index).filter);
        policy.removed_filters.drain(..policy.removed_filters.len().saturating_sub(REMOVED_FILTERS_MAX));
        Ok(())
    })
    .await?;
    for node in coordinator::confirm_removal(&call.server).await? {
        changed.warnings.push(format!("node {node} archives these topics until it responds again"));
    }
    Ok(Json(changed))
}

pub(in crate::admin_api::v1) async fn delete(
    call: Call,
    (): (),
    Json(mut deletion): Json<Deletion>,
) -> Changed {
    check_filter(&call, &deletion.filter)?;
    // A deletion also refuses imports, so only one that is meant for wrong clocks may reach into the future.
    deletion.requested_ms = now_ms();
    if deletion.since_ms <= now_ms() {
        deletion.until_ms = deletion.until_ms.min(now_ms() + 1);
    }
    deletion.since_ms = deletion.since_ms.max(0);
    call.audit(json!({ "since_ms": deletion.since_ms, "until_ms": deletion.until_ms }));
    if deletion.since_ms >= deletion.until_ms {
        return Err(ApiError::bad_request("`since_ms` must be earlier than `until_ms`"));
    }
    let is_covered = |it: &Deletion| {
        it.filter == deletion.filter && it.since_ms >= deletion.since_ms && it.until_ms <= deletion.until_ms
    };
    let mut changed = change(&call, None, &|policy| {
        policy.deletions.retain(|earlier| !is_covered(earlier));
        policy.deletions.push(deletion.clone());
        match policy.deletions.len() <= DELETIONS_MAX {
            true => Ok(()),
            false => Err(ApiError::bad_request(format!(
                "the archive remembers {DELETIONS_MAX} deletions already; when all members run, forget them with \
                 `quorate archive undelete`"
            ))),
        }
    })
    .await?;
    for (node, response) in
        call.cluster().call_all_within(&AwaitPurge, PURGE_TIMEOUT + Duration::from_secs(5)).await
    {
        match response {
            Ok(true) => {}
            Ok(false) => changed.warnings.push(format!("node {node} has not finished the deletion yet")),
            Err(error) => changed.warnings.push(format!("node {node} deletes the readings later: {error}")),
        }
    }
    Ok(Json(changed))
}

pub(in crate::admin_api::v1) async fn withdraw_deletions(call: Call, (): (), (): ()) -> Changed {
    let withdraw = |policy: &mut ArchivePolicy| {
        policy.deletions.clear();
        Ok(())
    };
    change(&call, None, &withdraw).await.map(Json)
}

/// Commits a change of the policy, or of `default` if there is none.
async fn change(
    call: &Call,
    default: Option<&ArchivePolicy>,
    change: &dyn Fn(&mut ArchivePolicy) -> Result<(), ApiError>,
) -> Result<SettingsChanged, ApiError> {
    check_supported(call)?;
    commit(call, |_, settings, _| {
        let mut policy = archive::policy(settings).or_else(|| default.cloned()).ok_or_else(no_archive)?;
        change(&mut policy).map(|()| vec![archive::entry(&policy)])
    })
    .await
}

fn check_filter(call: &Call, text: &str) -> Result<(), ApiError> {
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
