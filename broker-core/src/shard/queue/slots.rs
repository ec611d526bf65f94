//! The slots of a session's queue. The middle of a long queue is packed into [blocks](super::block).

use super::block::{SlotBlock, chunk_len, merged_lens};
use crate::base::ids::QueuePos;
use crate::base::shared_map::SharedMap;
use crate::base::shared_queue::SharedQueue;
use crate::shard::queue::{QueueSlot, QueuedMessage};
use std::fmt;

/// The length up to which a queue is not packed.
const HEAD: usize = 256;

/// A copy-on-write queue of slots. Its layout in memory differs between replicas.
#[derive(Clone, Default)]
pub(in crate::shard) struct SlotDeque {
    /// The oldest slots. Only these can be borrowed mutably.
    head: SharedQueue<QueueSlot>,
    rest: Option<Box<TailSlots>>,
}

/// The slots after the head. Blocks end at round queue positions, so that a snapshot can reuse them.
#[derive(Clone, Default)]
struct TailSlots {
    /// The blocks hold the positions `start..end`. The first block may begin before `start`.
    start: u64,
    end: u64,
    /// The blocks, by the position of their last slot.
    blocks: SharedMap<u64, SlotBlock>,
    block_bytes: usize,
    /// The newest slots, fewer than a chunk.
    tail: Vec<QueueSlot>,
}

impl SlotDeque {
    pub(in crate::shard) fn len(&self) -> usize {
        self.head.len()
            + self.rest.as_ref().map_or(0, |rest| (rest.end - rest.start) as usize + rest.tail.len())
    }

    pub(in crate::shard) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The approximate memory of the slots.
    pub(in crate::shard) fn memory_bytes(&self) -> usize {
        let (tail, blocks) =
            self.rest.as_ref().map_or((0, 0), |rest| (rest.tail.capacity(), rest.block_bytes));
        (self.head.len() + tail) * size_of::<QueueSlot>() + blocks
    }

    #[inline]
    pub(in crate::shard) fn front(&self) -> Option<&QueueSlot> {
        self.head.front().or_else(|| self.get(0))
    }

    /// Whether any message came through a shared subscription.
    pub(in crate::shard) fn has_shared(&self) -> bool {
        self.shared().next().is_some()
    }

    /// The messages that came through shared subscriptions, with their indexes. Unpacks only their blocks.
    pub(in crate::shard) fn shared(&self) -> impl Iterator<Item = (usize, QueuedMessage)> {
        fn shared(index: usize, slot: &QueueSlot) -> Option<(usize, QueuedMessage)> {
            let QueueSlot::Waiting(queued) = slot else { return None };
            queued.group.is_some().then(|| (index, queued.clone()))
        }
        let head = self.head.iter().enumerate().filter_map(|(index, slot)| shared(index, slot));
        head.chain(self.rest.iter().flat_map(|rest| {
            let blocks = rest.blocks_from(rest.start).filter(|(_, block)| block.has_shared());
            let packed = blocks.flat_map(|(first, block)| {
                let from = first.max(rest.start);
                (self.head.len() + (from - rest.start) as usize..).zip(block.scan((from - first) as usize))
            });
            let tail = (self.len() - rest.tail.len()..).zip(&rest.tail);
            packed
                .filter_map(|(index, slot)| shared(index, &slot))
                .chain(tail.filter_map(|(index, slot)| shared(index, slot)))
        }))
    }

    /// Borrows a slot, which keeps its chunk unpacked. Use [`SlotDeque::scan`] to read far ahead.
    pub(in crate::shard) fn get(&self, index: usize) -> Option<&QueueSlot> {
        let Some(index) = index.checked_sub(self.head.len()) else { return self.head.get(index) };
        let rest = self.rest.as_deref()?;
        let position = rest.start.checked_add(index as u64)?;
        match rest.block_at(position) {
            Some((first, block)) => Some(block.get((position - first) as usize)),
            None => rest.tail.get((position - rest.end) as usize),
        }
    }

