//! Tracks active alerts, and decides which state changes this node reports.

pub use super::alert_condition::{AlertScope, Condition};

use super::alert_history::AlertHistory;
use super::alert_routing::AlertRouting;
use super::host_state::HostState;
use crate::access::definitions::EffectiveDefinition;
use broker_core::ids::NodeId;
use broker_core::internal::activity::SilenceDetector;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::internal::bridge::BridgeStatus;
use broker_core::time::{Duration, Instant};
use broker_core::view::health::Health;
use broker_core::view::{LatencyHistogram, NodeView};
use broker_core::{TopicFilter, TopicName};
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::config::BridgeOptions;
use quorate_common::config::definitions::DestinationOptions;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a condition must be absent before its alert is resolved. This prevents repeated
/// notifications for a flapping condition.
const RESOLVE_DELAY: Duration = Duration::from_secs(10);
/// The same for a [movable](AlertScope::Movable) condition in a cluster. It covers an evaluation at the
/// member that has taken the condition over, and this node's next poll of that member.
const MOVABLE_RESOLVE_DELAY: Duration = Duration::from_secs(15);
/// The time in which a reporter finds a difference that this node has found, and this node learns of the
/// alert.
const REPORT_TIME: Duration = Duration::from_secs(20);
/// The number of resolutions that a node remembers for the other members.
const RESOLUTIONS_MAX: usize = 32;
/// Notifications of two members can arrive in either order if they are sent within this time.
const OVERTAKING_TIME: Duration = Duration::from_secs(2);
/// The shortest time between two reminders of one alert.
const REMINDER_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The node on which the alert rules are evaluated.
pub trait AlertMetricsSource {
    /// The node's metrics and cluster health for the alert rules. Omits metrics that are expensive
    /// to collect.
    fn alert_metrics(&self) -> (NodeView, Health);
    /// The files and security settings in which the members differ.
    fn member_differences(&self) -> Vec<String>;

    /// The number of damaged files of queued messages that were found since the node last had all its files.
    /// Each damage is returned at least once.
    fn damaged_segments(&mut self) -> usize;

    /// The clients that are stuck on a message in a shard that this node leads.
    fn stuck_sessions(&self) -> Vec<String>;

    /// The disconnected clients with a recording subscription in a shard that this node leads.
    fn absent_recorders(&self) -> Vec<String>;

    /// The clients and shared subscriptions with a locked queue in a shard that this node leads.
    fn locked_queues(&self) -> Vec<String>;

    /// The number of failed logins for the archive's history.
    fn refused_readers(&self) -> u64;

    /// The durations of the log's syncs, and its damaged files with their damage.
    fn storage_state(&self) -> (LatencyHistogram, BTreeMap<String, String>);
    fn host_state(&mut self) -> &mut HostState;
    /// The topics that match `filter` and have a retained message in a shard that this node leads.
    fn retained_topics(&self, filter: &TopicFilter) -> Vec<TopicName>;

    /// The bridges as this node sees them.
    fn bridges(&self) -> Vec<BridgeStatus>;
    /// The options of the bridges that this node can run.
    fn bridge_options(&self) -> Vec<Arc<BridgeOptions>>;
    /// The current time on the core's clock.
    fn now(&self) -> Instant;
    /// The watched topics, if the node records activity.
    fn silence(&mut self) -> Option<&mut SilenceDetector>;
    /// The alerts raised on this node.
    fn alert_tracker(&mut self) -> &mut AlertTracker;
    fn alert_history(&mut self) -> &mut AlertHistory;
    fn alert_routing(&mut self) -> &mut AlertRouting;
    /// The replicated destinations, and those of the node's file that they do not override.
    fn alert_destinations(&self) -> Vec<EffectiveDefinition<DestinationOptions>>;
    /// Publishes a message that originates from the node itself.
    fn announce(&mut self, topic: &str, text: String);
}

/// How another process has notified an alert that has not fired in this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PriorNotification {
    /// Another member reports the alert.
    ReportedBy(NodeId),
    /// This node's previous process has delivered the alert at `stage`. It `is_confirmed` if no other member
    /// can have taken it over and resolved it.
    Delivered { stage: u64, is_confirmed: bool },
    /// This node's previous process had the alert, but a destination may lack it.
    Uncertain,
}

