//! The expiry times of a segment's messages. They stay in memory, because applying an entry cannot read a file.

use super::StoredMessage;
use crate::base::ids::Offset;
use crate::base::time::WallTime;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::rc::Rc;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::shard) struct Expiries {
    pub(super) earliest: WallTime,
    /// Each message's expiry in seconds after `earliest`, rounded up, plus 1 to be nonzero. `None` if it
    /// never expires.
    seconds: Rc<[Option<NonZeroU32>]>,
}

impl Expiries {
    /// Collects the expiry times of `messages`. `None` if no message expires.
    pub(super) fn of(messages: &[(Offset, StoredMessage)]) -> Option<Self> {
        let times = || messages.iter().map(|(_, stored)| stored.message.expires_at);
        let earliest = times().flatten().min()?;
        let seconds = times().map(|at| {
            let seconds = (at?.as_millis() - earliest.as_millis()).div_ceil(1_000);
            NonZeroU32::new(u32::try_from(seconds + 1).ok()?)
        });
        Some(Expiries { earliest, seconds: seconds.collect() })
    }

    /// A time by which the segment's `nth` message has expired.
    pub(super) fn get(&self, nth: usize) -> Option<WallTime> {
        let seconds = self.seconds.get(nth).copied()??.get() - 1;
        Some(WallTime::from_millis(self.earliest.as_millis().saturating_add(1_000 * u64::from(seconds))))
    }
}
