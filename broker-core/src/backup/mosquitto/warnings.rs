//! Counts the data that an import leaves out or changes.

use std::collections::BTreeMap;

/// Maximum number of characters of a client identifier or topic in a warning.
const SUBJECT_CHARS_MAX: usize = 200;

/// The number of cases of each warning, and the first affected client or topic.
#[derive(Clone, Debug, Default)]
pub(super) struct ImportWarnings(BTreeMap<&'static str, (u64, String)>);

impl ImportWarnings {
    pub(super) fn add(&mut self, warning: &'static str, subject: &str) {
        let first = || (0, subject.chars().take(SUBJECT_CHARS_MAX).collect());
        self.0.entry(warning).or_insert_with(first).0 += 1;
    }

    pub(super) fn sentences(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(warning, (count, first))| format!("{warning}: {count}, first {first:?}."))
    }
}
