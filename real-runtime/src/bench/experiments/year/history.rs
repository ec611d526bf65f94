//! The observations of a year: those of the clients, and the status of the nodes. Times are real, and count
//! from the start of the run.

use quorate_ledger::DeliveryLedger;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

pub(super) const NODES: usize = 3;

pub(super) type TimeRange = Range<Duration>;

#[derive(Debug, Default)]
pub(super) struct SoakHistory {
    /// The outcome ledger. The payload of a reading begins with its index.
    pub(super) readings: DeliveryLedger,
    /// The times at which each service has worked. Clients try each of them all the time.
    pub(super) successes: BTreeMap<ProbedOperation, Vec<Duration>>,
    pub(super) samples: Vec<StatusSample>,
    pub(super) overflow: Option<QueueOverflow>,
    /// The periods without any fault.
    pub(super) quiet: Vec<TimeRange>,
    /// The violations that a client or a step has recognized on its own.
    pub(super) findings: Vec<String>,
    /// The failed attempts of the clients, one on each line.
    pub(super) log: String,
}

/// A service of the node with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProbedOperation {
    Connect(usize),
    Publish(usize),
    Deliver(usize),
}

/// The absence of a consumer, during which more was published than its queue can hold.
#[derive(Clone, Debug)]
pub(super) struct QueueOverflow {
    pub(super) consumer: usize,
    /// The indexes of the readings that can have met the full queue.
    pub(super) readings: Range<usize>,
}

/// The status of all nodes at one time.
#[derive(Clone, Debug, Default)]
pub(super) struct StatusSample {
    pub(super) at: Duration,
    /// `None` for a node that does not answer.
    pub(super) nodes: [Option<NodeStatus>; NODES],
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeStatus {
    pub(super) is_ready: bool,
    /// The active alerts. The kinds of the problems take the place of `node_problem`.
    pub(super) alerts: BTreeSet<String>,
    pub(super) memory_bytes: u64,
    pub(super) disk_bytes: u64,
    /// The sessions and the retained messages in the shards that the node leads.
    pub(super) entries: u64,
}

impl SoakHistory {
    pub(super) fn samples_in(&self, period: &TimeRange) -> &[StatusSample] {
        let index = |at| self.samples.partition_point(|sample| sample.at < at);
        &self.samples[index(period.start)..index(period.end)]
    }

    pub(super) fn alerts_in(&self, period: &TimeRange) -> BTreeSet<&str> {
        self.samples_in(period).iter().flat_map(StatusSample::alerts).collect()
    }
}

impl StatusSample {
    pub(super) fn is_ready(&self) -> bool {
        self.nodes.iter().all(|node| node.as_ref().is_some_and(|node| node.is_ready))
    }

    /// Whether all nodes are ready, and none has an alert.
    pub(super) fn is_green(&self) -> bool {
        self.is_ready() && self.alerts().next().is_none()
    }

    pub(super) fn alerts(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().flatten().flat_map(|node| &node.alerts).map(String::as_str)
    }

    pub(super) fn has(&self, alert: &str) -> bool {
        self.alerts().any(|active| active == alert)
    }
}

impl fmt::Display for ProbedOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProbedOperation::Connect(node) => write!(f, "new clients at node {}", node + 1),
            ProbedOperation::Publish(node) => write!(f, "publishes at node {}", node + 1),
            ProbedOperation::Deliver(node) => write!(f, "deliveries at node {}", node + 1),
        }
    }
}

impl fmt::Display for StatusSample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the status at {:.0?}", self.at)?;
        for (number, node) in (1..).zip(&self.nodes) {
            let Some(NodeStatus { is_ready, alerts, memory_bytes, disk_bytes, entries }) = node else {
                write!(f, "; node {number}: no answer")?;
                continue;
            };
            write!(f, "; node {number}: {}, ", if *is_ready { "ready" } else { "not ready" })?;
            alerts.iter().try_for_each(|alert| write!(f, "`{alert}`, "))?;
            write!(f, "memory {} KiB, disk {} KiB, {entries} entries", memory_bytes >> 10, disk_bytes >> 10)?;
        }
        Ok(())
    }
}
