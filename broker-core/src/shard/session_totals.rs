//! Sums over the sessions of a shard, at a cost that depends on the changes since the last sum.
//!
//! The sessions are divided into ranges of IDs, and the sum of each range is cached. A change only discards the
//! sum of its range, so no operation of the shard has to keep a counter exact.

use crate::base::ids::SessionId;
use bytestring::ByteString;
use std::cell::RefCell;

/// The most sessions in a range.
const RANGE_SESSIONS_MAX: usize = 256;

/// The figures of one or more sessions, for monitoring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionTotals {
    /// The sessions of clients. The next two figures also omit the broker's own sessions.
    pub(super) sessions: u64,
    pub(super) away: u64,
    pub(super) subscriptions: u64,
    /// The messages in all queues except those of the archive, and their size.
    pub(super) queued_messages: u64,
    pub(super) queued_bytes: u64,
    /// The queues of bridges that have messages.
    pub(super) bridge_queues: u64,
    /// The queues with the most messages and the most bytes. `None` if all queues are empty.
    pub(super) longest: Option<(u64, ByteString)>,
    pub(super) largest: Option<(u64, ByteString)>,
}

impl SessionTotals {
    pub(super) fn has_messages(&self) -> bool {
        self.longest.is_some()
    }

    fn add(&mut self, other: &SessionTotals) {
        self.sessions += other.sessions;
        self.away += other.away;
        self.subscriptions += other.subscriptions;
        self.queued_messages += other.queued_messages;
        self.queued_bytes += other.queued_bytes;
        self.bridge_queues += other.bridge_queues;
        for (own, theirs) in [(&mut self.longest, &other.longest), (&mut self.largest, &other.largest)] {
            if *theirs > *own {
                own.clone_from(theirs);
            }
        }
    }
}

/// The sessions from `first` up to the `first` of the next range.
struct SessionRange {
    first: SessionId,
    /// The number of sessions and their sum. `None` after a change.
    sum: Option<(usize, SessionTotals)>,
}

/// The cached sums of a map of sessions. The cache is no part of the state: a clone starts without it, and all
/// caches are equal.
#[derive(Default)]
pub(super) struct TotalsCache(RefCell<Vec<SessionRange>>);

impl TotalsCache {
    /// Call before `session` is added, changed or removed.
    #[inline]
    pub(super) fn invalidate(&mut self, session: SessionId) {
        let ranges = self.0.get_mut();
        if !ranges.is_empty() {
            // The first range also takes the sessions below it.
            let index = ranges[1..].partition_point(|range| range.first <= session);
            ranges[index].sum = None;
        }
    }

    /// The sum of all sessions. `from` yields the figures of the sessions from an ID on.
    pub(super) fn total<I>(&self, from: impl Fn(SessionId) -> I) -> SessionTotals
    where
        I: Iterator<Item = (SessionId, SessionTotals)>,
    {
        let mut ranges = self.0.take().into_iter();
        let mut merged: Vec<SessionRange> = Vec::new();
        let mut append = |first, (count, totals): (usize, SessionTotals)| match merged.last_mut() {
            Some(SessionRange { sum: Some(last), .. }) if last.0 + count <= RANGE_SESSIONS_MAX => {
                last.0 += count;
                last.1.add(&totals);
            }
            _ => merged.push(SessionRange { first, sum: Some((count, totals)) }),
        };
        let mut next = Some(SessionRange { first: SessionId(0), sum: ranges.next().and_then(|it| it.sum) });
        while let Some(SessionRange { first, sum }) = next {
            next = ranges.next();
            let is_inside = |session| next.as_ref().is_none_or(|next| session < next.first);
            match sum {
                Some(sum) => append(first, sum),
                None => from(first)
                    .take_while(|(session, _)| is_inside(*session))
                    .for_each(|(session, totals)| append(session, (1, totals))),
            }
        }
        let mut total = SessionTotals::default();
        merged.iter().flat_map(|range| &range.sum).for_each(|(_, totals)| total.add(totals));
        self.0.replace(merged);
        total
    }

    /// The first ID and the size of each range whose sum `is_wanted`. Call after [`TotalsCache::total`].
    pub(super) fn ranges(&self, is_wanted: fn(&SessionTotals) -> bool) -> Vec<(SessionId, usize)> {
        let ranges = self.0.borrow();
        let sums = ranges.iter().filter_map(|range| Some((range.first, range.sum.as_ref()?)));
        sums.filter(|(_, sum)| is_wanted(&sum.1)).map(|(first, sum)| (first, sum.0)).collect()
    }
}

impl Clone for TotalsCache {
    fn clone(&self) -> Self {
        TotalsCache::default()
    }
}

impl PartialEq for TotalsCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{RANGE_SESSIONS_MAX, SessionId, SessionTotals, TotalsCache};
    use crate::base::rng::Rng;
    use std::cell::Cell;
    use std::collections::BTreeMap;

    #[test]
    fn the_total_is_exact_and_reads_only_the_changed_ranges() {
        let (mut rng, mut cache) = (Rng::from_seed(1), TotalsCache::default());
        let mut sessions: BTreeMap<SessionId, u64> = BTreeMap::new();
        for _ in 0..200 {
            let changes = *rng.pick(&[0, 1, 3, 400]);
            for _ in 0..changes {
                let session = SessionId(rng.below(20_000));
                cache.invalidate(session);
                match rng.below(3) {
                    0 => sessions.remove(&session),
                    subscriptions => sessions.insert(session, subscriptions),
                };
            }
            let reads = Cell::new(0);
            let total = cache.total(|first| {
                sessions.range(first..).inspect(|_| reads.set(reads.get() + 1)).map(|(session, count)| {
                    (*session, SessionTotals { sessions: 1, subscriptions: *count, ..Default::default() })
                })
            });
            assert_eq!(
                (total.sessions, total.subscriptions),
                (sessions.len() as u64, sessions.values().sum())
            );
            assert!(reads.get() <= changes * (RANGE_SESSIONS_MAX + 2), "{} for {changes}", reads.get());
        }
    }
}
