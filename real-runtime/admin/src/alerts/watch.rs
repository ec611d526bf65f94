//! Evaluates the alert rules on the state of a node and its host.

use super::host::{self, BackupWatch, BridgeCertificateWatch, HostObservations};
use super::rules::{RecentDrops, RuleInput, evaluate};
use super::silence::{self, RetainedScan};
use super::value_quota::AlertQuota;
use super::values::{self, Reporter, UncheckedExcursions, public_dashboard};
use broker_core::codec::ReasonCode;
use broker_core::ids::NodeId;
use broker_core::internal::alerts::{Alerter, Observation};
use broker_core::time::{Duration, Instant};
use broker_core::view::health::DropCause;
use quorate_common::config::{AlertOptions, Config, host_name};
use quorate_node::observability::alert_source::AlertMetricsSource;
use quorate_node::os::host_stats::HostStats;
use quorate_node::transport::tls::TlsKeys;
use quorate_node::util::clock;
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::SystemTime;

const MINUTE: Duration = Duration::from_secs(60);
/// How long after startup the recovery from a damaged snapshot stays an active alert.
const SNAPSHOT_ALERT_DURATION: Duration = Duration::from_secs(60 * 60);

/// The state that the rules keep between two evaluations.
pub(super) struct RuleWatch {
    own: NodeId,
    options: AlertOptions,
    data: PathBuf,
    keys: TlsKeys,
    started: Instant,
    /// The damaged snapshots that startup has skipped.
    damaged_snapshots: Vec<String>,
    backups: BackupWatch,
    bridge_certificates: BridgeCertificateWatch,
    retained_scan: RetainedScan,
    value_quota: AlertQuota,
    unchecked: UncheckedExcursions,
    host_name: Option<String>,
    failed_logins: SlidingWindowCounter,
    quota_refusals: SlidingWindowCounter,
    bridge_drops: SlidingWindowCounter,
    slow_syncs: SlidingWindowCounter,
    drops: BTreeMap<DropCause, SlidingWindowCounter>,
}

impl RuleWatch {
    pub(super) fn new(
        own: NodeId,
        config: &Config,
        keys: TlsKeys,
        damaged_snapshots: Vec<String>,
        now: Instant,
    ) -> Self {
        RuleWatch {
            own,
            options: config.alerts.clone(),
            data: config.data.clone(),
            keys,
            started: now,
            damaged_snapshots,
            backups: BackupWatch::new(config.backup.clone()),
            bridge_certificates: BridgeCertificateWatch::default(),
            retained_scan: RetainedScan::default(),
            value_quota: AlertQuota::default(),
            unchecked: UncheckedExcursions::default(),
            host_name: host_name().ok(),
            failed_logins: SlidingWindowCounter::new(),
            quota_refusals: SlidingWindowCounter::new(),
            bridge_drops: SlidingWindowCounter::new(),
            slow_syncs: SlidingWindowCounter::new(),
            drops: BTreeMap::new(),
        }
    }

    /// Evaluates all rules. That visits every queue, so it is not free.
    pub(super) fn observe(&mut self, node: &mut dyn AlertMetricsSource, alerter: &Alerter) -> Observation {
        let (own, uptime) = (self.own, node.now().saturating_since(self.started));
        if uptime >= SNAPSHOT_ALERT_DURATION {
            self.damaged_snapshots.clear();
        }
        // Observe the host first, because its problems are part of the node's health.
        let host = observe_host(node, own, &self.keys, &mut self.slow_syncs);
        let input = self.rule_input(node);
        let mut conditions = evaluate(own, &input, &self.options);
        conditions.extend(host.conditions(own, &self.options).into_iter().chain(self.backups.poll(own)));
        conditions.extend(self.bridge_certificates.poll(own, node.bridge_options(), &self.options));
        conditions.extend_from_slice(&node.host_state().archive_conditions);
        let is_impaired = input.health.shards_without_leader() > 0;
        let mut observation = Observation { conditions, is_impaired, ..Observation::default() };
        self.retained_scan.advance(node, &input.health);
        silence::observe(node, alerter, uptime, &mut observation);
        self.observe_values(node, alerter, &mut observation);
        observation
    }

