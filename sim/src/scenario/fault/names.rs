//! The names and the description of a fault, from the [fault table](super::table).

use super::FaultKind;
use super::table::NAMES;

impl FaultKind {
    /// The names of all fault kinds, in alphabetical order.
    pub const NAMES: &[&str] = SORTED.0.split_at(SORTED.1).0;

    /// The value of `kind` in a scenario file.
    #[doc(hidden)]
    pub const fn keyword(&self) -> &'static str {
        self.row().keyword
    }

    /// A short description of the fault.
    pub const fn about(&self) -> &'static str {
        self.row().about
    }
}

/// The distinct names in alphabetical order, and their number. A constant cannot call `sort`.
const SORTED: ([&str; NAMES.len()], usize) = {
    let (mut sorted, mut count, mut previous) = ([""; NAMES.len()], 0, "");
    while let Some(name) = successor(previous) {
        sorted[count] = name;
        count += 1;
        previous = name;
    }
    (sorted, count)
};

/// The name that follows `previous` in alphabetical order.
const fn successor(previous: &str) -> Option<&'static str> {
    let (mut found, mut names) = (None, NAMES);
    while let [name, rest @ ..] = names {
        if precedes(previous, name) && !matches!(found, Some(found) if precedes(found, name)) {
            found = Some(*name);
        }
        names = rest;
    }
    found
}

const fn precedes(a: &str, b: &str) -> bool {
    let (a, b, mut index) = (a.as_bytes(), b.as_bytes(), 0);
    while index < a.len() && index < b.len() {
        if a[index] != b[index] {
            return a[index] < b[index];
        }
        index += 1;
    }
    a.len() < b.len()
}
