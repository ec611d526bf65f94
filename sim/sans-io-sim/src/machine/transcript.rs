//! The inputs and all outputs of the nodes in one run. Comparing two transcripts of the same run reveals and
//! locates nondeterminism.
//!
//! A transcript is separate from the engine's trace, and only runs that are compared record one.

use crate::disk::Disk;
use crate::host::Node;
use crate::time::Instant;
use crate::trace::fold_bytes;
use std::fmt;

/// The limit on the contents that one transcript keeps. Further contents are only hashed.
const CONTENT_BYTES_MAX: usize = 16 << 20;

/// The steps of all nodes, in the order of their execution.
#[derive(Default)]
pub(crate) struct RunTranscript {
    pub(crate) steps: Vec<TranscriptStep>,
    content_bytes: usize,
}

/// One call into a machine.
#[derive(PartialEq)]
pub(crate) struct TranscriptStep {
    pub(crate) at: Instant,
    pub(crate) node: Node,
    pub(crate) input: TranscriptEntry,
    pub(crate) outputs: Vec<TranscriptEntry>,
}

/// An input or an output. Entries are compared by their action and the hash of their content.
pub(crate) struct TranscriptEntry {
    /// A phrase such as `sends to node 1`.
    pub(crate) action: String,
    pub(crate) hash: u64,
    /// The `Debug` text of a value, or the written bytes. `None` beyond [`CONTENT_BYTES_MAX`].
    pub(crate) content: Option<Vec<u8>>,
}

impl PartialEq for TranscriptEntry {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash && self.action == other.action
    }
}

impl RunTranscript {
    pub(super) fn begin_step(&mut self, at: Instant, node: Node, (action, content): (String, String)) {
        let input = self.entry(action, content.into_bytes());
        self.steps.push(TranscriptStep { at, node, input, outputs: Vec::new() });
    }

    /// Adds an output to the current step.
    pub(super) fn add_output(&mut self, action: fmt::Arguments<'_>, content: fmt::Arguments<'_>) {
        self.push(action.to_string(), content.to_string().into_bytes());
    }

    /// Adds the mutating calls that `disk` has recorded to the current step.
    pub(super) fn add_disk_calls(&mut self, disk: &Disk) {
        disk.take_calls().into_iter().for_each(|(action, data)| self.push(action, data));
    }

    fn push(&mut self, action: String, content: Vec<u8>) {
        let output = self.entry(action, content);
        self.steps.last_mut().expect("an output follows an input").outputs.push(output);
    }

    fn entry(&mut self, action: String, content: Vec<u8>) -> TranscriptEntry {
        let (hash, total) = (fold_bytes(0, &content), self.content_bytes + content.len());
        let content = (total <= CONTENT_BYTES_MAX).then_some(content).inspect(|_| self.content_bytes = total);
        TranscriptEntry { action, hash, content }
    }
}

#[cfg(test)]
mod tests {
    use super::{CONTENT_BYTES_MAX, RunTranscript};

    #[test]
    fn contents_beyond_the_limit_are_compared_but_not_kept() {
        let mut transcript =
            RunTranscript { content_bytes: CONTENT_BYTES_MAX - 3, ..RunTranscript::default() };
        let [kept, same, other] =
            [b"abc", b"abc", b"abd"].map(|data| transcript.entry("writes".to_owned(), data.to_vec()));
        assert!(kept.content.is_some() && same.content.is_none() && other.content.is_none());
        assert!(kept == same && same != other);
    }
}
