//! The conditions that a node observes, from which alerts arise.

use crate::base::time::Duration;
use serde::{Deserialize, Serialize};

/// A condition that holds at an evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The name of the alert.
    pub alert: &'static str,
    /// The subject, such as a node or a topic. It is empty if the condition concerns the whole cluster.
    pub about: String,
    /// The problem and its remedy. Everybody who may monitor the cluster can read it.
    pub text: String,
    /// Values from payloads, which only the destinations get.
    pub reading: Option<String>,
    /// The address of a page that shows the cause.
    pub link: Option<String>,
    /// The Unix time at which the condition began, if it is not the time of its first observation.
    pub since_ms: Option<u64>,
    /// How long the condition must hold before the alert fires.
    pub delay: Duration,
    /// The members that can observe it.
    pub scope: AlertScope,
    /// A firing alert is notified again when this number rises, at most once a minute.
    pub stage: u64,
}

/// The members that can observe a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertScope {
    /// Only this node, so only this node resolves the alert. It needs no majority.
    Node,
    /// Any member. The alert is resolved once no member of a majority observes the condition.
    Cluster,
}

/// A condition that has ended. If no alert has covered it, the destinations get only its resolution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastCondition {
    /// Its final description.
    pub condition: Condition,
    /// The reading at which it had lasted long enough for an alert.
    pub raised_at: ReadingPosition,
    /// Its last reading.
    pub ended_at: ReadingPosition,
}

/// The place of a reading in its topic, on which all copies of the archive agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadingPosition {
    /// The arrival time, which a wrong clock can reverse.
    pub arrived_ms: i64,
    /// The offset in the shard, which a restore can reverse.
    pub offset: i64,
}

/// The result of one evaluation of a node's rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// The conditions that hold.
    pub conditions: Vec<Condition>,
    /// The conditions that have ended recently. Repeating one in later evaluations changes nothing.
    pub past: Vec<PastCondition>,
    /// The names of the alerts for which the absence of a condition proves nothing, so that this node resolves none.
    pub undecided: Vec<&'static str>,
    /// Whether that holds for all alerts with [`AlertScope::Cluster`], as while a shard has no leader.
    pub is_impaired: bool,
}

impl Condition {
    /// A condition of this node, whose alert fires at once.
    pub fn new(alert: &'static str, about: String, text: String) -> Self {
        let (delay, scope) = (Duration::ZERO, AlertScope::Node);
        Condition { alert, about, text, reading: None, link: None, since_ms: None, delay, scope, stage: 0 }
    }
}

impl ReadingPosition {
    /// The position that covers both.
    pub(super) fn join(self, other: Self) -> Self {
        ReadingPosition {
            arrived_ms: self.arrived_ms.max(other.arrived_ms),
            offset: self.offset.max(other.offset),
        }
    }
}
