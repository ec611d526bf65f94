//! Consecutive slots of a queue, in compressed columns.

use crate::base::column::{ALLOCATION_BYTES, DeltaColumn, PackedColumn};
use crate::base::ids::Offset;
use crate::shard::queue::QueueSlot;
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;
use std::rc::Rc;

/// The number of slots that are packed or unpacked at a time.
const CHUNK: usize = 64;

/// This many blocks are merged into one, twice over, because each block has a fixed overhead.
const MERGE_FACTOR: usize = 8;

pub(super) fn chunk_len() -> usize {
    threshold!(QueueBlockSlots, CHUNK)
}

/// The lengths of merged blocks, longest first. A block ends at a multiple of its length.
pub(super) fn merged_lens() -> [usize; 2] {
    [MERGE_FACTOR * MERGE_FACTOR * chunk_len(), MERGE_FACTOR * chunk_len()]
}

/// A chunk of slots, once one of them has been borrowed.
type UnpackedChunk = OnceCell<Rc<[QueueSlot]>>;

/// Immutable slots. If they have equal options and evenly spaced offsets, the size of a block is constant.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::shard) struct SlotBlock {
    len: usize,
    /// The distinct slots, with their offsets set to 0.
    templates: Rc<[QueueSlot]>,
    template_indexes: PackedColumn,
    offsets: DeltaColumn,
    /// Slots are borrowed only near the front of the queue.
    #[serde(skip)]
    unpacked: OnceCell<Box<[UnpackedChunk]>>,
}

impl SlotBlock {
    pub(super) fn pack(slots: &mut dyn Iterator<Item = QueueSlot>) -> Self {
        let (templates, indexes, offsets) = split(slots);
        SlotBlock {
            len: offsets.len(),
            templates: templates.into(),
            template_indexes: PackedColumn::new(&indexes),
            offsets: DeltaColumn::new(&offsets),
            unpacked: OnceCell::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Copies the slots from `from` on.
    pub(super) fn scan(&self, from: usize) -> impl Iterator<Item = QueueSlot> {
        self.offsets.range(from, self.len).map(|(index, offset)| {
            with_offset(&self.templates[self.template_indexes.get(index) as usize], offset)
        })
    }

    /// Borrows a slot, which keeps its chunk unpacked.
    pub(super) fn get(&self, index: usize) -> &QueueSlot {
        let len = chunk_len();
        let chunks = self.unpacked.get_or_init(|| vec![OnceCell::new(); self.len.div_ceil(len)].into());
        &chunks[index / len].get_or_init(|| self.scan(index - index % len).take(len).collect())[index % len]
    }

    /// Frees the unpacked chunk of the slot at `index`.
    pub(super) fn evict(&mut self, index: usize) {
        if let Some(chunks) = self.unpacked.get_mut() {
            chunks[index / chunk_len()].take();
        }
    }

    /// Whether any message came through a shared subscription.
    pub(super) fn has_shared(&self) -> bool {
        self.templates.iter().any(|slot| matches!(slot, QueueSlot::Waiting(queued) if queued.group.is_some()))
    }

    /// Whether a decoded block can be read.
    pub(super) fn is_valid(&self) -> bool {
        (1..=MERGE_FACTOR * MERGE_FACTOR * CHUNK).contains(&self.len)
            && (0..self.len).all(|index| self.template_indexes.get(index) < self.templates.len() as u64)
    }

    /// The approximate memory of the block in a half-full tree node, without its unpacked chunks.
    pub(super) fn memory_bytes(&self) -> usize {
        let columns = self.template_indexes.heap_bytes() + self.offsets.heap_bytes();
        2 * size_of::<SlotBlock>() + ALLOCATION_BYTES + size_of_val(&*self.templates) + columns
    }
}

/// Returns the distinct slots without their offsets, each slot's index among them, and each slot's offset. A
/// slot without a message repeats the previous offset.
pub(super) fn split(slots: &mut dyn Iterator<Item = QueueSlot>) -> (Vec<QueueSlot>, Vec<u64>, Vec<u64>) {
    let (mut templates, mut indexes, mut offsets) = (Vec::new(), Vec::new(), Vec::new());
    for mut slot in slots {
        offsets.push(match &mut slot {
            QueueSlot::Waiting(queued) => std::mem::take(&mut queued.offset).0,
            QueueSlot::Received | QueueSlot::Done => offsets.last().copied().unwrap_or(0),
        });
        let index = templates.iter().position(|known| *known == slot).unwrap_or_else(|| {
            templates.push(slot);
            templates.len() - 1
        });
        indexes.push(index as u64);
    }
    (templates, indexes, offsets)
}

pub(super) fn with_offset(template: &QueueSlot, offset: u64) -> QueueSlot {
    let mut slot = template.clone();
    if let QueueSlot::Waiting(queued) = &mut slot {
        queued.offset = Offset(offset);
    }
    slot
}
