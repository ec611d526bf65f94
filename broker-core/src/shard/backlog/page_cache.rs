//! The sealed messages that this node has read back, with first-in, first-out eviction by page.

use super::{MessagesByOffset, weight};
use crate::base::ids::Offset;
use crate::message::Message;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

#[derive(Clone, Default)]
pub(super) struct PageCache {
    /// The pages by their last offset. They do not overlap.
    pages: BTreeMap<Offset, Rc<MessagesByOffset>>,
    /// The keys of `pages`, oldest first.
    order: VecDeque<Offset>,
    bytes: u64,
}

impl PageCache {
    pub(super) fn get(&self, offset: Offset) -> Option<&Rc<Message>> {
        let (_, page) = self.pages.range(offset..).next()?;
        page.binary_search_by_key(&offset, |(offset, _)| *offset).ok().map(|position| &page[position].1)
    }

    pub(super) fn insert(&mut self, last: Offset, page: MessagesByOffset) {
        if !self.pages.contains_key(&last) {
            self.bytes += weight_of(&page);
            self.pages.insert(last, Rc::new(page));
            self.order.push_back(last);
        }
    }

    /// Removes the pages of a segment.
    pub(super) fn remove(&mut self, first: Offset, last: Offset) {
        for (_, page) in self.pages.extract_if(first..=last, |_, _| true) {
            self.bytes -= weight_of(&page);
        }
        self.order.retain(|key| !(first..=last).contains(key));
    }

    /// Evicts pages until at most `bytes_max` or one page is left.
    pub(super) fn trim(&mut self, bytes_max: u64) {
        while self.bytes > bytes_max
            && self.order.len() > 1
            && let Some(page) = self.order.pop_front().and_then(|key| self.pages.remove(&key))
        {
            self.bytes -= weight_of(&page);
        }
    }
}

fn weight_of(page: &MessagesByOffset) -> u64 {
    page.iter().map(|(_, message)| weight(message.size())).sum()
}
