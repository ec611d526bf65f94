//! Derives the status of this node's copy, and the archive's alerts.

use super::{TICK, barrier, holders, now_ms};
use crate::admin_api::state::ApiServer;
use quorate_common::admin_types::archive::{ArchiveGap, ArchivePolicy, CopyStatus, GapReason};
use quorate_common::duration;
use quorate_common::noun::counted;
use quorate_common::quantity::format_bytes;
use quorate_node::observability::alert_tracker::{AlertScope, Condition};
use quorate_recorder::archive::{self, HOUR_MS, Summary};
use quorate_recorder::export::describe_utc;
use std::rc::Rc;
use std::time::Duration;

/// How long a copy must be missing or incomplete before its alert fires. A reboot is shorter.
const ALERT_DELAY: Duration = Duration::from_secs(120);
/// How long a gap that no copy can fill stays an active alert.
const GAP_ALERT_DURATION: Duration = Duration::from_secs(60 * 60);
/// `archive_nearly_full` fires at the first of these numbers of days, and is repeated at the others.
const DAYS_LEFT_STAGES: [u64; 3] = [30, 7, 1];
/// With fewer readings, the size of one cannot be estimated.
const ESTIMATE_READINGS_MIN: u64 = 1_000;
const LISTED_GAPS_MAX: usize = 100;
const DAY_MS: i64 = 24 * HOUR_MS;

/// Whether `gap` makes a copy incomplete.
pub(super) fn is_unresolved(gap: &ArchiveGap) -> bool {
    !gap.is_final && gap.reason != GapReason::Starting
}

impl ApiServer {
    /// Why this holder's copy may lack readings that another one has.
    pub(super) fn archive_problem(&self) -> Option<String> {
        let (state, observed) = (self.archive.copy.state(), self.archive.observations.borrow());
        let with = |text: &str, cause: &Option<String>| {
            Some(cause.as_ref().map_or_else(|| text.to_owned(), |cause| format!("{text} ({cause})")))
        };
        if state.error.is_some() {
            return with("it cannot use its file", &state.error);
        }
        if state.summary.is_over_budget {
            return Some("it has reached its disk budget".to_owned());
        }
        if !self.archive.barriers.has_feed() {
            return with("it is not connected to its queue", &observed.connection_error);
        }
        if self.archive.barriers.lag().is_none_or(|lag| lag > 2 * barrier::INTERVAL) {
            return with("it lags behind its queue", &observed.barrier_error);
        }
        let gap = state.summary.gaps.iter().find(|gap| is_unresolved(gap))?;
        with(
            &format!("it is fetching history, because {}", archive::cause(gap.reason)),
            &observed.repair_error,
        )
    }

    /// The status of this node's copy, if it is a holder.
    pub(super) fn copy_status(&self) -> Option<CopyStatus> {
        let (policy, state) = (self.holder_policy()?, self.archive.copy.state());
        let summary = &state.summary;
        let mut gaps =
            Vec::from_iter(summary.gaps.iter().copied().filter(|gap| gap.reason != GapReason::Starting));
        gaps.drain(..gaps.len().saturating_sub(LISTED_GAPS_MAX));
        Some(CopyStatus {
            problem: self.archive_problem(),
            readings: summary.readings,
            bytes: summary.bytes,
            budget_bytes: state.budget_bytes,
            days_left: days_left(&policy, summary, state.budget_bytes, now_ms()),
            first_ms: summary.first_ms,
            gaps,
            subscribed_ms: summary.subscribed_ms.clone(),
        })
    }
}

pub(super) async fn run(server: Rc<ApiServer>) {
    loop {
        let status = server.copy_status();
        let conditions = server.archive_policy().map(|policy| conditions(&server, &policy, status.as_ref()));
        {
            let mut node = server.cluster.node().borrow_mut();
            (node.host_state().archive, node.host_state().archive_conditions) =
                (status, conditions.unwrap_or_default());
        }
        server.archive.wait(TICK).await;
    }
}

