//! The exports that a node holds for backups in progress.

use crate::admin::AdminError;
use crate::admin::backup::{ExportChunk, ExportRequest};
use crate::base::ids::{NodeId, Offset, ShardId};
use crate::base::time::{Duration, Instant, WallTime};
use crate::shard::ShardState;
use crate::shard::backlog::MessageLookup;
use crate::shard::state::export::ShardExporter;
use std::collections::BTreeMap;

/// The maximum number of open exports. Each retains the messages that its shard has since deleted.
const EXPORTS_MAX: usize = 4;

/// An export whose client has been silent, or whose disk has failed, for this long is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The open exports, by ID.
#[derive(Default)]
pub(super) struct OpenExports(BTreeMap<u64, OpenExport>);

struct OpenExport {
    exporter: ShardExporter,
    shard: ShardId,
    /// The shard's next message offset when the export began. A replica with a lower offset was recreated and
    /// has not caught up, so it cannot serve the export.
    next_offset: Offset,
    /// The time at which the export began to wait for a disk read.
    blocked_since: Option<Instant>,
    next_chunk: u64,
    used_at: Instant,
}

impl OpenExports {
    /// Serves a request on the node `holder`. `replica` returns the local state of a shard with the
    /// current shard time.
    ///
    /// # Errors
    /// If the state is missing or too old, or the export was dropped. The client then starts the
    /// export again.
    pub(super) fn read<'s>(
        &mut self,
        request: ExportRequest,
        holder: NodeId,
        replica: impl Fn(ShardId) -> Option<(&'s ShardState, WallTime)>,
        now: Instant,
    ) -> Result<ExportChunk, AdminError> {
        let (id, mut export) = match request {
            ExportRequest::Open { id, shard, part, barrier, wall } => {
                let current = replica(shard).filter(|(state, _)| state.has_applied(barrier));
                let (state, time) = current.ok_or(AdminError::Unavailable)?;
                if state.is_restoring() {
                    return Err(AdminError::Invalid(
                        "a restore is in progress or was interrupted; finish it with `quorate restore` first"
                            .to_owned(),
                    ));
                }
                (
                    id,
                    OpenExport {
                        exporter: state.export(part, time, wall),
                        shard,
                        next_offset: state.next_offset(),
                        blocked_since: None,
                        next_chunk: 0,
                        used_at: now,
                    },
                )
            }
            ExportRequest::Next { id, chunk, .. } => {
                let export = self.0.remove(&id).filter(|export| export.next_chunk == chunk);
                (id, export.ok_or(AdminError::Unavailable)?)
            }
        };
        // Read messages in segment files through the current state: the files may have been compacted.
        let (state, _) = replica(export.shard)
            .filter(|(state, _)| state.next_offset() >= export.next_offset)
            .ok_or(AdminError::Unavailable)?;
        let mut loading = None;
        let (records, is_last) = export.exporter.next_chunk(|offset| {
            let lookup = state.segments().lookup(offset);
            if matches!(lookup, MessageLookup::Loading) {
                loading = state.segments().page_of(offset);
            }
            lookup
        });
        export.blocked_since =
            loading.filter(|_| records.is_empty()).map(|_| export.blocked_since.unwrap_or(now));
        if let Some(page) =
            loading.filter(|_| export.blocked_since.is_some_and(|since| now >= since + IDLE_TIMEOUT))
        {
            return Err(AdminError::Invalid(format!(
                "the file {} cannot be read; stop the node and salvage the rest with `quorate backup --data`",
                page.extent.segment.file_name()
            )));
        }
        if !is_last {
            (export.next_chunk, export.used_at) = (export.next_chunk + 1, now);
            let oldest = self.0.iter().min_by_key(|(_, export)| export.used_at).map(|(id, _)| *id);
            if let Some(oldest) = oldest.filter(|_| self.0.len() >= EXPORTS_MAX) {
                self.0.remove(&oldest);
            }
            self.0.insert(id, export);
        }
        Ok(ExportChunk { holder, records, is_last })
    }

    /// Drops the exports that their clients have abandoned.
    pub(super) fn drop_idle(&mut self, now: Instant) {
        self.0.retain(|_, export| now.saturating_since(export.used_at) < IDLE_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::{AdminError, ExportRequest, Instant, NodeId, OpenExports, ShardId, ShardState, WallTime};
    use crate::shard::admin::BarrierId;
    use crate::shard::admin::tests::BARRIER;
    use crate::shard::state::export::ExportPart;

    #[test]
    fn replica_that_has_not_applied_the_barrier_is_not_exported() {
        let (state, wall) = (ShardState::standalone(), WallTime::default());
        let open = |barrier| {
            let request =
                ExportRequest::Open { id: 1, shard: ShardId(0), part: ExportPart::Messages, barrier, wall };
            OpenExports::default().read(request, NodeId(1), |_| Some((&state, wall)), Instant::ZERO).map(drop)
        };
        assert_eq!(open(BarrierId::default()), Ok(()));
        assert_eq!(open(BARRIER), Err(AdminError::Unavailable));
    }
}
