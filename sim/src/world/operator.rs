//! The operator of the cluster. The operator asks for changes of the members, one after the other,
//! and repeats each request until it is answered.

use super::World;
use crate::history::NodeDown;
use crate::scenario::FaultKind;
use crate::stage::{Happening, NodeIx};
use broker_core::Input;
use broker_core::ids::NodeId;
use broker_core::membership::{Change, Member};
use broker_core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

/// How long the operator waits for an answer before asking another node.
const PATIENCE: Duration = Duration::from_secs(6);

/// The changes that the operator still wants.
#[derive(Debug, Default)]
pub(super) struct Operator {
    wanted: VecDeque<Change>,
    /// The number of the last request. If `asked`, that request was for the first of `wanted`.
    request: u64,
    asked: bool,
}

impl World<'_> {
    /// A fault begins. If it is a change of the members, the operator asks for it.
    pub(super) fn members_begin(&mut self, kind: &FaultKind) {
        match *kind {
            FaultKind::Join { node } => self.want(Change::Join { node, member: Member::plain(node, "") }),
            FaultKind::Leave { node } => self.want(Change::Leave(node)),
            FaultKind::Drain { node } => self.want(Change::Drain(node)),
            FaultKind::Replace { old, new, lost } => {
                if lost {
                    self.fail_permanently(old);
                }
                self.want(Change::Replace { old, new, address: String::new() });
            }
            FaultKind::SetReplicas { replicas } => self.want(Change::Replicas(replicas)),
            FaultKind::PermanentFailure { node } => self.fail_permanently(node),
            _ => {}
        }
    }

    fn fail_permanently(&mut self, node: NodeId) {
        let ix = self.node_ix(node);
        self.bring_down(ix, NodeDown::PowerLost);
        self.nodes[ix.0].retire();
    }

    /// A fault ends. If it drained a member, the operator asks that the member serves again.
    pub(super) fn members_end(&mut self, kind: &FaultKind) {
        if let FaultKind::Drain { node } = *kind {
            self.want(Change::Serve(node));
        }
    }

    fn want(&mut self, change: Change) {
        self.operator.wanted.push_back(change);
        if !self.operator.asked {
            self.ask_for_members();
        }
    }

    /// Asks any running node for the first of the wanted changes.
    pub(super) fn ask_for_members(&mut self) {
        let Some(change) = self.operator.wanted.front().cloned() else {
            self.operator.asked = false;
            return;
        };
        self.operator.asked = true;
        self.operator.request += 1;
        let request = self.operator.request;
        let count = self.nodes.len();
        let turns = (0..count).map(|turn| (turn + usize::try_from(request).unwrap_or(0)) % count);
        if let Some(place) = turns.into_iter().find(|place| self.nodes[*place].life().is_some()) {
            self.nodes[place].input(&mut self.stage, Input::ChangeMembers { request, change });
        }
        self.stage.after(PATIENCE, Happening::Operate(request));
    }

    /// Asks again if nobody has answered the request.
    pub(super) fn operate(&mut self, request: u64) {
        if self.operator.asked && self.operator.request == request {
            self.ask_for_members();
        }
    }

    /// A node has answered. The operator does not repeat a request that was refused.
    pub(super) fn members_changed(&mut self, request: u64) {
        if self.operator.asked && self.operator.request == request {
            self.operator.wanted.pop_front();
            self.ask_for_members();
        }
    }

    /// A node reports who the members are. If the node finds that it has left, it is switched off.
    pub(super) fn members_are(&mut self, ix: NodeIx, members: &BTreeMap<NodeId, String>) {
        let node = self.nodes[ix.0].spec.node;
        let is_member = members.contains_key(&node);
        if self.nodes[ix.0].note_member(is_member) {
            self.node_down(ix, NodeDown::Stopped);
            self.nodes[ix.0].retire();
        }
    }
}
