//! The numbers of readings that an operation has affected.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The readings that a change deletes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadingCount {
    /// Their number.
    pub readings: u64,
    /// The number of their topics.
    pub topics: u64,
    /// Whether there may be more, because no copy is complete, or because counting would take too long.
    pub is_lower_bound: bool,
}

impl ReadingCount {
    /// Whether the change certainly deletes no reading.
    pub fn is_zero(&self) -> bool {
        self.readings == 0 && !self.is_lower_bound
    }
}

/// The result of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Imported")]
pub struct ImportResult {
    /// The readings that were new.
    pub added: u64,
    /// The readings that the archive already had.
    pub known: u64,
    /// The readings that retention or a deletion excludes.
    pub excluded: u64,
}

impl std::ops::AddAssign for ImportResult {
    fn add_assign(&mut self, other: ImportResult) {
        self.added += other.added;
        self.known += other.known;
        self.excluded += other.excluded;
    }
}