/// The alerts of a node.
#[derive(Debug, Default)]
pub struct AlertTracker {
    /// The conditions that hold or have recently cleared, by alert name and affected node.
    entries: BTreeMap<(&'static str, String), TrackedAlert>,
    /// The active alerts whose state the members replicate.
    replicated: Vec<Alert>,
    reports_replicated: bool,
    /// The replicated alerts that this node has sent, with the time. `None` if the alert must be sent again.
    replicated_sent: Vec<(Alert, Option<Instant>)>,
    /// The latest resolutions that this node has sent, with their times, oldest first.
    resolutions: Vec<(Alert, Instant)>,
    priors: Vec<(Alert, PriorNotification)>,
}

#[derive(Debug)]
struct TrackedAlert {
    condition: Condition,
    since: Instant,
    since_ms: u64,
    /// The node that reports this alert. `None` until the alert is active.
    reporter: Option<NodeId>,
    /// When this node has last sent the alert, or has learned that another member reports it.
    sent_at: Option<Instant>,
    /// When the alert's condition stopped holding. `None` while it holds.
    cleared_at: Option<Instant>,
    /// The stage of the last notification, or a lower one that the condition has fallen to since.
    notified_stage: u64,
    /// The earliest time of the next reminder.
    remind_from: Instant,
    /// Set while this node relies on another process's notification, in place of its own.
    relies_on: Option<PriorNotification>,
    /// Whether another member still had the notification in a queue when it last reported the alert.
    is_queued_elsewhere: bool,
}

impl AlertTracker {
    /// The active alerts.
    pub fn active(&self) -> impl Iterator<Item = Alert> {
        self.entries
            .values()
            .filter(|entry| entry.reporter.is_some())
            .map(|entry| entry.alert(AlertState::Active))
            .chain(self.replicated.iter().cloned())
    }

    /// The active alerts that the node `own` reports.
    pub fn reported_by(&self, own: NodeId) -> impl Iterator<Item = Alert> {
        self.entries
            .values()
            .filter(move |entry| entry.reporter == Some(own))
            .map(|entry| entry.alert(AlertState::Active))
            .chain(self.replicated.iter().filter(|_| self.reports_replicated).cloned())
    }

    /// The name, the subject and the last notified [stage](Condition::stage) of each alert beyond stage 0.
    pub fn stages(&self) -> Vec<(String, String, u64)> {
        let raised = self.entries.iter().filter(|(_, entry)| entry.notified_stage > 0);
        raised
            .map(|((alert, about), entry)| ((*alert).to_owned(), about.clone(), entry.notified_stage))
            .collect()
    }

    /// The active alerts whose conditions held at the last evaluation, each with its last notified stage.
    pub fn observed(&self) -> impl Iterator<Item = (Alert, u64)> {
        let holding =
            self.entries.values().filter(|entry| entry.reporter.is_some() && entry.cleared_at.is_none());
        holding.map(|entry| (entry.alert(AlertState::Active), entry.notified_stage))
    }

    /// Sets the alerts that [`AlertTracker::update`] continues when they fire. The first match counts.
    pub fn set_priors(&mut self, priors: Vec<(Alert, PriorNotification)>) {
        self.priors = priors;
    }

    /// Whether the condition of `alert` holds or has recently cleared, even if its alert has not fired.
    pub fn tracks(&self, alert: &Alert) -> bool {
        self.entries.keys().any(|(name, about)| *name == alert.alert && *about == alert.about)
    }

    /// The name and the subject of each movable or compared condition that held at this node's last
    /// evaluation.
    pub fn holding(&self) -> BTreeSet<(String, String)> {
        let holding = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.condition.scope.may_hold_elsewhere() && entry.cleared_at.is_none());
        holding.map(|((alert, about), _)| ((*alert).to_owned(), about.clone())).collect_btree()
    }

    /// Postpones the resolution of each such condition that has cleared here, but `may_hold_elsewhere`.
    /// Call this before [`AlertTracker::update`].
    pub fn keep_moved(&mut self, may_hold_elsewhere: &dyn Fn(&Condition) -> bool, now: Instant) {
        for TrackedAlert { condition, cleared_at, .. } in self.entries.values_mut() {
            if cleared_at.is_some() && condition.scope.may_hold_elsewhere() && may_hold_elsewhere(condition) {
                *cleared_at = Some(now);
            }
        }
    }

