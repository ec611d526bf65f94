//! Selects the outcomes of a power loss to try at one crash point. The parent module documents the rules.

use crate::disk::{Disk, LostWrite, UnsyncedPart};
use crate::rng::Rng;

/// Up to this number of combinations, all are tried.
const COMBINATIONS_MAX: usize = 64;
/// Above this number of changes, the sectors of a block count as one change.
const SECTOR_CHANGES_MAX: usize = 32;
/// The maximum number of changes that are varied one by one.
const VARIED_MAX: usize = 64;

/// The extent to which the outcomes at a crash point are enumerated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutcomeCoverage {
    AllCombinations,
    EachChange,
    SomeChanges,
}

/// Calls `visit` with the losses of each selected outcome for `disk`, and of each of `tears`.
pub(super) fn enumerate(
    disk: &Disk,
    tears: &[LostWrite],
    rng: &mut Rng,
    visit: &mut dyn FnMut(Vec<LostWrite>),
) -> OutcomeCoverage {
    let mut parts = disk.unsynced_parts(false);
    let combinations = parts.iter().fold(1, |count: usize, it| count.saturating_mul(it.outcomes.len() + 1));
    let coverage = if combinations <= COMBINATIONS_MAX {
        for mut digits in 0..combinations {
            visit(losses(&parts, |_, part| {
                let digit = digits % (part.outcomes.len() + 1);
                digits /= part.outcomes.len() + 1;
                digit.checked_sub(1)
            }));
        }
        OutcomeCoverage::AllCombinations
    } else {
        if changes(&parts).len() > SECTOR_CHANGES_MAX {
            parts = disk.unsynced_parts(true);
        }
        vary_each_change(&parts, rng, visit)
    };
    let all_data = losses(&parts, |_, part| part.is_data.then_some(0));
    for tear in tears {
        visit(vec![tear.clone()]);
        let others = all_data.iter().filter(|loss| !loss.is_in_same_sector(tear));
        visit(others.chain([tear]).cloned().collect());
    }
    coverage
}

fn vary_each_change(
    parts: &[UnsyncedPart],
    rng: &mut Rng,
    visit: &mut dyn FnMut(Vec<LostWrite>),
) -> OutcomeCoverage {
    let mut changes = changes(parts);
    let coverage =
        if changes.len() > VARIED_MAX { OutcomeCoverage::SomeChanges } else { OutcomeCoverage::EachChange };
    // Keep both ends, where headers, lengths and the latest appends are.
    while changes.len() > VARIED_MAX {
        changes.remove(VARIED_MAX / 4 + rng.index(changes.len() - VARIED_MAX / 2));
    }
    for (loses_data, loses_metadata) in [(false, false), (true, false), (true, true)] {
        let base = |part: &UnsyncedPart| if part.is_data { loses_data } else { loses_metadata }.then_some(0);
        visit(losses(parts, |_, part| base(part)));
        for (varied, outcome) in changes.iter().copied() {
            visit(losses(parts, |index, part| match base(part) {
                base if index != varied => base,
                base => (base != Some(outcome)).then_some(outcome),
            }));
        }
    }
    coverage
}

/// The index of each part, paired with the index of each of its outcomes.
fn changes(parts: &[UnsyncedPart]) -> Vec<(usize, usize)> {
    let of_part = |(index, part): (usize, &UnsyncedPart)| (0..part.outcomes.len()).map(move |it| (index, it));
    parts.iter().enumerate().flat_map(of_part).collect()
}

/// The losses of the outcome that `choose` selects for each part. `None` lets the part survive.
fn losses(
    parts: &[UnsyncedPart],
    mut choose: impl FnMut(usize, &UnsyncedPart) -> Option<usize>,
) -> Vec<LostWrite> {
    let chosen = parts.iter().enumerate().filter_map(|(index, it)| Some(&it.outcomes[choose(index, it)?]));
    chosen.flatten().cloned().collect()
}
