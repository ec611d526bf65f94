//! The encodings of a queue's slots. They do not depend on the layout in memory, so all replicas produce the
//! same bytes.

use super::block::{self, SlotBlock, chunk_len, merged_lens};
use super::slots::SlotDeque;
use super::{QueueSlot, QueuedMessage};
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::ids::QueuePos;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::Range;

/// The number of slots in a [`VarintBlock`].
fn varint_block_len() -> usize {
    threshold!(QueueBlockSlots, 256)
}

/// The encoding of a long queue in a snapshot.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) enum QueueEncoding {
    None,
    /// Full [`VarintBlock`]s from the front on.
    Varints,
    /// [`SlotBlock`]s that end at round positions, and at the tail.
    Columns,
}

impl QueueEncoding {
    /// The densest encoding that `level` allows, which is at least the level of message segments.
    pub(in crate::shard) fn at(level: FeatureLevel) -> Self {
        if level >= FeatureLevel::COMPRESSED_INDEXES {
            QueueEncoding::Columns
        } else {
            QueueEncoding::Varints
        }
    }
}

/// An element of a serialized queue. The first three variants are encoded like those of [`QueueSlot`].
#[derive(Serialize, Deserialize)]
pub(in crate::shard) enum EncodedElement {
    Waiting(QueuedMessage),
    Received,
    Done,
    Varints(VarintBlock),
    Columns(SlotBlock),
}

impl From<QueueSlot> for EncodedElement {
    fn from(slot: QueueSlot) -> Self {
        match slot {
            QueueSlot::Waiting(queued) => EncodedElement::Waiting(queued),
            QueueSlot::Received => EncodedElement::Received,
            QueueSlot::Done => EncodedElement::Done,
        }
    }
}

/// The packed slots of feature levels 3 and 4.
#[derive(Serialize, Deserialize)]
pub(in crate::shard) struct VarintBlock {
    /// The distinct slots, with their offsets set to 0.
    templates: Vec<QueueSlot>,
    /// For each slot, the index of its template and the distance from the previous offset.
    codes: Vec<u8>,
}

impl VarintBlock {
    fn pack(slots: &mut dyn Iterator<Item = QueueSlot>) -> Self {
        let ((templates, indexes, offsets), mut codes, mut previous) = (block::split(slots), Vec::new(), 0);
        for (index, offset) in indexes.into_iter().zip(offsets) {
            format::append(&(index, offset.wrapping_sub(previous).cast_signed()), &mut codes);
            previous = offset;
        }
        VarintBlock { templates, codes }
    }

    /// Decodes the slots, and stops early if the block is malformed.
    fn unpack(&self) -> impl Iterator<Item = QueueSlot> {
        let (mut codes, mut offset) = (&self.codes[..], 0_u64);
        std::iter::from_fn(move || {
            let ((template, distance), rest): ((usize, i64), _) = postcard::take_from_bytes(codes).ok()?;
            (codes, offset) = (rest, offset.wrapping_add_signed(distance));
            Some(block::with_offset(self.templates.get(template)?, offset))
        })
    }
}

/// The number of elements that encode a queue that starts at `base`, and the elements. Each comes with the
/// number of slots that were copied for it.
pub(in crate::shard) fn elements(
    slots: &SlotDeque,
    base: QueuePos,
    packing: QueueEncoding,
) -> (usize, impl Iterator<Item = (EncodedElement, usize)> + use<>) {
    let len = slots.len();
    // The first `packed` slots are in blocks of `span` slots. The first block lacks `skipped` of them.
    let (packed, span, skipped) = match packing {
        QueueEncoding::Varints => (len - len % varint_block_len(), varint_block_len(), 0),
        QueueEncoding::Columns if len >= chunk_len() => {
            (len, merged_lens()[0], (base.0 % merged_lens()[0] as u64) as usize)
        }
        QueueEncoding::Columns | QueueEncoding::None => (0, 1, 0),
    };
    let count = (skipped + packed).div_ceil(span);
    let blocks = (0..count).map(move |nth| {
        ((nth * span).saturating_sub(skipped)..packed.min((nth + 1) * span - skipped), packing)
    });
    let single = (packed..len).step_by(chunk_len());
    let single = single.map(move |from| (from..len.min(from + chunk_len()), QueueEncoding::None));
    let slots = slots.clone();
    (
        count + len - packed,
        blocks.chain(single).flat_map(move |(range, packing)| encode(&slots, range, packing)),
    )
}

fn encode(slots: &SlotDeque, range: Range<usize>, packing: QueueEncoding) -> Vec<(EncodedElement, usize)> {
    let mut run = slots.scan(range.start).take(range.len());
    match packing {
        QueueEncoding::None => run.map(|slot| (slot.into(), 1)).collect(),
        QueueEncoding::Varints => vec![(EncodedElement::Varints(VarintBlock::pack(&mut run)), range.len())],
        QueueEncoding::Columns => match slots.block(range.start, range.len()) {
            Some(block) => vec![(EncodedElement::Columns(block.clone()), 1)],
            None => vec![(EncodedElement::Columns(SlotBlock::pack(&mut run)), range.len())],
        },
    }
}

/// Appends a decoded element to a queue that starts at `base`. Returns the number of its slots, or `None` if
/// it is malformed.
pub(in crate::shard) fn push_element(
    slots: &mut SlotDeque,
    base: QueuePos,
    element: EncodedElement,
) -> Option<usize> {
    let before = slots.len();
    match element {
        EncodedElement::Waiting(queued) => slots.push_back(base, QueueSlot::Waiting(queued)),
        EncodedElement::Received => slots.push_back(base, QueueSlot::Received),
        EncodedElement::Done => slots.push_back(base, QueueSlot::Done),
        EncodedElement::Varints(block) if block.unpack().count() == varint_block_len() => {
            block.unpack().for_each(|slot| slots.push_back(base, slot));
        }
        EncodedElement::Columns(block) if block.is_valid() => slots.push_block(base, block),
        EncodedElement::Varints(_) | EncodedElement::Columns(_) => return None,
    }
    Some(slots.len() - before)
}

impl Serialize for SlotDeque {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len()))?;
        self.scan(0).try_for_each(|slot| list.serialize_element(&slot))?;
        list.end()
    }
}

impl<'de> Deserialize<'de> for SlotDeque {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct QueueVisitor;

        impl<'de> Visitor<'de> for QueueVisitor {
            type Value = SlotDeque;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list of slots")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<SlotDeque, A::Error> {
                let mut slots = SlotDeque::default();
                while let Some(element) = elements.next_element()? {
                    push_element(&mut slots, QueuePos(0), element)
                        .ok_or_else(|| A::Error::custom("a block of slots is malformed"))?;
                }
                Ok(slots)
            }
        }

        deserializer.deserialize_seq(QueueVisitor)
    }
}
