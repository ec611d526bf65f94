//! The archive's member calls. Their names and their JSON are the same in all versions, so they work during an upgrade.

use super::health;
use quorate_common::admin_types::archive::{CopyStatus, Deletion, ExcludedPeriod};
use quorate_common::filter_sets::covers;
use quorate_node::node::member_calls::MemberCall;
use quorate_node::production::ProductionNode;
use serde::{Deserialize, Serialize};

/// Asks for the status of the member's copy, which only a holder has.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct FetchStatus {
    /// Whether the copy first stores its queue, so that it counts the latest readings.
    pub(in crate::admin_api) is_exact: bool,
}

impl MemberCall for FetchStatus {
    const NAME: &'static str = "archive_status";
    type Response = Option<CopyStatus>;
}

/// Empties the member's last values of topics, if they are among the deleted readings.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct ClearLastValues(pub(in crate::admin_api) Deletion);

impl MemberCall for ClearLastValues {
    const NAME: &'static str = "archive_clear_last_values";
    type Response = ();
}

pub(super) fn register(node: &ProductionNode) {
    let calls = node.borrow().member_calls();
    let shared = node.clone();
    calls.register(async move |FetchStatus { is_exact }| {
        let report = health::report(&shared, is_exact).await.map_err(|error| error.to_string())?;
        Ok(report.zip(super::policy(&shared)).map(|(report, policy)| health::status(&policy, &report)))
    });
    let shared = node.clone();
    calls.register(async move |ClearLastValues(deletion)| {
        clear_last_values(&shared, &deletion);
        Ok(())
    });
}

fn clear_last_values(node: &ProductionNode, deletion: &Deletion) {
    let period = ExcludedPeriod::of(deletion);
    if let Some(activity) = node.borrow_mut().activity() {
        activity.topics.clear_values(&|topic, record| {
            // A truncated value does not show when it was measured.
            let (arrived_ms, is_whole) = (record.last_ms as i64, record.value.len() == record.bytes);
            let is_deleted = period.has_payload(arrived_ms, &record.value)
                || !is_whole && period.arrivals.contains(&arrived_ms);
            is_deleted && covers(&deletion.filter, topic)
        });
    }
}
