//! Evaluates the alert rules periodically and sends the notifications.

use super::destination::{DestinationError, check_destinations};
use super::history_file::{HistoryFile, HistoryLock};
use super::host::{self, BackupWatch, BridgeCertificateWatch, HostObservations};
use super::inherited::PreRestartAlerts;
use super::notification::AlertSender;
use super::notifiers::AlertNotifiers;
use super::open_alerts::OpenAlerts;
use super::rules::{RecentDrops, RuleInput, evaluate};
use super::silence::{self, RetainedScan};
use broker_core::codec::ReasonCode;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::time::{Duration, Instant};
use broker_core::view::health::Health;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::admin_types::to_json;
use quorate_common::config::Config;
use quorate_common::config::definitions::DestinationOptions;
use quorate_node::observability::alert_tracker::{AlertMetricsSource, AlertScope, Condition};
use quorate_node::os::host_stats::HostStats;
use quorate_node::transport::tls::TlsKeys;
use quorate_node::util::clock;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::SystemTime;
use tokio::time::sleep;

/// The evaluation interval. An evaluation visits every queue, so it is not free.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
/// How long after startup the recovery from a damaged snapshot stays an active alert.
const SNAPSHOT_ALERT_DURATION: Duration = Duration::from_secs(60 * 60);

type SharedHost<H> = Rc<RefCell<H>>;

/// Returns an async function that monitors a node for alerts and never returns. Its second argument
/// lists the damaged snapshots that startup has skipped.
///
/// # Errors
/// If a configured destination is unusable.
pub fn watch<H: AlertMetricsSource>(
    config: &Config,
    keys: TlsKeys,
    history_lock: HistoryLock,
) -> Result<impl AsyncFnOnce(SharedHost<H>, Vec<String>) + use<H>, DestinationError> {
    let own = config.cluster.as_ref().map_or(NodeId(1), |cluster| NodeId(cluster.node));
    let (options, data) = (config.alerts.clone(), config.data.clone());
    check_destinations(config, &DestinationOptions::in_file(config))?;
    let mut notifiers = AlertNotifiers::new(AlertSender::new(config));
    let mut backups = BackupWatch::new(config.backup.clone());
    let mut bridge_certificates = BridgeCertificateWatch::default();
    Ok(async move |node: Rc<RefCell<H>>, mut damaged_snapshots: Vec<String>| {
        let started = node.borrow().now();
        let mut refreshed = started;
        let mut quota_refusals = SlidingWindowCounter::new();
        let (mut history_file, history) = HistoryFile::load(&data, "alert-history");
        let mut unresolved = history.unresolved();
        // Any member can have recorded the end of a single topic's silence.
        unresolved.retain(|alert| alert.alert != "topic_silent");
        let mut open_alerts = OpenAlerts::load(&data, &mut unresolved, started);
        let mut inherited = PreRestartAlerts::new(unresolved, started);
        *node.borrow_mut().alert_history() = history;
        let (mut refusals, mut drops, mut bridge_drops) =
            (SlidingWindowCounter::new(), BTreeMap::new(), SlidingWindowCounter::new());
        let (mut slow_syncs, mut retained_scan) = (SlidingWindowCounter::new(), RetainedScan::default());
        loop {
            sleep(EVALUATION_INTERVAL).await;
            let active: Vec<Alert> = node.borrow_mut().alert_tracker().reported_by(own).collect();
            let destinations = node.borrow().alert_destinations();
            notifiers.update(destinations, &active).await;
            let mut node = node.borrow_mut();
            let routing = node.alert_routing();
            routing.in_use = notifiers.names().collect_btree();
            routing.queues = notifiers.queues();
            notifiers.relay(own, &routing.members);
            let now = node.now();
            // Observe the host first, because its problems are part of the node's health.
            let host = observe_host(&mut *node, own, &keys, &mut slow_syncs);
            let (view, health) = node.alert_metrics();
            let codes = [ReasonCode::BadUserNameOrPassword, ReasonCode::NotAuthorized];
            let refused = codes.iter().filter_map(|code| view.counters.refused.get(&code.code()));
            if now.saturating_since(started) >= SNAPSHOT_ALERT_DURATION {
                damaged_snapshots.clear();
            }
            let bridges = node.bridges();
            let recent_drops = health.drops().map(|(cause, total)| RecentDrops {
                cause,
                count: drops
                    .entry(cause)
                    .or_insert_with(SlidingWindowCounter::new)
                    .in_last_minute(total.count, now),
                last_client: total.last_client.as_deref().map(str::to_owned),
            });
            let recent_drops = recent_drops.collect();
            let input = RuleInput {
                bridge_drops: bridge_drops
                    .in_last_minute(bridges.iter().map(|bridge| bridge.counters.dropped).sum(), now),
                bridges,
                damaged_snapshots: damaged_snapshots.clone(),
                damaged_segments: node.damaged_segments(),
                member_differences: node.member_differences(),
                table_differences: node.alert_routing().differences.clone(),
                drops: recent_drops,
                stuck_sessions: node.stuck_sessions(),
                absent_recorders: node.absent_recorders(),
                locked_queues: node.locked_queues(),
                host: HostStats::sample_disk(&data),
                failed_logins: refusals.in_last_minute(refused.sum::<u64>() + node.refused_readers(), now),
                quota_refusals: quota_refusals.in_last_minute(health.quota_refusals(), now),
                view,
                health,
            };
            let up = &input.health.reachable;
            let times = (now, clock::wall().as_millis());
            retained_scan.advance(&mut *node, &input.health);
            let (mut changes, resent, overflow) =
                silence::update(&mut *node, &mut notifiers, now.saturating_since(started));
            let mut conditions = evaluate(own, &input, &options);
            conditions
                .extend(host.conditions(own, &options).into_iter().chain(backups.poll(own)).chain(overflow));
            conditions.extend(bridge_certificates.poll(own, node.bridge_options(), &options));
            conditions.extend_from_slice(&node.host_state().archive_conditions);
            open_alerts.drop_resolved(node.alert_routing(), &mut inherited);
            let priors = open_alerts.priors(node.alert_routing(), &input.health, &notifiers);
            node.alert_tracker().set_priors(priors);
            keep_moved_alerts(&mut *node, &input.health);
            changes.extend(node.alert_tracker().update(conditions, own, up, times));
            changes.extend(adopt_unsent_alerts(&mut *node, own));
            changes.extend(inherited.update(
                &changes,
                &mut |alert| may_hold(&mut *node, &input.health, alert),
                now,
            ));
            changes.iter().for_each(|alert| node.alert_history().record(own, times.1, alert));
            history_file.save(node.alert_history(), &history_lock);
            for alert in &changes {
                log_alert(alert);
                node.announce(&format!("$SYS/alerts/{}", alert.alert), to_json(alert).to_string());
                notifiers.notify(alert);
            }
            let may_hold = &mut |alert: &Alert| may_hold(&mut *node, &input.health, alert);
            let notified = [&resent[..], &changes[..]].concat();
            let owed = open_alerts.inherited.update(&notified, may_hold, now);
            owed.iter().for_each(|alert| notifiers.notify(alert));
            notified.iter().chain(&owed).for_each(|alert| node.alert_tracker().on_notified(alert, now));
            let active = Vec::from_iter(node.alert_tracker().active());
            notifiers.repeat_resolutions(&active, &node.alert_routing().members);
            open_alerts.save(own, node.alert_tracker(), &notifiers, &inherited, &history_lock);
            if now.saturating_since(refreshed) >= MINUTE {
                refreshed = now;
                notifiers.refresh(&node.alert_tracker().reported_by(own).collect::<Vec<_>>());
            }
        }
    })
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
        clock_offsets: node.alert_routing().clock_offsets.clone(),
        state,
    };
    let state = node.host_state();
    (state.problems, state.restart_obstacle) = (input.problems(own), input.restart_obstacle());
    input
}

