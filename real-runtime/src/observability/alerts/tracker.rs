//! Tracks active alerts, and decides which state changes this node reports.

use super::rules::Condition;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// How long a condition must be absent before its alert is resolved. This prevents repeated
/// notifications for a flapping condition.
const RESOLVE_DELAY: Duration = Duration::from_secs(10);

/// An alert notification for the administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Notice {
    /// The name of the alert.
    pub(crate) alert: &'static str,
    /// The affected node, or empty if the alert concerns the whole cluster.
    pub(crate) about: String,
    /// Whether the alert is active or resolved.
    pub(crate) state: State,
    /// The problem and its remedy.
    pub(crate) text: String,
    /// When the condition was first seen, in milliseconds since the Unix epoch.
    pub(crate) since_ms: u64,
}

/// The state of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// The alert is firing.
    Active,
    /// The alert is resolved.
    Over,
}

/// The conditions that currently hold or have only just cleared, by alert name and subject.
#[derive(Debug, Default)]
pub(crate) struct AlertTracker(BTreeMap<(&'static str, String), Entry>);

#[derive(Debug)]
struct Entry {
    condition: Condition,
    since: Instant,
    since_ms: u64,
    /// The node that reports this alert. `None` until the alert is active.
    teller: Option<NodeId>,
    /// When the condition cleared.
    gone_at: Option<Instant>,
}

impl AlertTracker {
    /// The active alerts.
    pub(crate) fn active(&self) -> impl Iterator<Item = Notice> {
        self.0.values().filter(|entry| entry.teller.is_some()).map(|entry| entry.notice(State::Active))
    }

    /// Updates the ledger with the current conditions, and returns the notifications that this node
    /// must send. A condition that all members observe is reported by the lowest node ID in `up`.
    /// If that node fails, the next one takes over.
    pub(super) fn judge(
        &mut self,
        wrong: Vec<Condition>,
        own: NodeId,
        up: &BTreeSet<NodeId>,
        (now, now_ms): (Instant, u64),
    ) -> Vec<Notice> {
        let first = up.first().copied().unwrap_or(own);
        let mut news = Vec::new();
        for entry in self.0.values_mut() {
            entry.gone_at.get_or_insert(now);
        }
        for condition in wrong {
            let key = (condition.alert, condition.about.clone());
            let entry = self.0.entry(key).or_insert_with(|| Entry {
                condition: condition.clone(),
                since: now,
                since_ms: now_ms,
                teller: None,
                gone_at: None,
            });
            (entry.condition, entry.gone_at) = (condition, None);
            if entry.teller.is_none() && now.saturating_since(entry.since) >= entry.condition.patience {
                entry.teller = Some(if entry.condition.is_shared { first } else { own });
                news.push((entry.notice(State::Active), entry.teller));
            }
        }
        self.0.retain(|_, entry| {
            let goes_on = |teller| if up.contains(&teller) || teller == own { teller } else { first };
            entry.teller = entry.teller.map(goes_on);
            let Some(gone_at) = entry.gone_at else { return true };
            if entry.teller.is_some() && now.saturating_since(gone_at) < RESOLVE_DELAY {
                return true;
            }
            if entry.teller.is_some() {
                news.push((entry.notice(State::Over), entry.teller));
            }
            false
        });
        news.into_iter().filter(|(_, teller)| *teller == Some(own)).map(|(notice, _)| notice).collect()
    }
}

impl Entry {
    fn notice(&self, state: State) -> Notice {
        let Condition { alert, about, text, .. } = &self.condition;
        let text = match state {
            State::Active => text.clone(),
            State::Over => format!("over: {text}"),
        };
        Notice { alert, about: about.clone(), state, text, since_ms: self.since_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::{AlertTracker, Condition, Duration, Instant, NodeId, Notice, State};

    fn down(node: u32) -> Condition {
        let about = format!("node {node}");
        Condition {
            alert: "node_down",
            text: about.clone(),
            about,
            patience: Duration::from_secs(10),
            is_shared: true,
        }
    }

    fn told(notices: &[Notice]) -> Vec<(&str, State)> {
        notices.iter().map(|notice| (&*notice.about, notice.state)).collect()
    }

    #[test]
    fn alert_is_reported_once_when_firing_and_once_when_resolved() {
        let mut ledger = AlertTracker::default();
        let mut at = |seconds: u64, wrong: &[Condition], up: [u32; 2]| {
            let now = (Instant::from_millis(seconds * 1_000), seconds);
            let notices = ledger.judge(wrong.to_vec(), NodeId(4), &up.map(NodeId).into(), now);
            told(&notices).into_iter().map(|(about, state)| (about.to_owned(), state)).collect::<Vec<_>>()
        };
        let news = |node: u32, state| vec![(format!("node {node}"), state)];
        assert!(at(0, &[down(2)], [4, 5]).is_empty(), "it may be a restart");
        assert!(at(5, &[], [4, 5]).is_empty() && at(6, &[down(2)], [4, 5]).is_empty(), "it was one");
        assert_eq!(at(16, &[down(2)], [4, 5]), news(2, State::Active));
        assert!(at(17, &[down(2)], [4, 5]).is_empty());
        assert!(at(18, &[], [4, 5]).is_empty() && at(20, &[down(2)], [4, 5]).is_empty(), "it comes and goes");
        assert!(at(21, &[down(3)], [4, 5]).is_empty());
        assert_eq!(at(31, &[down(3)], [4, 5]), [news(3, State::Active), news(2, State::Over)].concat());
        // Node 1 comes back unaware of the alert, so node 4 remains the reporter.
        assert!(at(32, &[], [1, 4]).is_empty());
        assert_eq!(at(45, &[], [1, 4]), news(3, State::Over));
        // Node 1 reports the next alert and then fails, so node 4 takes over.
        assert!(at(50, &[down(3)], [1, 4]).is_empty() && at(60, &[down(3)], [1, 4]).is_empty());
        assert!(at(61, &[down(3)], [4, 5]).is_empty() && at(62, &[], [4, 5]).is_empty());
        assert_eq!(at(72, &[], [1, 4]), news(3, State::Over));
    }
}
