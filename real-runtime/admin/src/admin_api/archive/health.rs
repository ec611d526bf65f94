//! Derives the status of this node's copy, and the archive's alerts.

use super::now_ms;
use crate::admin_api::state::ApiServer;
use broker_core::ids::NodeId;
use broker_core::internal::alerts::{AlertScope, Condition};
use broker_core::internal::archive::{
    ArchiveError, ArchiveRequest, ArchiveResponse, CopyProblem, CopyReport, DAY_MS, HOUR_MS, SealedUsage,
};
use quorate_common::admin_types::archive::{ArchivePolicy, CopyStatus, SealedReadings};
use quorate_common::duration;
use quorate_common::noun::counted;
use quorate_common::quantity::format_bytes;
use quorate_node::node::Node;
use quorate_node::production::ProductionNode;
use quorate_recorder::export::describe_utc;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a copy must be missing or incomplete before its alert fires. A reboot is shorter.
const ALERT_DELAY: Duration = Duration::from_secs(120);
/// How long a gap that no copy can fill stays an active alert.
const GAP_ALERT_DURATION: Duration = Duration::from_secs(60 * 60);
/// `archive_nearly_full` fires at the first of these numbers of days, and is repeated at the others.
const DAYS_LEFT_STAGES: [u64; 3] = [30, 7, 1];
/// With fewer readings, the size of one cannot be estimated.
const ESTIMATE_READINGS_MIN: u64 = 1_000;
const LISTED_GAPS_MAX: usize = 100;

/// Keeps the status and the alert conditions in the node's host state current.
pub(super) async fn run(server: Rc<ApiServer>) {
    let node = server.cluster.node();
    let settings_changed = node.borrow().settings_changed();
    loop {
        while super::policy(node).is_none() {
            settings_changed.notified().await;
        }
        // The request fails while the node stops, or if the cluster cannot keep an archive.
        if let Ok(report) = report(node, false).await
            && let Some(policy) = super::policy(node)
        {
            let conditions = conditions(&server, &policy, report.as_ref());
            let mut node = node.borrow_mut();
            node.host_state().archive = report.map(|report| status(&policy, &report));
            node.host_state().archive_conditions = conditions;
        }
        sleep(REPORT_INTERVAL).await;
    }
}

/// The state of this node's copy, if it is a holder.
pub(super) async fn report(
    node: &ProductionNode,
    is_exact: bool,
) -> Result<Option<CopyReport>, ArchiveError> {
    match Node::request_archive(node, ArchiveRequest::Report { is_exact }).await? {
        ArchiveResponse::Report(report) => Ok(report),
        _ => unreachable!("the core responds to this request with a report"),
    }
}

pub(super) fn status(policy: &ArchivePolicy, report: &CopyReport) -> CopyStatus {
    CopyStatus {
        problem: report.problem.as_ref().map(CopyProblem::to_string),
        readings: report.readings,
        bytes: report.bytes,
        sealed: report.sealed.map(|sealed| SealedReadings { readings: sealed.rows, bytes: sealed.bytes }),
        budget_bytes: report.budget_bytes,
        days_left: days_left(policy, report, now_ms()),
        first_ms: report.first_ms,
        gaps: report.gaps[report.gaps.len().saturating_sub(LISTED_GAPS_MAX)..].to_vec(),
        subscribed_ms: report.subscribed_ms.clone(),
    }
}

fn is_over_budget(report: &CopyReport) -> bool {
    matches!(report.problem, Some(CopyProblem::OverBudget))
}