/// Keeps an alert active while another member has its condition, or while a shard has no leader to tell.
fn keep_moved_alerts(node: &mut dyn AlertMetricsSource, health: &Health) {
    let others = node.alert_routing().members.iter().filter(|(member, _)| *member != health.node);
    let holding: Vec<_> =
        others.filter_map(|(_, alerts)| alerts.as_ref()).flat_map(|alerts| alerts.holding.clone()).collect();
    let may_hold = |Condition { alert, about, scope, .. }: &Condition| {
        // A comparison of all members is conclusive.
        if *scope == AlertScope::Comparison && health.unreachable().next().is_none() {
            return false;
        }
        health.shards_without_leader() > 0
            || holding.iter().any(|other| other.0 == *alert && other.1 == *about)
    };
    let now = node.now();
    node.alert_tracker().keep_moved(&may_hold, now);
}

/// Returns the active alerts that this node must send, because no other member has.
fn adopt_unsent_alerts(node: &mut dyn AlertMetricsSource, own: NodeId) -> Vec<Alert> {
    let others = node.alert_routing().members.iter().filter(|(member, _)| *member != own);
    let others = others.filter_map(|(_, alerts)| alerts.as_ref());
    let reported = Vec::from_iter(others.clone().flat_map(|alerts| alerts.reported.clone()));
    let undelivered = Vec::from_iter(others.flat_map(|alerts| alerts.undelivered.clone()));
    let now = node.now();
    node.alert_tracker().on_reported(&reported, &undelivered, own);
    node.alert_tracker().adopt_unsent(&reported, own, now)
}

/// Whether this node or another member has the condition of `alert`, or nobody can tell: a shard has no
/// leader, or the alert is about an unreachable member.
fn may_hold(node: &mut dyn AlertMetricsSource, health: &Health, alert: &Alert) -> bool {
    if alert.alert == "topic_silent" && silence::may_hold(node, &alert.about) {
        return true;
    }
    let (is_tracked, key) = (node.alert_tracker().tracks(alert), (alert.alert.clone(), alert.about.clone()));
    let mut members = node.alert_routing().members.iter().filter_map(|(_, alerts)| alerts.as_ref());
    is_tracked
        || health.unreachable().any(|member| alert.about == format!("node {member}"))
        || health.shards_without_leader() > 0
        || members.any(|member| {
            member.holding.contains(&key) || member.reported.iter().any(|other| other.is_same(alert))
        })
}

fn log_alert(alert: &Alert) {
    let Alert { alert, text, state, .. } = alert;
    match state {
        AlertState::Active => tracing::warn!(name: "alert", target: "alerts", alert, "{text}"),
        AlertState::Resolved => tracing::info!(name: "alert_over", target: "alerts", alert, "{text}"),
    }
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
