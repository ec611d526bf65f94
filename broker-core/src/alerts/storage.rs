//! Saves the table before the other members and the destinations learn of a change.
//!
//! A disk that fails or hangs must not suppress its own alert, so such a save only delays the change.

use super::table::AlertTable;
use super::{AlertClock, AlertOutput};
use crate::base::time::Instant;
use std::rc::Rc;
use xxhash_rust::xxh64::xxh64;

/// The seconds after which changes no longer wait for a save.
const SAVE_TIMEOUT_S: u32 = 2;

#[derive(Debug)]
pub(super) struct Storage {
    /// The table that the others may learn of.
    published: Rc<AlertTable>,
    digest: u64,
    /// The table that is published when the current save ends.
    submitted: Rc<AlertTable>,
    /// Whether `submitted` has changed during a hung save, so that it needs another one.
    is_behind: bool,
    state: SaveState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SaveState {
    Saved,
    Saving(Instant),
    Failed,
    RetryDue,
}

impl Storage {
    pub(super) fn new(table: &AlertTable) -> Self {
        let table = Rc::new(table.clone());
        Storage {
            digest: digest(&table),
            published: table.clone(),
            submitted: table,
            is_behind: false,
            state: SaveState::Saved,
        }
    }

    pub(super) fn published(&self) -> &Rc<AlertTable> {
        &self.published
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn on_saved(&mut self, has_succeeded: bool) {
        self.state = if has_succeeded { SaveState::Saved } else { SaveState::Failed };
    }

    /// Repeats a failed save.
    pub(super) fn retry(&mut self) {
        if self.state == SaveState::Failed {
            self.state = SaveState::RetryDue;
        }
    }

    /// Starts a save if `table` has changed. Returns whether the published table has changed.
    pub(super) fn advance(
        &mut self,
        clock: &AlertClock,
        table: &AlertTable,
        outputs: &mut Vec<AlertOutput>,
    ) -> bool {
        let next = match self.state {
            SaveState::Saving(since) if !clock.has_elapsed(since, SAVE_TIMEOUT_S) => return false,
            SaveState::Saving(_) if *table == *self.published => return false,
            SaveState::Saving(_) => {
                self.submitted = Rc::new(table.clone());
                self.is_behind = true;
                self.submitted.clone()
            }
            SaveState::Saved | SaveState::Failed | SaveState::RetryDue => {
                let finished = self.submitted.clone();
                if std::mem::take(&mut self.is_behind)
                    || self.state == SaveState::RetryDue
                    || *table != *finished
                {
                    self.submitted = Rc::new(table.clone());
                    self.state = SaveState::Saving(clock.now);
                    outputs.push(AlertOutput::Save(self.submitted.clone()));
                }
                finished
            }
        };
        let is_changed = next != self.published;
        if is_changed {
            self.digest = digest(&next);
        }
        self.published = next;
        is_changed
    }
}

fn digest(table: &AlertTable) -> u64 {
    xxh64(&postcard::to_extend(table, Vec::new()).expect("a vector accepts any table"), 0)
}