fn conditions(server: &ApiServer, policy: &ArchivePolicy, status: Option<&CopyStatus>) -> Vec<Condition> {
    let (own, peers) = (server.cluster.own_id(), server.cluster.connected_peers());
    let delayed = |alert, node, text| Condition {
        delay: ALERT_DELAY,
        ..Condition::new(alert, format!("node {node}"), text)
    };
    let missing = holders(policy).filter(|holder| *holder != own && !peers.contains(holder)).map(|holder| {
        let text = format!("the archive lacks the copy of node {holder}; start that node, or replace it");
        Condition { scope: AlertScope::Cluster, ..delayed("archive_copy_missing", holder, text) }
    });
    let mut conditions = Vec::from_iter(missing);
    let Some(status) = status else { return conditions };
    let usage = format!("{} of {}", format_bytes(status.bytes), format_bytes(status.budget_bytes));
    let is_limited = status.budget_bytes == u64::from(server.config.archive.size_max_mib) << 20;
    let remedy = match is_limited {
        true => "raise `archive.size_max_mib`, shorten `--keep`, or run `quorate archive delete`",
        false => {
            "free disk space, move backups to another disk, shorten `--keep`, or run `quorate archive delete`"
        }
    };
    let differing = server.archive.observations.borrow().differing.first().copied();
    let difference = differing.map(|other| format!("it differs from the copy of node {other}"));
    if server.archive.copy.state().summary.is_over_budget {
        let effect = match is_limited {
            true => "",
            false => ", and publishes that nobody else takes may be refused",
        };
        let text = format!(
            "the archive has reached its disk budget ({usage}), so this copy records nothing{effect}; {remedy}"
        );
        conditions.push(Condition::new("archive_full", format!("node {own}"), text));
    } else if let Some(problem) = status.problem.clone().or(difference) {
        let text = format!("this copy of the archive is incomplete: {problem}; see `quorate archive`");
        conditions.push(delayed("archive_incomplete", own, text));
    }
    let new_gap = server.archive.observations.borrow().new_gap;
    if let Some((gap, _)) = new_gap.filter(|(_, found_at)| found_at.elapsed() < GAP_ALERT_DURATION) {
        let (from, to, cause) =
            (describe_utc(gap.from_ms), describe_utc(gap.to_ms), archive::cause(gap.reason));
        let text = format!(
            "all copies of the archive may lack readings from {from} to {to}, because {cause}; if a backup has \
             them, load them with `quorate archive import`"
        );
        conditions.push(Condition::new("archive_gap", format!("node {own}"), text));
    }
    // The rate of a nearly empty archive can come from one burst.
    if let Some(days) = status.days_left.filter(|_| status.bytes >= status.budget_bytes / 2)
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
fn days_left(policy: &ArchivePolicy, summary: &Summary, budget_bytes: u64, now_ms: i64) -> Option<u64> {
    if summary.recent_readings == 0 || summary.readings < ESTIMATE_READINGS_MIN || summary.is_over_budget {
        return None;
    }
    let since_ms = (now_ms / HOUR_MS - 24) * HOUR_MS;
    let first_ms =
        summary.first_ms.filter(|first_ms| first_ms + HOUR_MS < policy.started_ms.unwrap_or(now_ms));
    let observed_ms = now_ms - since_ms.max(first_ms.or(policy.started_ms)?);
    let bytes = summary.bytes as f64 * summary.recent_readings as f64 / summary.readings as f64;
    let bytes_per_day = bytes * DAY_MS as f64 / observed_ms.max(60_000) as f64;
    let keep_s = policy.filters.iter().try_fold(0, |longest, filter| Some(filter.keep_s?.max(longest)));
    let kept_days = keep_s.map(|seconds| f64::from(seconds) * duration::SECOND as f64 / duration::DAY as f64);
    let is_bounded = kept_days.is_some_and(|days| days * bytes_per_day < budget_bytes as f64);
    (!is_bounded).then(|| (budget_bytes.saturating_sub(summary.bytes) as f64 / bytes_per_day) as u64)
}

#[cfg(test)]
mod tests {
    use super::{ArchivePolicy, DAY_MS, Summary, days_left};
    use quorate_common::admin_types::archive::ArchiveFilter;

    #[test]
    fn days_left_follow_the_last_day_unless_retention_bounds_the_size() {
        let summary =
            Summary { readings: 100_000, recent_readings: 10_000, bytes: 10 << 20, ..Summary::default() };
        let days = |keep_days: Option<u32>| {
            let filters = vec![ArchiveFilter {
                keep_s: keep_days.map(|days| days * 86_400),
                ..ArchiveFilter::default()
            }];
            let policy = ArchivePolicy { filters, started_ms: Some(0), ..ArchivePolicy::default() };
            days_left(&policy, &summary, 30 << 20, 10 * DAY_MS)
        };
        assert_eq!([days(None), days(Some(31)), days(Some(29))], [Some(20), Some(20), None]);
    }
}
