//! Shares the disk between commits and bulk work.
//!
//! Commits and slices of bulk work alternate, and the kinds of bulk work take turns. So a commit waits for at
//! most one slice, and no kind starves, however steady the commits are.

use broker_core::wal::SLICE_BYTES;

/// Under heavy load, a slice is this multiple of the bytes logged since the last slice of its kind. Bulk work
/// grows with the log, and would otherwise fall behind.
const SLICE_PER_LOGGED: usize = 2;
/// The largest slice.
pub(super) const SLICE_BYTES_MAX: usize = 16 * SLICE_BYTES;

/// A kind of bulk work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BulkWorkKind {
    /// Zeroing the next segment of the log, or the reserve file.
    Preallocation,
    /// Writing, reading and deleting message segments.
    MessageSegments,
    Snapshot,
    Scrub,
}

const KINDS: usize = BulkWorkKind::ALL.len();

impl BulkWorkKind {
    pub(super) const ALL: [BulkWorkKind; 4] = [
        BulkWorkKind::Preallocation,
        BulkWorkKind::MessageSegments,
        BulkWorkKind::Snapshot,
        BulkWorkKind::Scrub,
    ];
}

/// Selects the next slice.
#[derive(Debug, Default)]
pub(super) struct BulkWorkScheduler {
    /// For each kind, the bytes logged while it has waited for its next slice.
    logged_bytes: [usize; KINDS],
    /// The index of the kind whose turn is next.
    turn: usize,
    has_priority: bool,
}

impl BulkWorkScheduler {
    pub(super) fn on_commit(&mut self, bytes: u64) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.logged_bytes = self.logged_bytes.map(|logged| logged.saturating_add(bytes));
        self.has_priority = true;
    }

    /// The kind that gets the next slice. `is_pending` tells for each of [`BulkWorkKind::ALL`] whether it has
    /// work.
    pub(super) fn select(&mut self, is_pending: [bool; KINDS]) -> Option<BulkWorkKind> {
        for (logged, is_pending) in self.logged_bytes.iter_mut().zip(is_pending) {
            if !is_pending {
                *logged = 0;
            }
        }
        let next = (self.turn..KINDS).chain(0..self.turn).find(|index| is_pending[*index]);
        self.has_priority &= next.is_some();
        next.map(|index| BulkWorkKind::ALL[index])
    }

    /// Whether the selected slice precedes a waiting commit, because the last task was a commit.
    pub(super) fn has_priority(&self) -> bool {
        self.has_priority
    }

    /// Starts a slice of `kind`, and returns its size in bytes.
    pub(super) fn start(&mut self, kind: BulkWorkKind) -> usize {
        self.turn = (kind as usize + 1) % KINDS;
        self.has_priority = false;
        let logged = std::mem::take(&mut self.logged_bytes[kind as usize]);
        logged.saturating_mul(SLICE_PER_LOGGED).clamp(SLICE_BYTES, SLICE_BYTES_MAX)
    }
}