    /// Takes the alerts that another member has `reported`, and the names and subjects of the `undelivered`
    /// ones. Call this before [`AlertTracker::adopt_unsent`].
    pub fn on_reported(&mut self, reported: &[Alert], undelivered: &[(String, String)], own: NodeId) {
        for ((name, about), entry) in &mut self.entries {
            let is_following = entry.reporter.is_some_and(|reporter| reporter != own);
            if is_following && reported.iter().any(|alert| entry.is_for(alert)) {
                entry.is_queued_elsewhere = undelivered.iter().any(|it| it.0 == *name && it.1 == *about);
            }
        }
    }

    /// Returns the active alerts that node `own` must send, because their reporter has failed before it sent
    /// them, or cannot see their condition. `reported` has the other members' active alerts. Call this after
    /// [`AlertTracker::update`].
    pub fn adopt_unsent(&mut self, reported: &[Alert], own: NodeId, now: Instant) -> Vec<Alert> {
        self.entries.values_mut().for_each(|entry| entry.follow_reporter(reported, own));
        // A queue is lost with its process.
        for entry in self.entries.values_mut().filter(|entry| entry.reporter == Some(own)) {
            if std::mem::take(&mut entry.is_queued_elsewhere) {
                entry.sent_at = None;
            }
        }
        let mut adopted = Vec::new();
        for entry in
            self.entries.values_mut().filter(|entry| entry.reporter.is_some() && entry.sent_at.is_none())
        {
            let (alert, Condition { scope, delay, .. }) = (entry.alert(AlertState::Active), &entry.condition);
            let is_overdue = *scope == AlertScope::Comparison && now >= entry.since + *delay + REPORT_TIME;
            // Of two reporters, each would otherwise leave a repetition to the other.
            entry.sent_at = (entry.reporter != Some(own)
                && reported.iter().any(|other| other.is_same(&alert)))
            .then_some(now);
            if entry.sent_at.is_none()
                && entry.cleared_at.is_none()
                && (entry.reporter == Some(own) || is_overdue)
            {
                (entry.reporter, entry.sent_at) = (Some(own), Some(now));
                adopted.push(alert);
            }
        }
        adopted
    }

    /// Returns the replicated alerts whose notification another member has overwritten with a resolution.
    pub fn take_overwritten(&mut self) -> Vec<Alert> {
        self.replicated_sent.extract_if(.., |(_, at)| at.is_none()).map(|(alert, _)| alert).collect()
    }

    /// Records a notification that this node sends.
    pub fn on_notified(&mut self, alert: &Alert, now: Instant) {
        self.resolutions.retain(|(other, _)| !other.is_same(alert));
        self.replicated_sent.retain(|(other, _)| !other.is_same(alert));
        if alert.state == AlertState::Active && self.replicated.iter().any(|other| other.is_same(alert)) {
            self.replicated_sent.push((alert.clone(), Some(now)));
        }
        if alert.state == AlertState::Resolved {
            // Silent topics have a limit of their own, so that many of them displace no other alert.
            let is_silence = |alert: &Alert| alert.alert == "topic_silent";
            let mut alike =
                self.resolutions.iter().enumerate().filter(|(_, it)| is_silence(&it.0) == is_silence(alert));
            if let Some((oldest, _)) = alike.nth_back(RESOLUTIONS_MAX - 1) {
                self.resolutions.remove(oldest);
            }
            self.resolutions.push((alert.clone(), now));
        }
    }

    /// This node's latest resolutions, with their ages.
    pub fn resolutions(&self, now: Instant) -> Vec<(Alert, Duration)> {
        self.resolutions.iter().map(|(alert, at)| (alert.clone(), now.saturating_since(*at))).collect()
    }

