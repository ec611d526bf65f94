//! Notices the imports that a copy has missed. Their readings pass through no queue.

use super::error::ArchiveError;
use super::store::Store;
use quorate_common::admin_types::archive::{ArchiveImport, ArchivePolicy, GapReason};

/// A file also remembers imports that failed before the policy listed them, so it needs a longer list.
const REMEMBERED_MAX: usize = 4 * ArchivePolicy::IMPORTS_MAX;

impl Store {
    /// Records that the file has all rows of the import `id`. This must precede its entry in the policy.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn finish_import(&mut self, id: u64) -> Result<(), ArchiveError> {
        self.remember_import(id);
        self.write(|_| Ok(()))
    }

    /// Opens a gap for each import of the policy that is new to the file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn note_missed_imports(&mut self) -> Result<(), ArchiveError> {
        let listed = self.policy.imports.iter().copied();
        let missed = Vec::from_iter(listed.filter(|import| !self.state.imports.contains(&import.id)));
        if missed.is_empty() {
            return Ok(());
        }
        for ArchiveImport { id, period } in missed {
            self.add_gap(period.from_ms, period.to_ms, GapReason::MissedImport);
            self.remember_import(id);
        }
        self.write(|_| Ok(()))
    }

    /// The IDs of the latest imports for which the file has the rows, or a gap.
    pub fn imports(&self) -> &[u64] {
        &self.state.imports
    }

    fn remember_import(&mut self, id: u64) {
        let imports = &mut self.state.imports;
        imports.push(id);
        imports.drain(..imports.len().saturating_sub(REMEMBERED_MAX));
    }
}
