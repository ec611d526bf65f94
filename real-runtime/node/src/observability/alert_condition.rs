//! The conditions from which alerts arise.

use broker_core::time::Duration;

/// An alert condition that currently holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The name of the alert.
    pub alert: &'static str,
    /// The affected node, or empty if the condition concerns the whole cluster.
    pub about: String,
    /// The problem and its remedy.
    pub text: String,
    /// How long the condition must hold before the alert fires.
    pub delay: Duration,
    pub scope: AlertScope,
    /// An active alert is notified again when this number rises, because the condition has become worse.
    pub stage: u64,
}

/// The members that observe a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertScope {
    /// Only this node.
    Node,
    /// All members, so only one of them reports it.
    Cluster,
    /// The member that leads a shard or runs a bridge. The condition outlasts a change of that member.
    Movable,
    /// Like `Cluster`, but found by comparing the members, so a member with a broken link can miss it.
    Comparison,
}

impl AlertScope {
    /// Whether the condition can clear at one member while it holds at another.
    pub(super) fn may_hold_elsewhere(self) -> bool {
        matches!(self, AlertScope::Movable | AlertScope::Comparison)
    }
}

impl Condition {
    /// A condition of this node, whose alert fires at once.
    pub fn new(alert: &'static str, about: String, text: String) -> Self {
        Condition { alert, about, text, delay: Duration::ZERO, scope: AlertScope::Node, stage: 0 }
    }
}
