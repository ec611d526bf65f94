//! Groups the events at which a fault can be injected into *sites*. A site approximates a location in the
//! code of the system under test.
//!
//! A site hashes an injection point's kind and label, the previous point on the same node, and whether the
//! node has unsynced changes. The previous point distinguishes, for example, a reply that follows a sync from
//! a reply to a heartbeat.

use crate::fault::{FaultPoint, InlineLabel, PointKind};
use crate::nemesis::InjectionSite;
use crate::rng::mix;

pub(super) fn combine(a: u64, b: u64) -> u64 {
    mix(a.rotate_left(23) ^ b)
}

pub(super) fn hash_text(text: &str) -> u64 {
    text.bytes().fold(0, |hash: u64, byte| hash.wrapping_mul(0x0100_0000_01b3) ^ u64::from(byte))
}

/// The state of a node, inferred from the events that the nemesis observes (sends, writes, syncs, ...).
#[derive(Clone, Default)]
pub(super) struct ObservedNodeState {
    /// The hash of the kind and label of the node's latest injection point.
    previous: u64,
    /// The files with unsynced changes. The directory is `.`.
    dirty: Vec<InlineLabel>,
    /// The file whose fsync is in progress. The fsync counts as completed unless the node's next event is a
    /// stop.
    syncing: Option<InlineLabel>,
    /// Whether an active fault makes this node's fsyncs fail.
    syncs_fail: bool,
    /// A sync has failed, so data may stay volatile until the next power loss.
    tainted: bool,
    /// The files that an earlier process left with unsynced changes.
    inherited: Vec<InlineLabel>,
    is_down: bool,
    /// The hash of the node's current role, such as leader.
    role: u64,
}

impl ObservedNodeState {
    /// A hash of the node's role (such as leader) and of whether the node is down.
    pub(super) fn status(&self) -> u64 {
        self.role ^ u64::from(self.is_down)
    }

    /// A hash of the kind and label of the node's latest injection point.
    pub(super) fn latest_event(&self) -> u64 {
        self.previous
    }

    /// Whether the node has unsynced disk changes, which a power loss could undo.
    pub(super) fn is_dirty(&self) -> bool {
        self.tainted || !self.dirty.is_empty()
    }

    /// Whether a kill or a failed sync has left unsynced disk changes that the process may believe are
    /// durable.
    pub(super) fn has_stranded_changes(&self) -> bool {
        self.tainted || !self.inherited.is_empty()
    }

    /// Updates the node's inferred state with the event `point`, and returns the event's injection site.
    /// Returns `None` for the start or end of a fault.
    pub(super) fn observe(&mut self, point: &FaultPoint) -> Option<InjectionSite> {
        let label = point.label.as_str();
        if matches!(point.kind, PointKind::FaultStart | PointKind::FaultEnd) {
            let starts = point.kind == PointKind::FaultStart;
            match label {
                "failing sync" => self.syncs_fail = starts,
                "power loss" if starts => {
                    (self.dirty, self.inherited, self.tainted) = (Vec::new(), Vec::new(), false);
                }
                _ => {}
            }
            return None;
        }
        if let Some(file) = self.syncing.take().filter(|_| point.kind != PointKind::Stop) {
            self.dirty.retain(|dirty| *dirty != file);
            self.inherited.retain(|dirty| *dirty != file);
        }
        let event = combine(hash_text(label), point.kind as u64 + 1);
        let previous = std::mem::replace(&mut self.previous, event);
        // The site's hash normally includes the node's previous event. Omit it for an incoming message or
        // request, which that event did not cause.
        let is_arrival = matches!(point.kind, PointKind::Receive | PointKind::Request);
        let context = if is_arrival { 0 } else { previous };
        let site = combine(context, event) ^ u64::from(self.is_dirty());
        match point.kind {
            PointKind::DiskWrite => self.mark_dirty(point.label),
            PointKind::DiskRename => self.mark_dirty(InlineLabel::from(".")),
            PointKind::DiskSync if self.syncs_fail => self.tainted = true,
            PointKind::DiskSync => self.syncing = Some(point.label),
            PointKind::Start => (self.is_down, self.inherited) = (false, self.dirty.clone()),
            PointKind::Stop => (self.is_down, self.syncs_fail, self.role) = (true, false, 0),
            PointKind::Role => self.role = event,
            _ => {}
        }
        Some(site)
    }

    fn mark_dirty(&mut self, file: InlineLabel) {
        if !self.dirty.contains(&file) {
            self.dirty.push(file);
        }
    }
}
