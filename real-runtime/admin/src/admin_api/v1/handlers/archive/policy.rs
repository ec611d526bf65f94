//! Shows the archive's policy, and has the steps that all its changes share.

use super::{check_supported, no_archive};
use crate::admin_api::archive::calls::{COUNT_TIMEOUT, CountExcluded};
use crate::admin_api::archive::{coordinator, routing};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::access::commit::{commit, parse_filter};
use broker_core::internal::archive::can_record;
use quorate_common::admin_types::archive::{ArchiveCopy, ArchivePolicy, ArchiveStatus, ReadingCount};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_node::access::archive;
use quorate_recorder::export::TimeRange;

/// All filters of the policy must fit into one change of the settings.
const FILTER_BYTES_MAX: usize = 512;

pub(in crate::admin_api::v1) async fn status(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<ArchiveStatus>, ApiError> {
    check_supported(&call)?;
    let Some(policy) = call.server.archive_policy() else { return Ok(Json(ArchiveStatus::default())) };
    let mut statuses = coordinator::statuses(&call.server, true).await;
    let copies = policy.holders.iter().map(|node| ArchiveCopy { node: *node, status: statuses.remove(node) });
    Ok(Json(ArchiveStatus { copies: copies.collect(), policy: Some(ArchivePolicy::clone(&policy)) }))
}

/// Counts the readings that `request` selects, in the best copy. A change must be possible while no copy answers, so
/// the result is then a lower bound of zero, and `warnings` has the cause.
pub(super) async fn count(
    call: &ApiCall,
    request: &CountExcluded,
    warnings: &mut Vec<String>,
) -> ReadingCount {
    let counted = async {
        let choice =
            routing::choose(&call.server, TimeRange { since_ms: i64::MIN, until_ms: i64::MAX }).await?;
        let count = call.cluster().call_one(choice.node, request, 2 * COUNT_TIMEOUT).await?;
        Ok::<_, String>(ReadingCount {
            is_lower_bound: count.is_lower_bound || choice.lack.is_some(),
            ..count
        })
    };
    counted.await.unwrap_or_else(|error| {
        warnings.push(format!("the readings cannot be counted: {error}"));
        ReadingCount { is_lower_bound: true, ..ReadingCount::default() }
    })
}

/// Commits a change of the policy, or of `default` if there is none.
pub(super) async fn change(
    call: &ApiCall,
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