    /// Borrows each slot, as [`SlotDeque::get`] does.
    pub(in crate::shard) fn iter(&self) -> impl Iterator<Item = &QueueSlot> {
        (0..).map_while(|index| self.get(index))
    }

    /// Copies the slots from `from` on, in constant memory.
    pub(in crate::shard) fn scan(&self, from: usize) -> impl Iterator<Item = QueueSlot> {
        let head = (from..).map_while(|index| self.head.get(index).cloned());
        let from = from.saturating_sub(self.head.len()) as u64;
        head.chain(self.rest.iter().flat_map(move |rest| rest.scan(rest.start + from)))
    }

    /// The block that holds exactly the `len` slots from `index` on, if there is one.
    pub(super) fn block(&self, index: usize, len: usize) -> Option<&SlotBlock> {
        let rest = self.rest.as_deref()?;
        let end = rest.start + (index.checked_sub(self.head.len())? + len) as u64;
        rest.blocks.get(&(end - 1)).filter(|block| block.len() == len)
    }

    pub(in crate::shard) fn get_mut(&mut self, index: usize) -> Option<&mut QueueSlot> {
        if index >= self.head.len() && index < self.len() {
            self.unpack_through(index);
        }
        self.head.get_mut(index)
    }

    /// Changes the slots at `indices`, which exist and are in ascending order. Blocks stay packed.
    pub(in crate::shard) fn update(&mut self, indices: &[usize], mut change: impl FnMut(&mut QueueSlot)) {
        let head = self.head.len();
        let (in_head, in_rest) = indices.split_at(indices.partition_point(|index| *index < head));
        for index in in_head {
            change(self.head.get_mut(*index).expect("the index is within the head"));
        }
        if !in_rest.is_empty() {
            let rest = self.rest.as_deref_mut().expect("the slots exist");
            let positions: Vec<_> = in_rest.iter().map(|index| rest.start + (index - head) as u64).collect();
            rest.update(&positions, &mut change);
        }
    }

    /// Appends a slot to a queue that starts at `base`.
    pub(in crate::shard) fn push_back(&mut self, base: QueuePos, slot: QueueSlot) {
        if self.rest.is_none() && self.head.len() < threshold!(QueueHeadSlots, HEAD) {
            return self.head.push_back(slot);
        }
        let rest = self.rest_mut(base);
        rest.tail.push(slot);
        if (rest.end + rest.tail.len() as u64).is_multiple_of(chunk_len() as u64) {
            marker!(QueueBlockPacked);
            rest.pack_tail();
        }
    }

    /// Appends the slots of `block` to a queue that starts at `base`.
    pub(super) fn push_block(&mut self, base: QueuePos, block: SlotBlock) {
        let rest = self.rest_mut(base);
        rest.pack_tail();
        rest.append(block);
    }

    pub(in crate::shard) fn pop_front(&mut self) -> Option<QueueSlot> {
        self.unpack_through(0);
        self.head.pop_front()
    }

    fn rest_mut(&mut self, base: QueuePos) -> &mut TailSlots {
        // Only the alignment of the positions matters. The remainder keeps a decoded base from overflowing.
        let start = || base.0 % merged_lens()[0] as u64 + self.head.len() as u64;
        self.rest.get_or_insert_with(|| {
            Box::new(TailSlots { start: start(), end: start(), ..TailSlots::default() })
        })
    }

    /// Moves slots to the head until it includes `index`.
    fn unpack_through(&mut self, index: usize) {
        while self.head.len() <= index
            && let Some(mut rest) = self.rest.take()
        {
            if rest.start < rest.end {
                rest.move_chunk(&mut self.head);
                self.rest = Some(rest);
            } else {
                rest.tail.into_iter().for_each(|slot| self.head.push_back(slot));
            }
        }
    }
}

