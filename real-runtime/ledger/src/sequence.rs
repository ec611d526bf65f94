//! The account of a stream that is too long to list, or that has no end.

use std::ops::Range;

/// The readings of one topic, numbered from 0, that one durable subscriber has received. Memory grows with
/// the number of gaps, not with the number of readings.
///
/// No [`LossExemption`](crate::LossExemption) applies here: the subscription must precede the readings, both
/// must have QoS 1 or 2, and the queue must have room. [`SequenceTracker::missing`] then yields the same
/// losses as [`DeliveryLedger::balance`](crate::DeliveryLedger::balance).
#[derive(Clone, Debug, Default)]
pub struct SequenceTracker {
    /// One more than the highest number that has arrived.
    end: u64,
    /// The numbers below `end` that have not arrived, in ascending order.
    gaps: Vec<Range<u64>>,
}

/// The relation of a received reading to those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArrivalOrder {
    /// Its number is the highest so far.
    Newest,
    /// It arrives for the first time, but after a later reading.
    Late,
    /// It has arrived before.
    Duplicate,
}

impl SequenceTracker {
    /// Records the arrival of the reading with this `number`.
    pub fn receive(&mut self, number: u64) -> ArrivalOrder {
        if number >= self.end {
            self.gaps.extend((number > self.end).then_some(self.end..number));
            self.end = number.saturating_add(1);
            return ArrivalOrder::Newest;
        }
        let index = self.gaps.partition_point(|gap| gap.end <= number);
        let Some(gap) = self.gaps.get(index).filter(|gap| gap.contains(&number)) else {
            return ArrivalOrder::Duplicate;
        };
        let rest = [gap.start..number, number + 1..gap.end];
        self.gaps.splice(index..=index, rest.into_iter().filter(|gap| !gap.is_empty()));
        ArrivalOrder::Late
    }

    /// One more than the highest number that has arrived.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The readings among the `acknowledged` ones that have not arrived, in ascending order.
    pub fn missing(&self, acknowledged: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let Range { start, end } = acknowledged;
        let first = self.gaps.partition_point(|gap| gap.end <= start);
        let gaps = self.gaps[first..].iter().take_while(move |gap| gap.start < end).cloned();
        let all = gaps.chain(std::iter::once(self.end..end));
        all.map(move |gap| gap.start.max(start)..gap.end.min(end)).filter(|gap| !gap.is_empty())
    }

    /// The number of readings that [`SequenceTracker::missing`] yields.
    pub fn missing_count(&self, acknowledged: Range<u64>) -> u64 {
        self.missing(acknowledged).map(|gap| gap.end - gap.start).sum()
    }

    /// Bounds the memory by forgetting all but the latest `gaps_max` gaps. Returns the number of readings in the
    /// forgotten gaps, which no longer count as missing, and would arrive as duplicates.
    #[must_use]
    pub fn forget_old_gaps(&mut self, gaps_max: usize) -> u64 {
        let excess = self.gaps.len().saturating_sub(gaps_max);
        self.gaps.drain(..excess).map(|gap| gap.end - gap.start).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::{ArrivalOrder, SequenceTracker};
    use crate::{DeliveryLedger, Reading, SubscriberLog};

    #[test]
    fn arrivals_are_classified_and_filled_gaps_take_no_memory() {
        let mut sequence = SequenceTracker::default();
        let arrivals = [3, 1, 1, 3, 0, 2].map(|number| sequence.receive(number));
        let (newest, late, duplicate) = (ArrivalOrder::Newest, ArrivalOrder::Late, ArrivalOrder::Duplicate);
        assert_eq!(arrivals, [newest, late, duplicate, duplicate, late, late]);
        assert_eq!((sequence.end(), sequence.gaps.len()), (4, 0));
    }

    #[test]
    fn many_gaps_take_bounded_memory_and_are_still_counted() {
        let (mut sequence, mut forgotten) = (SequenceTracker::default(), 0);
        for number in (1..20_000).step_by(2) {
            sequence.receive(number);
            forgotten += sequence.forget_old_gaps(1_000);
        }
        assert_eq!((sequence.gaps.len(), forgotten + sequence.missing_count(0..20_000)), (1_000, 10_000));
    }

    #[test]
    fn the_losses_equal_those_of_the_full_account() {
        const ORDER: [usize; 7] = [2, 5, 0, 6, 3, 1, 4];
        let acknowledged = 1..6;
        let reading = |number| Reading {
            topics: vec![(0, "lab/1".into())],
            qos: 1,
            is_acknowledged: acknowledged.contains(&number),
            ..Reading::default()
        };
        for subset in 0..1 << ORDER.len() {
            let (mut sequence, mut logger) =
                (SequenceTracker::default(), SubscriberLog::durable("logger", "lab/#", 1));
            for number in ORDER.into_iter().filter(|number| subset >> number & 1 == 1) {
                sequence.receive(number as u64);
                logger.received.insert(number);
            }
            let published = (0..ORDER.len() as u64).map(reading).collect();
            let balance =
                DeliveryLedger { published, consumers: vec![logger], ..DeliveryLedger::default() }.balance();
            let lost: Vec<u64> = balance.losses.iter().map(|loss| loss.reading as u64).collect();
            assert_eq!(sequence.missing(acknowledged.clone()).flatten().collect::<Vec<_>>(), lost);
            assert_eq!(sequence.missing_count(acknowledged.clone()), lost.len() as u64);
        }
    }
}
