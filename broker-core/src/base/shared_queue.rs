//! A copy-on-write queue that is cheap to clone: the counterpart of
//! [`SharedMap`](super::shared_map).
//!
//! Items are stored in reference-counted blocks. A clone shares the blocks, and a mutation first
//! copies the affected block if it is shared.

use super::shared_map::{PointerKind as _, RcPointer};
use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::rc::Rc;

/// Maximum items per block.
const BLOCK: usize = 128;

/// A copy-on-write FIFO queue. Clones share all unmodified blocks.
#[derive(Clone)]
pub(crate) struct SharedQueue<T> {
    /// All blocks except the first and the last are full, and no block is empty.
    blocks: VecDeque<Rc<VecDeque<T>>>,
    len: usize,
}

impl<T> SharedQueue<T> {
    /// The number of items.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The item at the front.
    pub(crate) fn front(&self) -> Option<&T> {
        self.blocks.front()?.front()
    }

    /// The item at `index`, where 0 is the front.
    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        let (block, offset) = self.locate(index);
        self.blocks.get(block)?.get(offset)
    }

    /// Iterates over the items from front to back.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.blocks.iter().flat_map(|block| block.iter())
    }

    /// Iterates over the current blocks without borrowing the queue. Later changes are not visible.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = Rc<VecDeque<T>>> + use<T> {
        self.blocks.clone().into_iter()
    }

    /// Maps an item index to its block and its index within that block.
    fn locate(&self, index: usize) -> (usize, usize) {
        let first = self.blocks.front().map_or(0, |block| block.len());
        match index.checked_sub(first) {
            None => (0, index),
            Some(rest) => (1 + rest / BLOCK, rest % BLOCK),
        }
    }
}

impl<T: Clone> SharedQueue<T> {
    /// Adds an item at the back.
    pub(crate) fn push_back(&mut self, item: T) {
        match self.blocks.back_mut().filter(|block| block.len() < BLOCK) {
            Some(block) => RcPointer::make_mut(block).push_back(item),
            None => self.blocks.push_back(Rc::new(VecDeque::from([item]))),
        }
        self.len += 1;
    }

    /// Removes and returns the item at the front.
    pub(crate) fn pop_front(&mut self) -> Option<T> {
        let block = RcPointer::make_mut(self.blocks.front_mut()?);
        let item = block.pop_front();
        if block.is_empty() {
            self.blocks.pop_front();
        }
        self.len -= usize::from(item.is_some());
        item
    }

    /// Removes and returns the item at the front, if it satisfies the predicate.
    pub(crate) fn pop_front_if(&mut self, predicate: impl FnOnce(&T) -> bool) -> Option<T> {
        self.front().is_some_and(predicate).then(|| self.pop_front()).flatten()
    }

    /// A mutable reference to the item at `index`.
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        let (block, offset) = self.locate(index);
        RcPointer::make_mut(self.blocks.get_mut(block)?).get_mut(offset)
    }
}

impl<T> Default for SharedQueue<T> {
    fn default() -> Self {
        SharedQueue { blocks: VecDeque::new(), len: 0 }
    }
}

impl<T: fmt::Debug> fmt::Debug for SharedQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<T: PartialEq> PartialEq for SharedQueue<T> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

/// Serializes like a standard sequence.
impl<T: Serialize> Serialize for SharedQueue<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len))?;
        self.iter().try_for_each(|item| list.serialize_element(item))?;
        list.end()
    }
}

impl<'de, T: Deserialize<'de> + Clone> Deserialize<'de> for SharedQueue<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct QueueVisitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de> + Clone> Visitor<'de> for QueueVisitor<T> {
            type Value = SharedQueue<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
                let mut queue = SharedQueue::default();
                while let Some(item) = items.next_element()? {
                    queue.push_back(item);
                }
                Ok(queue)
            }
        }

        deserializer.deserialize_seq(QueueVisitor(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK, SharedQueue};
    use proptest::prelude::{prop, prop_assert_eq, proptest};
    use std::collections::VecDeque;

    proptest! {
        /// Each number encodes an operation: 0 and 1 pop, 2 overwrites an item, and the rest push.
        #[test]
        fn matches_vec_deque_and_clones_are_isolated(
            before in prop::collection::vec(0_usize..9, 0..4 * BLOCK),
            after in prop::collection::vec(0_usize..9, 0..4 * BLOCK),
        ) {
            let (mut queue, mut model) = (SharedQueue::default(), VecDeque::new());
            let change = |queue: &mut SharedQueue<usize>, model: &mut VecDeque<usize>, (step, what): (usize, &usize)| {
                match what {
                    0 | 1 => assert_eq!(queue.pop_front(), model.pop_front()),
                    2 => {
                        let offset = step % (model.len() + 1);
                        let (ours, theirs) = (queue.get_mut(offset), model.get_mut(offset));
                        assert_eq!(ours.as_deref(), theirs.as_deref());
                        ours.into_iter().chain(theirs).for_each(|item| *item = step);
                    }
                    _ => {
                        queue.push_back(step);
                        model.push_back(step);
                    }
                }
            };
            before.iter().enumerate().for_each(|what| change(&mut queue, &mut model, what));
            let (copy, model_copy) = (queue.clone(), model.clone());
            after.iter().enumerate().for_each(|what| change(&mut queue, &mut model, what));
            for (queue, model) in [(&queue, &model), (&copy, &model_copy)] {
                prop_assert_eq!((queue.len(), queue.front()), (model.len(), model.front()));
                prop_assert_eq!(queue.iter().collect::<Vec<_>>(), model.iter().collect::<Vec<_>>());
                (0..=model.len()).for_each(|offset| assert_eq!(queue.get(offset), model.get(offset)));
            }
        }
    }

    #[test]
    fn serializes_like_vec() {
        let model: Vec<u16> = (0..500).collect();
        let mut queue = SharedQueue::default();
        model.iter().for_each(|item| queue.push_back(*item));
        let bytes = postcard::to_allocvec(&queue).expect("the queue can be encoded");
        assert_eq!(bytes, postcard::to_allocvec(&model).expect("the queue can be encoded"));
        assert_eq!(postcard::from_bytes::<SharedQueue<u16>>(&bytes), Ok(queue));
    }
}
