//! The driver's interface to the activity records, the value rules, the presence topics, the detailed trace and the
//! checks of segment files.

use super::Node;
use crate::activity::{ActivityTracker, ClusterClock};
use crate::api::Broker;
use crate::architecture::segment_files::SegmentFiles;
use crate::base::ids::ConnId;
use crate::base::time::Instant;
use crate::event::ClientIdentity;
use crate::values::{FiringTest, ValueReport};

/// Borrows the diagnostic state of a node.
pub struct Diagnostics<'n>(&'n mut Node);

impl<'n> Diagnostics<'n> {
    /// The interface of `broker`, if it is a [`Node`].
    pub fn of(broker: &'n mut dyn Broker) -> Option<Self> {
        broker.inspect_mut()?.downcast_mut().map(Diagnostics)
    }

    /// Starts to record activity. Call this before the first client connects. See [`ActivityTracker::new`].
    pub fn record_activity(self, boot_id: u64, table_bytes_max: usize) {
        let (turn, mut activity) =
            (self.0.gateway.turn(), ActivityTracker::new(self.0.id, boot_id, table_bytes_max));
        activity.clock =
            ClusterClock::new(self.0.id, turn.now(), turn.annotator.system_time(turn.wall()).as_millis());
        turn.activity = Some(Box::new(activity));
    }

    /// The records, if the node keeps them.
    pub fn activity(self) -> Option<&'n mut ActivityTracker> {
        self.0.gateway.turn().activity.as_deref_mut()
    }

    /// The findings of the value rules at `now`. Call this every few seconds.
    pub fn observe_values(self, now: Instant, is_firing: FiringTest<'_>) -> ValueReport {
        let undecided = || ValueReport { is_undecided: true, ..ValueReport::default() };
        self.0.archiver.as_mut().map_or_else(undecided, |archiver| archiver.observe_values(now, is_firing))
    }

    /// The files of queued messages.
    pub fn segment_files(self) -> &'n mut SegmentFiles {
        self.0.routing.admin_mut().segment_files()
    }

    /// Sets whether the node publishes connects and disconnects.
    pub fn publish_presence(&mut self, is_enabled: bool) {
        self.0.gateway.presence().node = is_enabled.then_some(self.0.id);
    }

    /// Records the port of the listener that has just accepted `conn`, for its presence events.
    pub fn set_local_port(self, conn: ConnId, port: u16) {
        self.0.gateway.report_accepted(conn, port);
    }

    /// Replaces the text `why` of an incident of this turn with `explained`, which adds the driver's cause.
    pub fn explain(self, identity: &ClientIdentity, why: &str, explained: &str) {
        self.0.gateway.explain_incident(identity, why, explained);
    }
}

impl Node {
    /// Publishes the pending presence messages once the previous batch is committed, which bounds the
    /// requests in flight. Returns whether there were any, or reports for the shards.
    pub(super) fn report_presence(&mut self) -> bool {
        let is_due = self.gateway.presence().has_pending() && !self.routing.is_reporting();
        if is_due {
            let messages = self.gateway.presence().take();
            self.routing.report(messages, &self.gateway);
        }
        is_due
    }
}
