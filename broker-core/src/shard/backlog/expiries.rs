//! The expiry times of a segment's messages. They stay in memory, because applying an entry cannot read a file.

use super::StoredMessage;
use crate::base::column::{DeltaColumn, PackedColumn};
use crate::base::ids::Offset;
use crate::base::time::WallTime;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::shard) struct MessageExpiries {
    pub(super) earliest: WallTime,
    /// 1 for each message that expires, and 0 for the others.
    expires: PackedColumn,
    /// The seconds as in [`ExpiryList`]. A message that never expires repeats its predecessor's value.
    seconds: DeltaColumn,
}

/// The uncompressed form, which snapshots of feature level 4 have: the earliest expiry, and each message's
/// expiry in seconds after it, rounded up, plus 1 to be nonzero.
pub(super) type ExpiryList = (WallTime, Vec<Option<NonZeroU32>>);

impl MessageExpiries {
    /// Collects the expiry times of `messages`. `None` if no message expires.
    pub(super) fn of(messages: &[(Offset, StoredMessage)]) -> Option<Self> {
        let times = || messages.iter().map(|(_, stored)| stored.message.expires_at);
        let earliest = times().flatten().min()?;
        let seconds = times().map(|at| {
            let seconds = (at?.as_millis() - earliest.as_millis()).div_ceil(1_000);
            NonZeroU32::new(u32::try_from(seconds + 1).ok()?)
        });
        Some(MessageExpiries::from_list((earliest, seconds.collect())))
    }

    pub(super) fn from_list((earliest, list): ExpiryList) -> Self {
        let (mut expires, mut seconds, mut previous) = (Vec::new(), Vec::new(), 0);
        for expiry in list {
            previous = expiry.map_or(previous, |expiry| expiry.get().into());
            expires.push(expiry.is_some().into());
            seconds.push(previous);
        }
        MessageExpiries {
            earliest,
            expires: PackedColumn::new(&expires),
            seconds: DeltaColumn::new(&seconds),
        }
    }

    /// The expiry times of a segment with `len` messages.
    pub(super) fn to_list(&self, len: usize) -> ExpiryList {
        (self.earliest, self.seconds.range(0, len).map(|(nth, seconds)| self.item(nth, seconds)).collect())
    }

    /// A time by which the segment's `nth` message has expired.
    pub(super) fn get(&self, nth: usize) -> Option<WallTime> {
        let seconds = self.item(nth, self.seconds.get(nth))?.get() - 1;
        Some(WallTime::from_millis(self.earliest.as_millis().saturating_add(1_000 * u64::from(seconds))))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.expires.heap_bytes() + self.seconds.heap_bytes()
    }

    fn item(&self, nth: usize, seconds: u64) -> Option<NonZeroU32> {
        NonZeroU32::new(seconds as u32).filter(|_| self.expires.get(nth) == 1)
    }
}
