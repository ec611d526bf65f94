//! Resolves the alerts that were active when the node last stopped, and whose cause has ended since.
//!
//! The tracker starts empty, so the destinations and the history would otherwise show them as active for
//! good.

use broker_core::time::{Duration, Instant};
use quorate_common::admin_types::node::Alert;

/// How long a condition must be absent. The rules need a part of this time to observe it after a start.
const RESOLVE_DELAY: Duration = Duration::from_secs(30);
/// The same for silent topics, which a node reports only after a grace period of up to two minutes.
const SILENCE_RESOLVE_DELAY: Duration = Duration::from_secs(150);

/// The alerts of the previous process, each with the last time at which its condition may have held.
pub(super) struct PreRestartAlerts(Vec<(Alert, Instant)>);

impl PreRestartAlerts {
    pub(super) fn new(unresolved: Vec<Alert>, now: Instant) -> Self {
        PreRestartAlerts(unresolved.into_iter().map(|alert| (alert, now)).collect())
    }

    pub(super) fn alerts(&self) -> impl Iterator<Item = Alert> {
        self.0.iter().map(|(alert, _)| alert.clone())
    }

    /// Drops an alert that another member has resolved.
    pub(super) fn remove(&mut self, alert: &Alert) {
        self.0.retain(|(other, _)| !other.is_same(alert));
    }

    /// Returns the resolutions that are due. An alert that this process has `notified` belongs to its
    /// tracker.
    pub(super) fn update(
        &mut self,
        notified: &[Alert],
        may_hold: &mut dyn FnMut(&Alert) -> bool,
        now: Instant,
    ) -> Vec<Alert> {
        self.0.retain(|(alert, _)| !notified.iter().any(|other| other.is_same(alert)));
        let has_ended = |(alert, held_at): &mut (Alert, Instant)| {
            if may_hold(alert) {
                *held_at = now;
            }
            let delay =
                if alert.alert == "many_topics_silent" { SILENCE_RESOLVE_DELAY } else { RESOLVE_DELAY };
            now.saturating_since(*held_at) >= delay
        };
        self.0.extract_if(.., has_ended).map(|(alert, _)| alert.resolved()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Alert, Instant, PreRestartAlerts};

    #[test]
    fn an_alert_is_resolved_once_after_its_condition_has_ended_everywhere() {
        let alerts = ["fires_again", "ended", "moved"]
            .map(|name| Alert { alert: name.to_owned(), ..Alert::default() });
        let mut inherited = PreRestartAlerts::new(alerts.to_vec(), Instant::ZERO);
        let mut resolved = Vec::new();
        for seconds in (5..300).step_by(5) {
            let notified = &alerts[..usize::from(seconds == 15)];
            let mut may_hold = |alert: &Alert| alert.alert == "moved" && seconds <= 100;
            let due = inherited.update(notified, &mut may_hold, Instant::from_millis(seconds * 1_000));
            resolved.extend(due.iter().map(|alert| format!("{} at {seconds}", alert.alert)));
        }
        assert_eq!(resolved, ["ended at 30", "moved at 130"]);
    }
}