impl TailSlots {
    /// The blocks that do not end before `position`, each with the position of its first slot.
    fn blocks_from(&self, position: u64) -> impl Iterator<Item = (u64, &SlotBlock)> {
        self.blocks.iter_from(|last| last.cmp(&position)).map(with_first_position)
    }

    fn block_at(&self, position: u64) -> Option<(u64, &SlotBlock)> {
        // Deliveries read the first block, which needs no search.
        let front = self.blocks.first().filter(|(last, _)| position <= **last);
        front.map(with_first_position).or_else(|| self.blocks_from(position).next())
    }

    fn scan(&self, from: u64) -> impl Iterator<Item = QueueSlot> {
        let packed = self
            .blocks_from(from)
            .flat_map(move |(first, block)| block.scan(from.saturating_sub(first) as usize));
        packed.chain(self.tail.iter().skip(from.saturating_sub(self.end) as usize).cloned())
    }

    fn update(&mut self, mut positions: &[u64], change: &mut dyn FnMut(&mut QueueSlot)) {
        while let Some((first, block)) = positions.first().and_then(|position| self.block_at(*position)) {
            let (last, mut slots) = (first + block.len() as u64 - 1, block.scan(0).collect::<Vec<_>>());
            let (within, later) = positions.split_at(positions.partition_point(|position| *position <= last));
            within.iter().for_each(|position| change(&mut slots[(position - first) as usize]));
            self.remove(last);
            self.insert(last, SlotBlock::pack(&mut slots.into_iter()));
            positions = later;
        }
        positions.iter().for_each(|position| change(&mut self.tail[(position - self.end) as usize]));
    }

    /// Packs the tail into a block. At a round position, the block replaces the shorter ones before it.
    fn pack_tail(&mut self) {
        if self.tail.is_empty() {
            return;
        }
        let end = self.end + self.tail.len() as u64;
        let merged = merged_lens().into_iter().find(|len| end.is_multiple_of(*len as u64));
        let limit = merged.map_or(self.end, |len| self.start.max(end - len as u64));
        let from = self.blocks_from(limit).map(|(first, _)| first).find(|first| *first >= limit);
        let from = from.unwrap_or(self.end);
        let block = SlotBlock::pack(&mut self.scan(from));
        while self.end > from {
            self.end -= self.remove(self.end - 1).len() as u64;
        }
        self.tail = Vec::new();
        self.append(block);
    }

    /// Moves the first packed slots to `head`.
    fn move_chunk(&mut self, head: &mut SharedQueue<QueueSlot>) {
        let (first, block) = self.block_at(self.start).expect("a slot is packed");
        let (index, last) = ((self.start - first) as usize, first + block.len() as u64 - 1);
        block.scan(index).take(chunk_len()).for_each(|slot| head.push_back(slot));
        self.start = (self.start + chunk_len() as u64).min(last + 1);
        if self.start > last {
            self.remove(last);
        } else {
            self.blocks.get_mut(&last).expect("a block's key is its last position").evict(index);
        }
    }

    fn append(&mut self, block: SlotBlock) {
        self.end += block.len() as u64;
        self.insert(self.end - 1, block);
    }

    fn insert(&mut self, last: u64, block: SlotBlock) {
        self.block_bytes += block.memory_bytes();
        self.blocks.insert(last, block);
    }

    fn remove(&mut self, last: u64) -> SlotBlock {
        let block = self.blocks.remove(&last).expect("a block's key is its last position");
        self.block_bytes -= block.memory_bytes();
        block
    }
}

fn with_first_position<'a>((last, block): (&u64, &'a SlotBlock)) -> (u64, &'a SlotBlock) {
    (last + 1 - block.len() as u64, block)
}

impl fmt::Debug for SlotDeque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.scan(0)).finish()
    }
}

impl PartialEq for SlotDeque {
    fn eq(&self, other: &Self) -> bool {
        self.scan(0).eq(other.scan(0))
    }
}