    /// Takes another member's [`AlertTracker::resolutions`]. An alert that node `own` has sent before such a
    /// resolution counts as unsent, because the destinations now show it as resolved.
    pub fn on_resolutions(&mut self, resolutions: &[(Alert, Duration)], own: NodeId, now: Instant) {
        for entry in self.entries.values_mut().filter(|entry| entry.reporter == Some(own)) {
            if let Some((alert, age)) = resolutions.iter().find(|(alert, _)| entry.is_for(alert)) {
                // The time of another process's notification is unknown.
                let ends_prior = alert.since_ms == entry.since_ms && entry.relies_on.take().is_some();
                entry.sent_at.take_if(|at| ends_prior || *age < now.saturating_since(*at) + OVERTAKING_TIME);
            }
        }
        for (sent, sent_at) in &mut self.replicated_sent {
            // The resolution of the same occurrence is right, and its replicated state may still be on its way.
            let is_earlier = |alert: &Alert| alert.is_same(sent) && alert.since_ms < sent.since_ms;
            if let Some((_, age)) = resolutions.iter().find(|(alert, _)| is_earlier(alert)) {
                sent_at.take_if(|at| *age < now.saturating_since(*at) + OVERTAKING_TIME);
            }
        }
    }

    /// Replaces the alerts that fire and resolve outside this tracker.
    pub fn set_replicated(&mut self, active: Vec<Alert>, is_reporter: bool) {
        let is_active =
            |sent: &Alert| active.iter().any(|it| it.is_same(sent) && it.since_ms == sent.since_ms);
        self.replicated_sent.retain(|(sent, _)| is_active(sent));
        (self.replicated, self.reports_replicated) = (active, is_reporter);
    }

    /// Records the current conditions, and returns the notifications that this node
    /// must send. A condition that all members observe is reported by the lowest node ID in `up`.
    /// If that node fails, the next one takes over.
    pub fn update(
        &mut self,
        conditions: Vec<Condition>,
        own: NodeId,
        up: &BTreeSet<NodeId>,
        (now, now_ms): (Instant, u64),
    ) -> Vec<Alert> {
        let lowest = up.first().copied().unwrap_or(own);
        let mut changes = Vec::new();
        for entry in self.entries.values_mut() {
            entry.cleared_at.get_or_insert(now);
        }
        for condition in conditions {
            let key = (condition.alert, condition.about.clone());
            let entry = self.entries.entry(key).or_insert_with(|| TrackedAlert {
                condition: condition.clone(),
                since: now,
                since_ms: now_ms,
                reporter: None,
                sent_at: None,
                cleared_at: None,
                notified_stage: 0,
                remind_from: now,
                relies_on: None,
                is_queued_elsewhere: false,
            });
            (entry.condition, entry.cleared_at) = (condition, None);
            let Condition { delay, scope, stage, .. } = entry.condition;
            entry.notified_stage = entry.notified_stage.min(stage);
            if entry.reporter.is_none() && now.saturating_since(entry.since) >= delay {
                entry.reporter = Some(if matches!(scope, AlertScope::Cluster | AlertScope::Comparison) {
                    lowest
                } else {
                    own
                });
                if entry.continue_prior(&self.priors, own, now) {
                    continue;
                }
            } else if entry.reporter.is_some() && stage > entry.notified_stage && now >= entry.remind_from {
                entry.remind_from = now + REMINDER_INTERVAL_MIN;
            } else {
                continue;
            }
            entry.notified_stage = stage;
            if entry.reporter == Some(own) {
                entry.sent_at = Some(now);
            }
            changes.push((entry.alert(AlertState::Active), entry.reporter));
        }
        self.entries.retain(|_, entry| {
            let surviving_reporter =
                |reporter| if up.contains(&reporter) || reporter == own { reporter } else { lowest };
            entry.reporter = entry.reporter.map(surviving_reporter);
            let Some(cleared_at) = entry.cleared_at else { return true };
            let may_move = entry.condition.scope == AlertScope::Movable && up.len() > 1;
            let delay = if may_move { MOVABLE_RESOLVE_DELAY } else { RESOLVE_DELAY };
            if entry.reporter.is_some() && now.saturating_since(cleared_at) < delay {
                return true;
            }
            if entry.reporter.is_some() {
                changes.push((entry.alert(AlertState::Resolved), entry.reporter));
            }
            false
        });
        changes.into_iter().filter(|(_, reporter)| *reporter == Some(own)).map(|(alert, _)| alert).collect()
    }
}

impl TrackedAlert {
    fn is_for(&self, alert: &Alert) -> bool {
        self.condition.alert == alert.alert && self.condition.about == alert.about
    }

