//! A map from names to records, with a memory budget.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

/// The memory of an entry's index, hints and allocation headers.
const OVERHEAD_BYTES: usize = 128;
/// One eviction removes this fraction of the entries, which amortizes its scan.
const EVICTED_DIVISOR: usize = 32;

/// A value of a [`BoundedTable`].
pub(super) trait TableValue: Default {
    /// The memory that the record owns.
    fn heap_bytes(&self) -> usize;
    /// The record's class and its time of last use. The lowest priority is evicted first, so a flood of
    /// records of one class never displaces a higher class.
    fn priority(&self) -> (u8, u64);
}

#[derive(Debug)]
pub(super) struct TableEntry<R> {
    pub(super) name: Rc<str>,
    pub(super) record: R,
    charged_bytes: usize,
}

/// An entry keeps its slot number until it is evicted.
#[derive(Debug)]
pub(super) struct BoundedTable<R> {
    slots: Vec<Option<TableEntry<R>>>,
    free: Vec<u32>,
    index: BTreeMap<Rc<str>, u32>,
    /// A two-way cache of `index`, by the hash of the name. A collision only costs a lookup in `index`, so
    /// the hash need not resist crafted names. The length is a power of two.
    hints: Vec<[u32; 2]>,
    bytes: usize,
    bytes_max: usize,
}

impl<R: TableValue> BoundedTable<R> {
    pub(super) fn new(bytes_max: usize) -> Self {
        let hints = vec![[0; 2]; 16];
        BoundedTable {
            slots: Vec::new(),
            free: Vec::new(),
            index: BTreeMap::new(),
            hints,
            bytes: 0,
            bytes_max,
        }
    }

    /// The slot of `name`, which gets a default record if it has none.
    #[inline]
    pub(super) fn slot_of(&mut self, name: &str) -> u32 {
        let bucket = hash(name.as_bytes()) & self.hints.len().wrapping_sub(1);
        let has_name = |slot: &u32| self.at(*slot).is_some_and(|entry| *entry.name == *name);
        match self.hints[bucket].into_iter().find(has_name) {
            Some(slot) => slot,
            None => self.find_or_insert(name, bucket),
        }
    }

    #[cold]
    fn find_or_insert(&mut self, name: &str, bucket: usize) -> u32 {
        let slot = self.index.get(name).copied().unwrap_or_else(|| {
            let slot = self.free.pop().unwrap_or_else(|| {
                self.slots.push(None);
                (self.slots.len() - 1) as u32
            });
            let name = Rc::<str>::from(name);
            self.index.insert(name.clone(), slot);
            self.slots[slot as usize] = Some(TableEntry { name, record: R::default(), charged_bytes: 0 });
            self.charge(slot);
            slot
        });
        self.hints[bucket] = [slot, self.hints[bucket][0]];
        if self.hints.len() < 4 * self.index.len() {
            // A name's new bucket is its old one in either half.
            self.hints.extend_from_within(..);
        }
        slot
    }

    /// Accounts for the current size of the record in `slot`, and evicts other records if necessary.
    #[cold]
    pub(super) fn charge(&mut self, slot: u32) {
        let entry = self.entry(slot);
        let bytes =
            OVERHEAD_BYTES + size_of::<TableEntry<R>>() + entry.name.len() + entry.record.heap_bytes();
        let before = std::mem::replace(&mut entry.charged_bytes, bytes);
        self.bytes = self.bytes - before + bytes;
        while self.bytes > self.bytes_max && self.index.len() > 1 {
            self.evict_except(slot);
        }
    }

    fn evict_except(&mut self, kept: u32) {
        let others = self.entries_from(0).filter(|(slot, _)| *slot != kept);
        let mut ranked: Vec<_> = others.map(|(slot, entry)| (entry.record.priority(), slot)).collect();
        let last = ranked.len() / EVICTED_DIVISOR;
        ranked.select_nth_unstable(last);
        for (_, slot) in &ranked[..=last] {
            let entry = self.slots[*slot as usize].take().expect("a ranked slot is occupied");
            self.index.remove(&entry.name);
            self.bytes -= entry.charged_bytes;
            self.free.push(*slot);
        }
    }

    #[inline]
    pub(super) fn at(&self, slot: u32) -> Option<&TableEntry<R>> {
        self.slots.get(slot as usize)?.as_ref()
    }

    /// The entry in a slot that [`Self::slot_of`] has just returned.
    #[inline]
    pub(super) fn entry(&mut self, slot: u32) -> &mut TableEntry<R> {
        self.slots[slot as usize].as_mut().expect("the slot is occupied")
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    pub(super) fn get(&self, name: &str) -> Option<&R> {
        Some(&self.at(*self.index.get(name)?)?.record)
    }

    /// The entries in the slots from `first` on.
    pub(super) fn entries_from(&self, first: u32) -> impl Iterator<Item = (u32, &TableEntry<R>)> {
        let slots = self.slots.iter().enumerate().skip(first as usize);
        slots.filter_map(|(slot, entry)| Some((slot as u32, entry.as_ref()?)))
    }

    pub(super) fn entries_mut(&mut self) -> impl Iterator<Item = &mut TableEntry<R>> {
        self.slots.iter_mut().flatten()
    }

    /// The records whose names begin with `prefix`, ordered by name from `first` on.
    pub(super) fn with_prefix<'t>(
        &'t self,
        prefix: &str,
        first: &str,
    ) -> impl Iterator<Item = (&'t str, &'t R)> {
        let following = self.index.range::<str, _>((Bound::Included(prefix.max(first)), Bound::Unbounded));
        let matching = following.take_while(move |(name, _)| name.starts_with(prefix));
        matching.filter_map(|(name, slot)| Some((&**name, &self.at(*slot)?.record)))
    }
}

/// A folded-multiply hash. This runs for each message, and XXH64 takes several times the instructions.
#[inline]
fn hash(name: &[u8]) -> usize {
    let mix = |state: u64, word: u64| {
        let product = u128::from(state ^ word) * 0x9e37_79b9_7f4a_7c15;
        product as u64 ^ (product >> 64) as u64
    };
    let tail = match name.last_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => name.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    let words = name.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
    mix(words.fold(mix(0, tail), mix), 0) as usize
}