    fn observe_values(
        &mut self,
        node: &mut dyn AlertMetricsSource,
        alerter: &Alerter,
        observation: &mut Observation,
    ) {
        let is_firing = |alert: &str, about: &str| alerter.is_firing(alert, about);
        let (report, dashboard) =
            (node.values(&is_firing), public_dashboard(node.dashboards(), self.host_name.as_deref()));
        let reporter = Reporter {
            node: self.own,
            dashboard: dashboard.as_deref(),
            now_ms: clock::wall().as_millis() as i64,
        };
        values::observe(&report, &mut self.value_quota, &reporter, &is_firing, observation);
        self.unchecked.observe(&report, &is_firing, observation);
    }

    fn rule_input(&mut self, node: &mut dyn AlertMetricsSource) -> RuleInput {
        let (now, (view, health), bridges) = (node.now(), node.alert_metrics(), node.bridges());
        let codes = [ReasonCode::BadUserNameOrPassword, ReasonCode::NotAuthorized];
        let refused: u64 = codes.iter().filter_map(|code| view.counters.refused.get(&code.code())).sum();
        let drops = health.drops().map(|(cause, total)| RecentDrops {
            cause,
            count: self
                .drops
                .entry(cause)
                .or_insert_with(SlidingWindowCounter::new)
                .in_last_minute(total.count, now),
            last_client: total.last_client.as_deref().map(str::to_owned),
        });
        RuleInput {
            drops: drops.collect(),
            bridge_drops: self
                .bridge_drops
                .in_last_minute(bridges.iter().map(|bridge| bridge.counters.dropped).sum(), now),
            bridges,
            damaged_snapshots: self.damaged_snapshots.clone(),
            damaged_segments: node.damaged_segments(),
            member_differences: node.member_differences(),
            table_differences: node.alert_inputs().differences.clone(),
            stuck_sessions: node.stuck_sessions(),
            absent_recorders: node.absent_recorders(),
            locked_queues: node.locked_queues(),
            host: HostStats::sample_disk(&self.data),
            failed_logins: self.failed_logins.in_last_minute(refused + node.refused_readers(), now),
            quota_refusals: self.quota_refusals.in_last_minute(health.quota_refusals(), now),
            view,
            health,
        }
    }
}

/// Samples the host, and records the consequences for the node's health.
fn observe_host(
    node: &mut dyn AlertMetricsSource,
    own: NodeId,
    keys: &TlsKeys,
    slow_syncs: &mut SlidingWindowCounter,
) -> HostObservations {
    let ((syncs, damaged_log), state) = (node.storage_state(), node.host_state().clone());
    let input = HostObservations {
        now: SystemTime::now(),
        expiries: keys.expiries(),
        lost_addresses: host::lost_addresses(&state),
        damaged_log,
        slow_sync_time: Duration::from_micros(
            slow_syncs.in_last_minute(host::slow_sync_us(&syncs), node.now()),
        ),
        clock_offsets: node.alert_inputs().clock_offsets.clone(),
        state,
    };
    let state = node.host_state();
    (state.problems, state.restart_obstacle) = (input.problems(own), input.restart_obstacle());
    input
}

/// Samples of a counter over the last minute.
#[derive(Debug)]
struct SlidingWindowCounter(VecDeque<(Instant, u64)>);

impl SlidingWindowCounter {
    /// Counters start at zero, so events before the first sample count too.
    fn new() -> Self {
        SlidingWindowCounter([(Instant::ZERO, 0)].into())
    }

    fn in_last_minute(&mut self, total: u64, now: Instant) -> u64 {
        self.0.push_back((now, total));
        // Keep the newest sample that is at least a minute old, as the baseline.
        while self.0.get(1).is_some_and(|(at, _)| now.saturating_since(*at) >= MINUTE) {
            self.0.pop_front();
        }
        // The total falls when a bridge and its counter are removed, so discard the samples above it.
        self.0.retain(|(_, before)| *before <= total);
        total - self.0.front().map_or(total, |(_, before)| *before)
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, SlidingWindowCounter};

    #[test]
    fn events_count_for_a_minute_from_the_first_one() {
        let mut recent = SlidingWindowCounter::new();
        let mut at =
            |seconds: u64, total| recent.in_last_minute(total, Instant::from_millis(seconds * 1_000));
        assert_eq!(
            [at(5, 1), at(7, 9), at(45, 10), at(66, 10), at(67, 10), at(105, 10)],
            [1, 9, 10, 9, 1, 0]
        );
        assert_eq!([at(110, 2), at(115, 3)], [0, 1], "the total fell, as after removing a bridge");
    }
}
