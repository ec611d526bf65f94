//! The bulk work that the real disk thread does between two syncs of the log: preallocation and scrubbing.

use super::context::NodeContext;
use crate::monitor::MonitoredDisk;
use broker_core::time::{Duration, Instant};
use broker_core::wal::{ScrubState, Wal, WalError};

/// The pause between two steps of the scrub.
const SCRUB_INTERVAL: Duration = Duration::from_millis(250);
/// Simulated segments are smaller than a real slice. With several slices each, faults meet unfinished files.
const SLICES_PER_SEGMENT: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct WalMaintenance {
    scrub: ScrubState,
    scrub_at: Instant,
}

impl WalMaintenance {
    /// Does one slice of each kind of work that is due. The monitor judges the findings of the scrub.
    pub(super) fn step(
        &mut self,
        cx: &mut NodeContext<'_>,
        wal: &mut Wal<MonitoredDisk>,
    ) -> Result<(), WalError> {
        if wal.needs_preallocation() {
            wal.preallocate_slice((cx.spec.segment_bytes / SLICES_PER_SEGMENT) as usize)?;
        }
        if self.scrub_at <= cx.now() {
            self.scrub_at = cx.now() + SCRUB_INTERVAL;
            cx.monitor.check_scrub(cx.context, cx.spec.node, wal, &mut self.scrub);
        }
        Ok(())
    }
}
