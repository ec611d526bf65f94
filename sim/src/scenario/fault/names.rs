//! The names and the description of a fault, from the [fault table](super::table).

use super::FaultKind;
use super::table::NAMES;

impl FaultKind {
    /// The names of all fault kinds, in alphabetical order.
    pub fn names() -> Vec<&'static str> {
        let mut names = NAMES.to_vec();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The value of `kind` in a scenario file.
    pub const fn keyword(&self) -> &'static str {
        self.row().keyword
    }

    /// A short description of the fault.
    pub const fn about(&self) -> &'static str {
        self.row().about
    }
}
