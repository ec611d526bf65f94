//! The part of a node's health that is derived from events: problems and dropped messages.
//!
//! To add a kind of problem, add an arm to [`HealthLog::note`]. Every consumer of the health model
//! handles all kinds alike.

use super::drops::DropCounts;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::event::Event;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A fault that keeps a running node from serving, and needs an operator's attention. The node is not
/// ready, does not count towards the failure tolerance, and raises the alert `node_problem`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct HealthProblem {
    /// The node that cannot serve.
    pub node: NodeId,
    /// A stable machine-readable name, such as `data_lost`.
    pub kind: String,
    /// The cause and the remedy, in one line.
    pub text: String,
}

impl HealthProblem {
    pub(crate) fn stalled_disk(node: NodeId) -> Self {
        let text = "its disk hangs, or is much slower than those of the other members; check the disk and the \
                    kernel log. The node returns by itself when the disk recovers";
        HealthProblem { node, kind: "disk_stalled".to_owned(), text: text.to_owned() }
    }

    pub(crate) fn slow_links(node: NodeId) -> Self {
        let text = "its links cannot carry the load, unlike those between the other members; check its \
                    network. The node returns by itself when it has caught up";
        HealthProblem { node, kind: "links_too_slow".to_owned(), text: text.to_owned() }
    }
}

impl fmt::Display for HealthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} cannot serve: {}", self.node, self.text)
    }
}

/// Tells an operator how to replace the member `node`, whose data is lost or unusable.
pub fn replacement_advice(node: NodeId) -> String {
    format!(
        "to replace node {node}, stop it and run `quorate join --replace {node} --config FILE` on its host \
         (docs/guide/recovery.md)"
    )
}

/// The node that has a problem. The variant also determines how long the [`HealthLog`] keeps the
/// problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AffectedNode {
    /// The problem is with the local node, and is kept until the process exits.
    Own,
    /// The problem is with the local node, as reported by the given peer, which refuses its link.
    /// The problem is cleared when that link closes; the peer checks the node again on each new
    /// link.
    RefusedBy(NodeId),
    /// The problem is with this peer, whose link the local node refuses. The problem is cleared
    /// when the link closes.
    Peer(NodeId),
}

/// Collects the events that concern a node's health.
#[derive(Clone, Debug, Default)]
pub(crate) struct HealthLog {
    /// The text of each current problem, by subject and kind.
    problems: BTreeMap<(AffectedNode, &'static str), String>,
    pub(super) drops: DropCounts,
}

impl HealthLog {
    /// Records an event, if it concerns the node's health.
    pub(crate) fn note(&mut self, event: &Event) {
        const RESTORE: &str = "put back the latest data directory of the node if it still exists";
        let (subject, kind, text) = match event {
            Event::Dropped { .. } | Event::BacklogDropped { .. } | Event::PublishRefused { .. } => {
                return self.drops.note(event);
            }
            Event::PeerIdentityRefused { peer, why } => {
                (AffectedNode::Peer(*peer), "data_lost", format!("{why}; {RESTORE}"))
            }
            Event::IdentityRejected { peer, why } => {
                (AffectedNode::RefusedBy(*peer), "data_lost", format!("{why}; {RESTORE}"))
            }
            Event::EmptyMemberFenced { by } => (
                AffectedNode::Own,
                "data_lost",
                format!(
                    "the data directory is empty, but node {by} has seen this node with data before; \
                     {RESTORE}"
                ),
            ),
            Event::OutdatedMemberFenced { by } => (
                AffectedNode::Own,
                "data_lost",
                format!(
                    "the data directory is an outdated copy: node {by} has seen this node with newer data; \
                     {RESTORE}"
                ),
            ),
            Event::ForeignCluster { peer, .. } => {
                // Nodes of different clusters also refuse each other as if they had lost data.
                // Clear the `data_lost` problems recorded for this peer, because the cluster
                // mismatch is the real cause.
                self.on_peer_down(*peer);
                let text = "the data directory belongs to another cluster; keep the directory, and see \
                     docs/guide/recovery.md";
                (AffectedNode::Peer(*peer), "foreign_cluster", text.to_owned())
            }
            Event::ReplicaDiverged { leader, .. } => (
                AffectedNode::Own,
                "replica_diverged",
                format!(
                    "the node has committed entries that node {leader} lacks, which can happen after \
                     a restore from copies; it may hold the only copy of acknowledged messages, so keep its \
                     data directory, and save them with `quorate backup --data` (docs/guide/recovery.md)"
                ),
            ),
            Event::PeerProgramTooOld { peer, level, newest } => {
                (AffectedNode::Peer(*peer), "program_too_old", newest.describe_refusal(*level))
            }
            Event::ProgramTooOld { level, newest } => {
                (AffectedNode::Own, "program_too_old", newest.describe_refusal(*level))
            }
            _ => return,
        };
        self.problems.insert((subject, kind), text);
    }

    /// Clears the problems recorded for the link to `peer`, after that link has closed.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.problems.retain(|(subject, _), _| {
            ![AffectedNode::Peer(peer), AffectedNode::RefusedBy(peer)].contains(subject)
        });
    }

    /// The current problems, deduplicated by node and kind. `own` is this node.
    pub(super) fn problems(&self, own: NodeId) -> impl Iterator<Item = HealthProblem> {
        let by_node = self.problems.iter().map(|((subject, kind), text)| match subject {
            AffectedNode::Own | AffectedNode::RefusedBy(_) => ((own, *kind), text),
            AffectedNode::Peer(peer) => ((*peer, *kind), text),
        });
        let distinct: BTreeMap<_, _> = by_node.collect_btree();
        distinct.into_iter().map(|((node, kind), text)| HealthProblem {
            node,
            kind: kind.to_owned(),
            text: match kind {
                "data_lost" => format!("{text}; {}", replacement_advice(node)),
                _ => text.clone(),
            },
        })
    }

    /// The peers that refuse this node.
    pub(super) fn refusing_peers(&self) -> impl Iterator<Item = NodeId> {
        self.problems.keys().filter_map(|(subject, _)| match subject {
            AffectedNode::RefusedBy(peer) => Some(*peer),
            AffectedNode::Own | AffectedNode::Peer(_) => None,
        })
    }

    /// Records that a message which was acknowledged or queued is too large for `client`.
    pub(crate) fn note_too_large(&mut self, client: Option<ByteString>, topic: &str) {
        self.drops.note_too_large(client, topic);
    }
}
