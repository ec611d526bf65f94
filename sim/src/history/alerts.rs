//! The records of the alerts: the true state of the run, and the notifications that arrive.

use crate::scenario::{AlertDestination, AlertSubject};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use serde::Serialize;
use std::fmt;

/// An event of the alerts.
#[derive(Clone, Debug, Serialize)]
pub enum AlertEvent {
    /// A fact has become true or false. All are false at first.
    Changed(AlertFact, bool),
    /// A notification has arrived.
    Notified(AlertNotification),
    /// A node has stopped without its latest table on its disk, or has lost its disk.
    TableLost(NodeId),
}

/// A statement about the run, which the simulator knows without asking the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum AlertFact {
    /// The node observes this condition whenever it runs.
    Cause(NodeId, AlertSubject),
    /// The node runs the current version, and is not suspended.
    Running(NodeId),
    /// The first node counts the second one as a member.
    Member(NodeId, NodeId),
    /// Messages from the first node reach the second one within a second.
    Link(NodeId, NodeId),
    /// The destinations refuse the node's connections.
    DestinationDown(NodeId),
    /// The node's notifications are slow, or their replies are lost.
    DestinationDegraded(NodeId),
}

/// A notification at its destination.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct AlertNotification {
    /// The sender.
    pub node: NodeId,
    /// The receiver.
    pub destination: AlertDestination,
    /// The subject of the alert.
    pub subject: AlertSubject,
    /// Whether the alert fires, or is resolved.
    pub is_firing: bool,
    /// The number of the alert's occurrence.
    pub occurrence: u64,
    /// The start of the attempt.
    pub began: Instant,
}

impl fmt::Display for AlertEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AlertEvent::Changed(fact, true) => write!(f, "from now on, {fact}"),
            AlertEvent::Changed(fact, false) => write!(f, "no longer true: {fact}"),
            AlertEvent::Notified(notification) => notification.fmt(f),
            AlertEvent::TableLost(node) => write!(f, "node {node} loses stored alerts"),
        }
    }
}

impl fmt::Display for AlertFact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AlertFact::Cause(node, subject) => write!(f, "node {node} observes {subject}"),
            AlertFact::Running(node) => write!(f, "node {node} evaluates alerts"),
            AlertFact::Member(node, member) => write!(f, "node {node} shares alerts with node {member}"),
            AlertFact::Link(from, to) => write!(f, "alert messages of node {from} reach node {to}"),
            AlertFact::DestinationDown(node) => write!(f, "the alert destinations refuse node {node}"),
            AlertFact::DestinationDegraded(node) => write!(f, "notifications of node {node} are unreliable"),
        }
    }
}

impl fmt::Display for AlertNotification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AlertNotification { node, destination, subject, is_firing, occurrence, .. } = self;
        let state = if *is_firing { "firing" } else { "resolved" };
        write!(f, "node {node} tells {destination} that {subject} is {state} (occurrence {occurrence})")
    }
}
