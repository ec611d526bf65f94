//! The lengths that a file can have after a power loss.

use super::model::CrashModel;
use crate::rng::Rng;

/// The size of a file system block, and of a page in the page cache.
pub(super) const BLOCK: usize = 4096;

/// A file's durable length, and the changes since. They become durable in order, as in a journal.
#[derive(Clone, Debug, Default)]
pub(super) struct FileLengthHistory {
    synced: usize,
    changes: Vec<LengthChange>,
    /// The number of changes that preceded `changes`.
    retired: usize,
}

#[derive(Clone, Copy, Debug)]
struct LengthChange {
    from: usize,
    to: usize,
    /// The offset at which appended data begins. Equal to `to` if the length was set explicitly.
    data_from: usize,
}

/// A length after a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SurvivingLength {
    /// The number of unsynced length changes that survived completely.
    changes: usize,
    pub(super) bytes: usize,
}

impl FileLengthHistory {
    pub(super) fn synced(&self) -> usize {
        self.synced
    }

    pub(super) fn is_synced(&self) -> bool {
        self.changes.is_empty()
    }

    /// The length that results if every change survives.
    pub(super) fn latest(&self) -> SurvivingLength {
        let bytes = self.changes.last().map_or(self.synced, |change| change.to);
        SurvivingLength { changes: self.changes.len(), bytes }
    }

    /// Records a change of the length to `to`, by a write at `data_from` or explicitly.
    pub(super) fn push(&mut self, to: usize, data_from: Option<usize>) {
        let from = self.latest().bytes;
        if from != to {
            self.changes.push(LengthChange { from, to, data_from: data_from.map_or(to, |at| at.max(from)) });
        }
    }

    /// The number of changes since the file was created.
    pub(super) fn count(&self) -> usize {
        self.retired + self.changes.len()
    }

    /// Makes the first `count` changes durable, which result in the length `bytes`.
    pub(super) fn sync(&mut self, count: usize, bytes: usize) {
        if let Some(durable) = count.checked_sub(self.retired) {
            self.changes.drain(..durable);
            (self.retired, self.synced) = (count, bytes);
        }
    }

    /// All outcomes of the default model, oldest first: the durable length, the length after each change,
    /// and each block boundary within appended data.
    pub(super) fn outcomes(&self) -> Vec<SurvivingLength> {
        let mut outcomes = vec![SurvivingLength { changes: 0, bytes: self.synced }];
        for (changes, change) in self.changes.iter().enumerate() {
            let boundaries = ((change.data_from / BLOCK + 1).saturating_mul(BLOCK)..change.to).step_by(BLOCK);
            outcomes.extend(boundaries.map(|bytes| SurvivingLength { changes, bytes }));
            outcomes.push(SurvivingLength { changes: changes + 1, bytes: change.to });
        }
        outcomes
    }

    /// Whether `outcome` lies within the changes, in any model.
    pub(super) fn allows(&self, outcome: SurvivingLength) -> bool {
        let next = self.changes.get(outcome.changes);
        next.is_some_and(|next| (next.from..=next.to.max(next.from)).contains(&outcome.bytes))
    }

    /// Draws an outcome. The oldest and the newest each have a probability of at least a third.
    pub(super) fn draw(&self, model: CrashModel, rng: &mut Rng) -> SurvivingLength {
        let mut between = |low: usize, high: usize| {
            let inner = usize::try_from(rng.between(low as u64, high as u64)).expect("at most `high`");
            *rng.pick(&[low, inner, high])
        };
        if self.is_synced() {
            return self.latest();
        }
        if self.changes.iter().all(|change| change.from < change.to) {
            let bytes = between(self.synced, self.latest().bytes);
            if model.arbitrary_lengths {
                return SurvivingLength {
                    changes: self.changes.partition_point(|change| change.to <= bytes),
                    bytes,
                };
            }
            let shorter = self.outcomes().into_iter().rfind(|outcome| outcome.bytes <= bytes);
            return shorter.expect("the durable length is an outcome");
        }
        let outcomes = self.outcomes();
        let mut outcome = outcomes[between(0, outcomes.len() - 1)];
        let next = self.changes.get(outcome.changes).filter(|next| next.to > outcome.bytes);
        if let Some(next) = next.filter(|_| model.arbitrary_lengths) {
            outcome.bytes = between(outcome.bytes, next.to - 1);
        }
        outcome
    }

    /// The lowest offsets at which the file was cut: by a truncation that survives in `outcome`, and by a
    /// truncation that is undone. `usize::MAX` stands for no truncation.
    pub(super) fn cuts(&self, outcome: SurvivingLength) -> (usize, usize) {
        let lowest = |changes: &[LengthChange]| {
            let cuts = changes.iter().filter(|change| change.to < change.from);
            cuts.map(|change| change.to).min().unwrap_or(usize::MAX)
        };
        let (survived, undone) = self.changes.split_at(outcome.changes);
        (lowest(survived), lowest(undone))
    }
}