    /// Continues another process's alert as this one fires. Returns whether no notification is needed.
    fn continue_prior(&mut self, priors: &[(Alert, PriorNotification)], own: NodeId, now: Instant) -> bool {
        let is_local = self.condition.scope == AlertScope::Node;
        let mut matching = priors.iter().filter(|(alert, _)| self.is_for(alert));
        let found =
            matching.find(|(_, prior)| !is_local || !matches!(prior, PriorNotification::ReportedBy(_)));
        let Some((alert, prior)) = found else { return false };
        self.since_ms = alert.since_ms;
        self.reporter = match *prior {
            PriorNotification::ReportedBy(member) if self.reporter == Some(own) => Some(member),
            PriorNotification::Delivered { stage, is_confirmed }
                if (is_local || is_confirmed) && stage >= self.condition.stage =>
            {
                Some(own)
            }
            _ => return false,
        };
        (self.sent_at, self.relies_on, self.notified_stage) = (Some(now), Some(*prior), self.condition.stage);
        true
    }

    /// Copies the start time from the reporter's alert, so that it survives a change of the reporter. Takes
    /// back an alert that node `own` has left to a member that no longer reports it.
    fn follow_reporter(&mut self, reported: &[Alert], own: NodeId) {
        match reported.iter().find(|alert| self.is_for(alert)) {
            Some(alert) if self.reporter.is_some_and(|reporter| reporter != own) => {
                self.since_ms = alert.since_ms;
            }
            None if self.cleared_at.is_none()
                && matches!(self.relies_on, Some(PriorNotification::ReportedBy(_))) =>
            {
                (self.reporter, self.sent_at, self.relies_on) = (Some(own), None, None);
            }
            _ => {}
        }
    }

