//! Lists the unsynced changes of a disk, and simulates a power loss that loses a chosen part of them.

use super::Disk;
use super::directory::FileId;
use super::file::{LostBytes, SECTOR, SimFile};
use super::length::{BLOCK, SurvivingLength};
use super::recording::{DiskCall, DiskEffect};
use super::state::to_usize;
use crate::rng::Rng;
use std::collections::BTreeMap;
use std::ops::Range;

/// One effect of a power loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LostWrite {
    /// The unsynced directory change with this index is undone, with the changes that depend on it.
    Name(usize),
    /// The file has an earlier length.
    Length(FileId, SurvivingLength),
    /// These bytes of the sector with this number keep their old contents.
    Sector(FileId, usize, Range<usize>),
}

impl LostWrite {
    /// For a torn sector, the loss of the whole sector. For a directory change, the loss of the next change.
    pub(crate) fn simpler(&self) -> Option<LostWrite> {
        match self {
            LostWrite::Name(index) => Some(LostWrite::Name(index + 1)),
            LostWrite::Sector(file, sector, bytes) if bytes.len() < SECTOR => {
                Some(LostWrite::Sector(*file, *sector, 0..SECTOR))
            }
            _ => None,
        }
    }

    pub(crate) fn is_in_same_sector(&self, other: &LostWrite) -> bool {
        matches!((self, other), (LostWrite::Sector(a, b, _), LostWrite::Sector(c, d, _)) if (a, b) == (c, d))
    }
}

/// A part of the disk whose outcome in a power loss is independent of the other parts.
#[derive(Debug)]
pub(crate) struct UnsyncedPart {
    /// Whether the part is file contents, as opposed to a length or names.
    pub(crate) is_data: bool,
    /// The outcomes other than survival. The first one loses the most.
    pub(crate) outcomes: Vec<Vec<LostWrite>>,
}

impl Disk {
    /// The unsynced parts: the directory, file lengths, and sectors. With `by_block`, the sectors of one
    /// block form one part.
    pub(crate) fn unsynced_parts(&self, by_block: bool) -> Vec<UnsyncedPart> {
        let state = self.lock();
        let metadata = |outcomes| UnsyncedPart { is_data: false, outcomes };
        let names = state.names.unsynced().map(|index| vec![LostWrite::Name(index)]);
        let mut parts: Vec<UnsyncedPart> = match state.model.reordered_names {
            true => names.map(|outcome| metadata(vec![outcome])).collect(),
            false => vec![metadata(names.collect())],
        };
        let group = if by_block { BLOCK / SECTOR } else { 1 };
        for (id, file) in &state.files {
            let mut lengths = file.lengths().outcomes();
            lengths.pop();
            parts.push(metadata(
                lengths.into_iter().map(|length| vec![LostWrite::Length(*id, length)]).collect(),
            ));
            let sectors: Vec<usize> = file.unsynced_sectors().collect();
            for sectors in sectors.chunk_by(|a, b| a / group == b / group) {
                let losses = sectors.iter().map(|sector| LostWrite::Sector(*id, *sector, 0..SECTOR));
                parts.push(UnsyncedPart { is_data: true, outcomes: vec![losses.collect()] });
            }
        }
        parts.retain(|part| !part.outcomes.is_empty());
        parts
    }

    /// If the model tears sectors and `call` wrote at most a sector's worth of bytes: each distinct way to
    /// tear one of its sectors, with the new bytes at either end.
    pub(crate) fn tears(&self, call: &DiskCall) -> Vec<LostWrite> {
        let state = self.lock();
        let DiskEffect::Write { file: id, offset, data } = &call.1 else { return Vec::new() };
        let file = state.files.get(id).filter(|_| state.model.torn_sectors && data.len() <= SECTOR);
        let (Some(file), offset) = (file, to_usize(*offset)) else { return Vec::new() };
        let mut tears = Vec::new();
        for sector in offset / SECTOR..(offset + data.len()).div_ceil(SECTOR) {
            for at in file.changed_bytes(sector).into_iter().skip(1) {
                tears.extend([at..SECTOR, 0..at].map(|lost| LostWrite::Sector(*id, sector, lost)));
            }
        }
        tears
    }

    /// Draws losses with the probabilities of [`Disk::power_loss`].
    pub(crate) fn draw_losses(&self, rng: &mut Rng) -> Vec<LostWrite> {
        let state = self.lock();
        let mut losses: Vec<LostWrite> =
            state.names.draw(state.model, rng).into_iter().map(LostWrite::Name).collect();
        for (id, file) in &state.files {
            let (length, lost) = file.draw(state.model, rng);
            losses.extend((length != file.lengths().latest()).then_some(LostWrite::Length(*id, length)));
            losses.extend(lost.into_iter().map(|(sector, bytes)| LostWrite::Sector(*id, sector, bytes)));
        }
        losses
    }