fn conditions(server: &ApiServer, policy: &ArchivePolicy, report: Option<&CopyReport>) -> Vec<Condition> {
    let (own, peers) = (server.cluster.own_id(), server.cluster.connected_peers());
    let delayed = |alert, node, text| Condition {
        delay: ALERT_DELAY,
        ..Condition::new(alert, format!("node {node}"), text)
    };
    let holders = policy.holders.iter().copied().map(NodeId);
    let missing = holders.filter(|holder| *holder != own && !peers.contains(holder)).map(|holder| {
        let text = format!("the archive lacks the copy of node {holder}; start that node, or replace it");
        Condition { scope: AlertScope::Cluster, ..delayed("archive_copy_missing", holder, text) }
    });
    let mut conditions = Vec::from_iter(missing);
    let Some(report) = report else { return conditions };
    let usage = format!("{} of {}", format_bytes(report.bytes), format_bytes(report.budget_bytes));
    let is_limited = report.budget_bytes == u64::from(server.config.archive.size_max_mib) << 20;
    let remedy = match is_limited {
        true => "raise `archive.size_max_mib`, shorten `--keep`, or run `quorate archive delete`",
        false => {
            "free disk space, move backups to another disk, shorten `--keep`, or run `quorate archive delete`"
        }
    };
    let difference = report.differs_from.map(|other| format!("it differs from the copy of node {other}"));
    if is_over_budget(report) {
        let effect = match is_limited {
            true => "",
            false => ", and publishes that nobody else takes may be refused",
        };
        let text = format!(
            "the archive has reached its disk budget ({usage}), so the copy of node {own} records nothing{effect}; {remedy}"
        );
        conditions.push(Condition::new("archive_full", format!("node {own}"), text));
    } else if let Some(problem) = report.problem.as_ref().map(CopyProblem::to_string).or(difference) {
        let text = format!("this copy of the archive is incomplete: {problem}; see `quorate archive`");
        conditions.push(delayed("archive_incomplete", own, text));
    }
    if let Some((gap, _)) = report.new_gap.filter(|(_, age)| *age < GAP_ALERT_DURATION) {
        let (from, to, cause) = (describe_utc(gap.from_ms), describe_utc(gap.to_ms), gap.reason);
        let text = format!(
            "all copies of the archive may lack readings from {from} to {to}, because {cause}; if a backup has \
             them, load them with `quorate archive import`"
        );
        conditions.push(Condition::new("archive_gap", format!("node {own}"), text));
    }
    // The rate of a nearly empty archive can come from one burst.
    if let Some(days) =
        days_left(policy, report, now_ms()).filter(|_| report.bytes >= report.budget_bytes / 2)
        && let stage @ 1.. = DAYS_LEFT_STAGES.iter().filter(|stage| days < **stage).count() as u64
    {
        let time =
            if days == 0 { "less than a day".to_owned() } else { format!("about {}", counted(days, "day")) };
        let text = format!("the archive uses {usage}, and reaches its disk budget in {time}; {remedy}");
        conditions
            .push(Condition { stage, ..Condition::new("archive_nearly_full", format!("node {own}"), text) });
    }
    conditions
}

/// Extrapolates the readings of the last day.
fn days_left(policy: &ArchivePolicy, report: &CopyReport, now_ms: i64) -> Option<u64> {
    if report.recent_readings == 0 || report.readings < ESTIMATE_READINGS_MIN || is_over_budget(report) {
        return None;
    }
    let since_ms = (now_ms / HOUR_MS - 24) * HOUR_MS;
    let first_ms =
        report.first_ms.filter(|first_ms| first_ms + HOUR_MS < policy.started_ms.unwrap_or(now_ms));
    let observed_ms = now_ms - since_ms.max(first_ms.or(policy.started_ms)?);
    // Unsealed readings are about ten times as large as they will be. Their size matters only if it fills the budget.
    let (bytes, readings) = match report.sealed {
        Some(sealed) if sealed.rows >= ESTIMATE_READINGS_MIN => (sealed.bytes, sealed.rows),
        Some(_) if report.bytes < report.budget_bytes / 2 => return None,
        _ => (report.bytes, report.readings),
    };
    let bytes = bytes as f64 * report.recent_readings as f64 / readings as f64;
    let bytes_per_day = bytes * DAY_MS as f64 / observed_ms.max(60_000) as f64;
    let keep_s = policy.filters.iter().try_fold(0, |longest, filter| Some(filter.keep_s?.max(longest)));
    let kept_days = keep_s.map(|seconds| f64::from(seconds) * duration::SECOND as f64 / duration::DAY as f64);
    let SealedUsage { bytes: sealed_bytes, unsealed_peak_bytes: peak_bytes, .. } =
        report.sealed.unwrap_or_default();
    let is_bounded =
        kept_days.is_some_and(|days| days * bytes_per_day + (peak_bytes as f64) < report.budget_bytes as f64);
    let used_bytes = report.bytes.max(sealed_bytes + peak_bytes);
    (!is_bounded).then(|| (report.budget_bytes.saturating_sub(used_bytes) as f64 / bytes_per_day) as u64)
}

#[cfg(test)]
mod tests {
    use super::{ArchivePolicy, CopyReport, DAY_MS, SealedUsage, days_left};
    use quorate_common::admin_types::archive::ArchiveFilter;

    #[test]
    fn days_left_follow_the_last_day_unless_retention_bounds_the_size() {
        let report = CopyReport {
            readings: 100_000,
            recent_readings: 10_000,
            bytes: 10 << 20,
            sealed: Some(SealedUsage { rows: 90_000, bytes: 9 << 20, unsealed_peak_bytes: 6 << 20 }),
            budget_bytes: 35 << 20,
            ..CopyReport::default()
        };
        let days = |keep_days: Option<u32>| {
            let filters = vec![ArchiveFilter {
                keep_s: keep_days.map(|days| days * 86_400),
                ..ArchiveFilter::default()
            }];
            let policy = ArchivePolicy { filters, started_ms: Some(0), ..ArchivePolicy::default() };
            days_left(&policy, &report, 10 * DAY_MS)
        };
        assert_eq!([days(None), days(Some(30)), days(Some(28))], [Some(20), Some(20), None]);
    }
}
