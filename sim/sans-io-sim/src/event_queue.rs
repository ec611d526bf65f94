//! The simulated clock and the queue of future events.

use crate::time::{Duration, Instant};
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::ops::Range;

/// The maximum number of imminent events that are kept in a sorted list instead of the heap.
const SOON_MAX: usize = 32;

/// Future events, in the order of their times. Events for the same time happen in the order in
/// which they were scheduled.
#[derive(Debug)]
pub(crate) struct EventQueue<E> {
    /// The current simulated time.
    pub(crate) now: Instant,
    /// A short sorted list of the earliest events, with the next event last. It bypasses the heap `later`,
    /// where each imminent event would be sifted past all pending timers on both push and pop.
    soon: Vec<ScheduledEvent<E>>,
    later: BinaryHeap<Reverse<ScheduledEvent<E>>>,
    scheduled: u64,
}

#[derive(Debug)]
struct ScheduledEvent<E> {
    at: Instant,
    number: u64,
    event: E,
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        EventQueue { now: Instant::ZERO, soon: Vec::new(), later: BinaryHeap::new(), scheduled: 0 }
    }
}

impl<E> EventQueue<E> {
    /// Schedules `event` for `at`, or for now if `at` is past.
    pub(crate) fn schedule(&mut self, at: Instant, event: impl Into<E>) {
        self.scheduled += 1;
        let at = at.max(self.now);
        let entry = ScheduledEvent { at, number: self.scheduled, event: event.into() };
        if self.later.peek().is_some_and(|Reverse(first)| first.at <= at) {
            return self.later.push(Reverse(entry));
        }
        let earlier = self.soon.iter().rev().take_while(|other| other.at <= at).count();
        self.soon.insert(self.soon.len() - earlier, entry);
        if self.soon.len() > SOON_MAX {
            self.later.extend(self.soon.drain(..SOON_MAX / 2).map(Reverse));
        }
    }

    /// Reserves `count` sequence numbers, which order simultaneous events, for
    /// [`EventQueue::schedule_in_place`].
    pub(crate) fn reserve_places(&mut self, count: u64) -> Range<u64> {
        self.scheduled += count;
        self.scheduled - count + 1..self.scheduled + 1
    }

    /// Schedules `event` with the reserved sequence number `place`, which orders simultaneous events.
    pub(crate) fn schedule_in_place(&mut self, place: u64, at: Instant, event: E) {
        assert!(at > self.now, "an event with a reserved sequence number must be in the future");
        self.later
            .extend(self.soon.drain(..).chain([ScheduledEvent { at, number: place, event }]).map(Reverse));
    }

    /// Schedules `event` for `delay` from now.
    pub(crate) fn after(&mut self, delay: Duration, event: impl Into<E>) {
        self.schedule(self.now + delay, event);
    }

    /// Advances time to the next event. Returns `None` if no event is left until `end`.
    pub(crate) fn next(&mut self, end: Instant) -> Option<E> {
        let entry = self.pop().filter(|entry| entry.at <= end)?;
        self.now = entry.at;
        Some(entry.event)
    }

    /// When the next event is due.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.soon.last().or_else(|| Some(&self.later.peek()?.0)).map(|entry| entry.at)
    }

    /// Removes and returns the next event if it is already due. This does not advance the time.
    pub(crate) fn take_due(&mut self) -> Option<E> {
        self.next_at().filter(|at| *at <= self.now)?;
        self.pop().map(|entry| entry.event)
    }

    fn pop(&mut self) -> Option<ScheduledEvent<E>> {
        self.soon.pop().or_else(|| Some(self.later.pop()?.0))
    }
}

impl<E> PartialEq for ScheduledEvent<E> {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl<E> Eq for ScheduledEvent<E> {}

impl<E> PartialOrd for ScheduledEvent<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for ScheduledEvent<E> {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, EventQueue, Instant, SOON_MAX};
    use crate::rng::Rng;
    use std::collections::BTreeSet;

    #[test]
    fn the_order_holds_however_many_events_wait() {
        let (mut queue, mut sorted, mut rng) =
            (EventQueue::<u64>::default(), BTreeSet::new(), Rng::from_seed(1));
        let mut numbers = 0..;
        for _ in 0..300 {
            let spread_us = *rng.pick(&[1, 10, 10_000]);
            for number in numbers.by_ref().take(rng.index(3 * SOON_MAX)) {
                let at = queue.now + Duration::from_micros(rng.below(spread_us));
                queue.schedule(at, number);
                sorted.insert((at, number));
            }
            for _ in 0..rng.index(3 * SOON_MAX) {
                let next = queue.next_at().zip(queue.next(Instant::from_millis(10_000)));
                assert_eq!(next, sorted.pop_first());
            }
        }
    }

    #[test]
    fn a_reserved_place_decides_the_order_among_simultaneous_events() {
        let (mut queue, at) = (EventQueue::<&str>::default(), Instant::from_millis(1));
        queue.schedule(at, "a");
        let place = queue.reserve_places(1).start;
        queue.schedule(at, "c");
        queue.schedule_in_place(place, at, "b");
        queue.schedule(at, "d");
        assert_eq!(std::iter::from_fn(|| queue.next(at)).collect::<Vec<_>>(), ["a", "b", "c", "d"]);
    }

    #[test]
    fn events_come_by_time_and_then_in_the_order_of_scheduling() {
        let mut queue = EventQueue::<&str>::default();
        queue.after(Duration::from_millis(2), "c");
        queue.after(Duration::from_millis(1), "a");
        queue.after(Duration::from_millis(1), "b");
        queue.after(Duration::from_millis(9), "too late");
        let end = Instant::from_millis(5);
        let seen: Vec<&str> = std::iter::from_fn(|| queue.next(end)).collect();
        assert_eq!((seen, queue.now), (vec!["a", "b", "c"], Instant::from_millis(2)));
    }
}