    fn alert(&self, state: AlertState) -> Alert {
        let Condition { alert, about, text, .. } = &self.condition;
        let text = match state {
            AlertState::Active => text.clone(),
            AlertState::Resolved => format!("resolved: {text}"),
        };
        Alert { alert: (*alert).to_owned(), about: about.clone(), state, text, since_ms: self.since_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Alert, AlertScope, AlertState, AlertTracker, Condition, Duration, Instant, NodeId, PriorNotification,
    };

    #[test]
    fn a_replicated_alert_is_sent_again_if_the_end_of_an_earlier_one_follows_it() {
        let alert = |since_ms| Alert { since_ms, state: AlertState::Active, ..Alert::default() };
        let repeated = [(1, 0), (1, 30), (2, 0)].map(|(since_ms, age_s)| {
            let mut tracker = AlertTracker::default();
            tracker.set_replicated(vec![alert(2)], true);
            tracker.on_notified(&alert(2), Instant::from_millis(60_000));
            let resolutions = [(alert(since_ms).resolved(), Duration::from_secs(age_s))];
            tracker.on_resolutions(&resolutions, NodeId(1), Instant::from_millis(65_000));
            tracker.take_overwritten().len()
        });
        assert_eq!(repeated, [1, 0, 0]);
    }

    fn down(node: u32) -> Condition {
        let about = format!("node {node}");
        let condition = Condition::new("node_down", about.clone(), about);
        Condition { delay: Duration::from_secs(10), scope: AlertScope::Cluster, ..condition }
    }

    /// Evaluates on node 1 of two, and returns the states that it notifies.
    fn evaluate(tracker: &mut AlertTracker, seconds: u64, condition: Option<Condition>) -> Vec<AlertState> {
        let now = (Instant::from_millis(seconds * 1_000), seconds);
        let alerts = tracker.update(Vec::from_iter(condition), NodeId(1), &[1, 2].map(NodeId).into(), now);
        alerts.iter().map(|alert| alert.state).collect()
    }

    #[test]
    fn a_worse_stage_is_notified_again_at_most_once_a_minute() {
        let mut tracker = AlertTracker::default();
        let stages = [(0, 1), (5, 1), (10, 2), (15, 3), (70, 3), (200, 3), (205, 0), (210, 1)];
        let notified = stages.map(|(seconds, stage)| {
            let condition = Condition { stage, ..Condition::new("a", String::new(), String::new()) };
            evaluate(&mut tracker, seconds, Some(condition)).len()
        });
        assert_eq!(notified, [1, 0, 1, 0, 1, 0, 0, 1]);
    }

    #[test]
    fn a_condition_that_has_moved_to_another_member_is_not_resolved() {
        let mut tracker = AlertTracker::default();
        let condition =
            Condition { scope: AlertScope::Movable, ..Condition::new("a", String::new(), String::new()) };
        assert_eq!(evaluate(&mut tracker, 0, Some(condition)), [AlertState::Active]);
        assert_eq!(tracker.holding().len(), 1);
        // This node learns only after 10 s that the other member has the condition.
        for seconds in (5..=100).step_by(5) {
            tracker.keep_moved(&|_| seconds > 15, Instant::from_millis(seconds * 1_000));
            assert_eq!(evaluate(&mut tracker, seconds, None), []);
            assert!(tracker.holding().is_empty(), "two members must not keep each other's alerts active");
        }
        assert_eq!(evaluate(&mut tracker, 115, None), [AlertState::Resolved]);
    }

    #[test]
    fn an_alert_that_its_lost_reporter_had_only_queued_is_adopted() {
        for undelivered in [vec![], vec![("node_down".to_owned(), "node 3".to_owned())]] {
            let (mut tracker, own) = (AlertTracker::default(), NodeId(2));
            let adopted = [(0, 1), (10, 1), (15, 2), (20, 2)].map(|(seconds, lowest)| {
                let now = Instant::from_millis(seconds * 1_000);
                tracker.update(vec![down(3)], own, &[NodeId(lowest), own].into(), (now, 0));
                let reported = Vec::from_iter(tracker.active().filter(|_| lowest == 1));
                tracker.on_reported(&reported, &undelivered, own);
                tracker.adopt_unsent(&reported, own, now).len()
            });
            assert_eq!(adopted, [0, 0, undelivered.len(), 0]);
        }
    }

    #[test]
    fn an_alert_is_adopted_unless_its_reporter_has_sent_it() {
        let adoptions = |scope, reporter_fails_s, is_reported: bool| {
            let (mut tracker, own) = (AlertTracker::default(), NodeId(2));
            Vec::from_iter((0..60).step_by(5).filter(|seconds| {
                let up = [if *seconds < reporter_fails_s { NodeId(1) } else { own }, own].into();
                let now = Instant::from_millis(seconds * 1_000);
                assert!(tracker.update(vec![Condition { scope, ..down(3) }], own, &up, (now, 0)).is_empty());
                let reported = Vec::from_iter(tracker.active().filter(|_| is_reported && *seconds == 10));
                !tracker.adopt_unsent(&reported, own, now).is_empty()
            }))
        };
        assert_eq!(adoptions(AlertScope::Cluster, 15, false), [15]);
        assert_eq!(adoptions(AlertScope::Comparison, 60, false), [30]);
        assert!(
            adoptions(AlertScope::Cluster, 15, true).is_empty()
                && adoptions(AlertScope::Comparison, 60, true).is_empty()
        );
    }

    #[test]
    fn an_alert_is_repeated_once_after_another_member_has_resolved_it() {
        let (mut tracker, mut other) = (AlertTracker::default(), AlertTracker::default());
        evaluate(&mut tracker, 0, Some(down(3)));
        assert_eq!(evaluate(&mut tracker, 10, Some(down(3))), [AlertState::Active]);
        tracker.active().for_each(|alert| other.on_notified(&alert.resolved(), Instant::from_millis(11_000)));
        let repeated = [15_000, 20_000].map(Instant::from_millis).map(|now| {
            tracker.on_resolutions(&other.resolutions(now), NodeId(1), now);
            tracker.adopt_unsent(&[], NodeId(1), now).len()
        });
        assert_eq!(repeated, [1, 0]);
    }

    #[test]
    fn resolved_silences_are_remembered_without_displacing_other_alerts() {
        let (mut tracker, now) = (AlertTracker::default(), Instant::ZERO);
        tracker.on_notified(&earlier().resolved(), now);
        for topic in 0..=super::RESOLUTIONS_MAX {
            let alert = Alert { alert: "topic_silent".to_owned(), about: topic.to_string(), ..earlier() };
            tracker.on_notified(&alert.resolved(), now);
        }
        let kept = Vec::from_iter(tracker.resolutions(now).into_iter().map(|(alert, _)| alert.about));
        assert_eq!(kept.len(), 1 + super::RESOLUTIONS_MAX);
        assert_eq!(kept[..2], ["node 3", "1"]);
    }

    /// The alert for `down(3)`, as another process has sent it.
    fn earlier() -> Alert {
        Alert { alert: "node_down".to_owned(), about: "node 3".to_owned(), since_ms: 7, ..Alert::default() }
    }

    #[test]
    fn a_continued_alert_keeps_its_start_and_fires_only_if_a_destination_may_lack_it() {
        let delivered = |stage, is_confirmed| PriorNotification::Delivered { stage, is_confirmed };
        for (scope, prior, expected) in [
            (AlertScope::Node, delivered(1, false), (0, 1)),
            (AlertScope::Node, delivered(0, true), (1, 1)),
            (AlertScope::Node, PriorNotification::Uncertain, (1, 1)),
            (AlertScope::Cluster, delivered(1, true), (0, 1)),
            (AlertScope::Cluster, delivered(1, false), (1, 1)),
            (AlertScope::Cluster, PriorNotification::ReportedBy(NodeId(2)), (0, 0)),
        ] {
            let mut tracker = AlertTracker::default();
            tracker.set_priors(vec![(earlier(), prior)]);
            let condition = Condition { scope, stage: 1, delay: Duration::ZERO, ..down(3) };
            let fired = evaluate(&mut tracker, 0, Some(condition)).len();
            assert_eq!(Vec::from_iter(tracker.active().map(|alert| alert.since_ms)), [7]);
            evaluate(&mut tracker, 5, None);
            assert_eq!((fired, evaluate(&mut tracker, 15, None).len()), expected, "{scope:?}, {prior:?}");
        }
    }

    #[test]
    fn an_alert_is_left_to_another_member_only_while_that_member_reports_it() {
        let (mut tracker, now) = (AlertTracker::default(), Instant::from_millis(10_000));
        tracker.set_priors(vec![(earlier(), PriorNotification::ReportedBy(NodeId(2)))]);
        evaluate(&mut tracker, 0, Some(down(3)));
        evaluate(&mut tracker, 10, Some(down(3)));
        let polls = [vec![earlier()], vec![], vec![]];
        assert_eq!(polls.map(|reported| tracker.adopt_unsent(&reported, NodeId(1), now).len()), [0, 1, 0]);
    }

    fn summarize(alerts: &[Alert]) -> Vec<(&str, AlertState)> {
        alerts.iter().map(|alert| (&*alert.about, alert.state)).collect()
    }

    #[test]
    fn alert_is_reported_once_when_firing_and_once_when_resolved() {
        let mut tracker = AlertTracker::default();
        let mut at = |seconds: u64, conditions: &[Condition], up: [u32; 2]| {
            let now = (Instant::from_millis(seconds * 1_000), seconds);
            let alerts = tracker.update(conditions.to_vec(), NodeId(4), &up.map(NodeId).into(), now);
            summarize(&alerts).into_iter().map(|(about, state)| (about.to_owned(), state)).collect::<Vec<_>>()
        };
        let changes = |node: u32, state| vec![(format!("node {node}"), state)];
        assert!(at(0, &[down(2)], [4, 5]).is_empty(), "a short outage may be a restart");
        assert!(
            at(5, &[], [4, 5]).is_empty() && at(6, &[down(2)], [4, 5]).is_empty(),
            "the delay starts again after the node was up"
        );
        assert_eq!(at(16, &[down(2)], [4, 5]), changes(2, AlertState::Active));
        assert!(at(17, &[down(2)], [4, 5]).is_empty());
        assert!(
            at(18, &[], [4, 5]).is_empty() && at(20, &[down(2)], [4, 5]).is_empty(),
            "a flapping condition is not reported again"
        );
        assert!(at(21, &[down(3)], [4, 5]).is_empty());
        assert_eq!(
            at(31, &[down(3)], [4, 5]),
            [changes(3, AlertState::Active), changes(2, AlertState::Resolved)].concat()
        );
        // Node 1 comes back unaware of the alert, so node 4 remains the reporter.
        assert!(at(32, &[], [1, 4]).is_empty());
        assert_eq!(at(45, &[], [1, 4]), changes(3, AlertState::Resolved));
        // Node 1 reports the next alert and then fails, so node 4 takes over.
        assert!(at(50, &[down(3)], [1, 4]).is_empty() && at(60, &[down(3)], [1, 4]).is_empty());
        assert!(at(61, &[down(3)], [4, 5]).is_empty() && at(62, &[], [4, 5]).is_empty());
        assert_eq!(at(72, &[], [1, 4]), changes(3, AlertState::Resolved));
    }
}
