//! Executes a node's I/O on segment files, which hold queued messages on disk, after a simulated delay.

use super::context::NodeContext;
use crate::context::NodeEvent;
use broker_core::internal::backlog::{SegmentId, SegmentIoQueues, SegmentRequest};
use broker_core::time::Duration;
use broker_core::wal::disk::Disk;
use broker_core::wal::{Wal, WalError};
use std::collections::BTreeSet;

/// The maximum duration of a segment read, in microseconds. A simulated read returns a few messages and a
/// real one a thousand, so the full latency of a slow disk would be out of proportion.
const READ_US_MAX: u64 = 400;

#[derive(Debug, Default)]
pub(super) struct SegmentIo {
    reads: Vec<SegmentRequest>,
    changes: Vec<SegmentRequest>,
    /// The files that this process has written.
    pub(super) written: BTreeSet<SegmentId>,
}

impl SegmentIo {
    pub(super) fn submit(&mut self, cx: &mut NodeContext<'_>, port: &mut SegmentIoQueues) {
        for request in port.requests.drain(..) {
            let (queue, duration, event) = match request {
                SegmentRequest::Read(_) => (
                    &mut self.reads,
                    Duration::from_micros(1 + cx.host.rng.below(READ_US_MAX)),
                    NodeEvent::SegmentsRead,
                ),
                SegmentRequest::Write(..) | SegmentRequest::Remove(_) => {
                    (&mut self.changes, cx.sync_time(), NodeEvent::SegmentsDone)
                }
            };
            if queue.is_empty() {
                cx.schedule_in(duration, event);
            }
            queue.push(request);
        }
    }

    pub(super) fn complete(
        &mut self,
        cx: &mut NodeContext<'_>,
        only_reads: bool,
        wal: &mut Wal<impl Disk>,
        port: &mut SegmentIoQueues,
    ) -> Result<(), WalError> {
        let changes = if only_reads { Vec::new() } else { std::mem::take(&mut self.changes) };
        cx.context.trace("segments", &[cx.index(), self.reads.len() as u64, changes.len() as u64], b"");
        for request in self.reads.drain(..).chain(changes) {
            if let SegmentRequest::Write(id, _) = &request {
                self.written.insert(*id);
            }
            port.completions.extend(wal.execute(request)?);
        }
        Ok(())
    }
}