    /// Simulates a power loss with exactly `losses`. All other unsynced changes survive.
    pub(crate) fn lose(&self, losses: &[LostWrite]) {
        let state = &mut *self.lock();
        state.names.power_loss(state.model, &undone_names(losses));
        state.drop_unreachable();
        for (id, file) in &mut state.files {
            let (length, lost) = of_file(losses, *id);
            file.power_loss(length.unwrap_or(file.lengths().latest()), &lost);
        }
        state.restart();
    }

    /// Whether each of `losses` is possible now. Losses that were chosen for another state may not be.
    pub(crate) fn can_lose(&self, losses: &[LostWrite]) -> bool {
        let state = self.lock();
        losses.iter().all(|loss| match loss {
            LostWrite::Name(index) => state.names.unsynced().any(|unsynced| unsynced == *index),
            LostWrite::Length(id, length) => {
                state.files.get(id).is_some_and(|it| it.lengths().allows(*length))
            }
            LostWrite::Sector(id, sector, _) => state.files.get(id).is_some_and(|it| it.is_unsynced(*sector)),
        })
    }

    /// Describes the unsynced changes that `losses` would lose, and the unsynced data that would survive.
    /// Files have the names that they would have afterwards. A file without a name is omitted.
    pub(crate) fn describe(&self, losses: &[LostWrite]) -> (Vec<String>, Vec<String>) {
        let state = self.lock();
        let mut names = state.names.clone();
        let undone = names.power_loss(state.model, &undone_names(losses));
        let mut lost: Vec<String> = undone.iter().map(ToString::to_string).collect();
        let mut survived = Vec::new();
        for (id, file) in &state.files {
            let Some(name) = names.name_of(*id) else { continue };
            let (name, (length, sectors)) = (format!("'{}'", name.escape_debug()), of_file(losses, *id));
            let (mut len, mut undone_from) = (file.len(), usize::MAX);
            if let Some(length) = length {
                (len, undone_from) = (length.bytes, file.lengths().cuts(length).1);
                if undone_from != usize::MAX {
                    lost.push(format!("undid the truncation of {name} to {undone_from} bytes"));
                }
                if len != file.len() {
                    lost.push(format!("left {name} with length {len} instead of {}", file.len()));
                }
            }
            let (torn, whole): (LostBytes, LostBytes) =
                sectors.clone().into_iter().partition(|(_, bytes)| bytes.len() < SECTOR);
            if let Some(ranges) = byte_ranges(file, whole.into_keys(), file.len()) {
                lost.push(format!("dropped the writes to bytes {ranges} of {name}"));
            }
            for (sector, bytes) in torn {
                let (from, to) = (sector * SECTOR + bytes.start, sector * SECTOR + bytes.end);
                lost.push(format!("tore a sector of {name}: bytes {from}..{to} kept their old contents"));
            }
            let kept = file.unsynced_sectors().filter(|sector| !sectors.contains_key(sector));
            let ranges = byte_ranges(file, kept, len.min(undone_from));
            survived.extend(ranges.map(|ranges| format!("bytes {ranges} of {name}")));
        }
        (lost, survived)
    }

    /// For each name, the file's length and its contents without some trailing zeros.
    pub(crate) fn contents(&self) -> BTreeMap<String, (u64, Vec<u8>)> {
        let state = self.lock();
        let content = |id| (state.files[&id].len() as u64, state.files[&id].stored().to_vec());
        state.names.list().map(|(name, id)| (name.clone(), content(id))).collect()
    }
}

fn undone_names(losses: &[LostWrite]) -> Vec<usize> {
    losses
        .iter()
        .filter_map(|loss| if let LostWrite::Name(index) = loss { Some(*index) } else { None })
        .collect()
}

fn of_file(losses: &[LostWrite], id: FileId) -> (Option<SurvivingLength>, LostBytes) {
    let (mut length, mut lost) = (None, LostBytes::new());
    for loss in losses {
        match loss {
            LostWrite::Length(file, outcome) if *file == id => length = Some(*outcome),
            LostWrite::Sector(file, sector, bytes) if *file == id => {
                lost.insert(*sector, bytes.clone());
            }
            LostWrite::Name(_) | LostWrite::Length(..) | LostWrite::Sector(..) => {}
        }
    }
    (length, lost)
}

/// Formats ascending sector numbers as byte ranges below `len`. `None` if there is no such range. A range begins at
/// its first changed byte, because earlier bytes of that sector may be synced.
fn byte_ranges(file: &SimFile, sectors: impl Iterator<Item = usize>, len: usize) -> Option<String> {
    let sectors: Vec<usize> = sectors.filter(|sector| sector * SECTOR < len).collect();
    let range = |run: &[usize]| {
        let (start, end) = (run[0] * SECTOR, ((run[0] + run.len()) * SECTOR).min(len));
        let changed = file.changed_bytes(run[0]).first().map(|offset| start + offset);
        format!("{}..{end}", changed.filter(|changed| *changed < end).unwrap_or(start))
    };
    let ranges: Vec<String> = sectors.chunk_by(|a, b| a + 1 == *b).map(range).collect();
    (!ranges.is_empty()).then(|| ranges.join(", "))
}
