//! Counts readings from the packets that the clients sent and received. It knows no architecture.
//!
//! Each sensor numbers its readings. An acknowledged reading is *delivered*, *waiting* or *lost*. It is lost
//! if the logger has received a later reading of the same sensor, which was taken after [`SETTLE_TIME`]
//! without a disturbance: MQTT delivers the messages of one topic in order \[MQTT-4.6.0-6\], and no absent
//! node can still hold the earlier reading. Time alone never makes a reading lost, and a late arrival
//! corrects the count.
//!
//! The outcome ledger decides which readings are missing. This module adds when to stop waiting for them.

use quorate_ledger::{ArrivalOrder, SequenceTracker};
use serde::Serialize;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The names of the sensors. Each has the node with the same index as its home.
pub(super) const SENSORS: [&str; 3] = ["freezer", "incubator", "oven"];
/// The time that nodes get after a disturbance to link again and forward their queues.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(4);
/// A sensor takes no reading while this many are unacknowledged.
const UNACKNOWLEDGED_MAX: u64 = 200;
/// No sensor takes a reading while this many are waiting. This bounds the logger's queue without a drop.
pub(super) const WAITING_MAX: u64 = 20_000;

/// The totals of all sensors. `acknowledged` is the sum of `delivered`, `waiting` and `lost`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct ReadingCounts {
    pub(super) unacknowledged: u64,
    pub(super) acknowledged: u64,
    pub(super) delivered: u64,
    pub(super) waiting: u64,
    pub(super) lost: u64,
    /// The deliveries of readings that the logger already had.
    pub(super) duplicated: u64,
}

/// The history of one side's readings.
pub(super) struct ReadingLedger {
    sensors: [SensorReadings; SENSORS.len()],
    duplicated: u64,
    disturbed_at: Instant,
}

/// The readings of one sensor, numbered from 0.
#[derive(Default)]
struct SensorReadings {
    taken: u64,
    /// The readings below this number are acknowledged.
    acknowledged: u64,
    /// The readings that the logger has received.
    received: SequenceTracker,
    /// The first reading that was taken [`SETTLE_TIME`] after the last disturbance.
    settled_from: Option<u64>,
    /// The gaps below this number are lost.
    judged_end: u64,
}

impl ReadingLedger {
    pub(super) fn new(now: Instant) -> Self {
        ReadingLedger { sensors: Default::default(), duplicated: 0, disturbed_at: now }
    }

    /// Takes one reading at each sensor that has room for it.
    pub(super) fn take_readings(&mut self, now: Instant) {
        if self.counts().waiting >= WAITING_MAX {
            return;
        }
        for readings in &mut self.sensors {
            if now >= self.disturbed_at + SETTLE_TIME {
                readings.settled_from.get_or_insert(readings.taken);
            }
            readings.taken += u64::from(readings.taken - readings.acknowledged < UNACKNOWLEDGED_MAX);
        }
    }

    /// Records that a missing reading may still arrive, because the logger or a node is temporarily absent.
    pub(super) fn disturb(&mut self, now: Instant) {
        self.disturbed_at = now;
        self.sensors.iter_mut().for_each(|readings| readings.settled_from = None);
    }

    /// The numbers of the readings that `sensor` still has to get acknowledged.
    pub(super) fn unacknowledged(&self, sensor: usize) -> Range<u64> {
        self.sensors[sensor].acknowledged..self.sensors[sensor].taken
    }

    /// Records the PUBACK of the oldest unacknowledged reading of `sensor`.
    pub(super) fn acknowledge(&mut self, sensor: usize) {
        self.sensors[sensor].acknowledged += 1;
    }

    /// Records that the logger has received a reading. Ignores a number that the sensor has not used.
    pub(super) fn deliver(&mut self, sensor: usize, number: u64, now: Instant) {
        let readings = &mut self.sensors[sensor];
        if number >= readings.taken {
            return;
        }
        match readings.received.receive(number) {
            ArrivalOrder::Newest if readings.settled_from.is_some_and(|first| number >= first) => {
                readings.judged_end = number + 1;
            }
            ArrivalOrder::Newest => {}
            // A node is forwarding an old queue, so more missing readings may follow.
            ArrivalOrder::Late => self.disturb(now),
            ArrivalOrder::Duplicate => self.duplicated += 1,
        }
    }

    /// Whether every reading from before the last disturbance is known to be delivered or lost.
    pub(super) fn is_settled(&self) -> bool {
        self.sensors.iter().all(|it| it.settled_from.is_some_and(|first| it.judged_end > first))
    }

    pub(super) fn counts(&self) -> ReadingCounts {
        let mut counts = ReadingCounts { duplicated: self.duplicated, ..ReadingCounts::default() };
        for readings in &self.sensors {
            let missing = readings.received.missing_count(0..readings.acknowledged);
            let lost = readings.received.missing_count(0..readings.acknowledged.min(readings.judged_end));
            counts.unacknowledged += readings.taken - readings.acknowledged;
            counts.acknowledged += readings.acknowledged;
            counts.delivered += readings.acknowledged - missing;
            counts.waiting += missing - lost;
            counts.lost += lost;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, ReadingLedger, SENSORS, SETTLE_TIME, UNACKNOWLEDGED_MAX, WAITING_MAX};

    /// Takes `count` readings at `now`, and acknowledges those of sensor 0.
    fn publish(ledger: &mut ReadingLedger, count: u64, now: Instant) {
        for _ in 0..count {
            ledger.take_readings(now);
            ledger.unacknowledged(0).for_each(|_| ledger.acknowledge(0));
        }
    }

    /// The delivered, waiting, lost and duplicated readings.
    fn outcome(ledger: &ReadingLedger) -> [u64; 4] {
        let counts = ledger.counts();
        assert_eq!(counts.acknowledged, counts.delivered + counts.waiting + counts.lost);
        [counts.delivered, counts.waiting, counts.lost, counts.duplicated]
    }

    #[test]
    fn time_alone_loses_no_reading() {
        let start = Instant::now();
        let mut ledger = ReadingLedger::new(start);
        publish(&mut ledger, 5, start + SETTLE_TIME * 1_000);
        assert_eq!(outcome(&ledger), [0, 5, 0, 0]);
    }

    #[test]
    fn a_gap_is_lost_only_behind_a_reading_from_an_undisturbed_cluster() {
        let start = Instant::now();
        let (mut ledger, later) = (ReadingLedger::new(start), start + SETTLE_TIME);
        publish(&mut ledger, 4, later);
        ledger.disturb(later);
        ledger.deliver(0, 2, later);
        publish(&mut ledger, 2, later + SETTLE_TIME);
        ledger.deliver(0, 3, later + SETTLE_TIME);
        assert_eq!(outcome(&ledger), [2, 4, 0, 0]);
        ledger.deliver(0, 4, later + SETTLE_TIME);
        assert_eq!(outcome(&ledger), [3, 1, 2, 0]);
        ledger.disturb(later + SETTLE_TIME);
        assert_eq!(outcome(&ledger), [3, 1, 2, 0]);
    }

    #[test]
    fn a_late_arrival_corrects_the_count_and_a_repetition_is_a_duplicate() {
        let start = Instant::now();
        let (mut ledger, later) = (ReadingLedger::new(start), start + SETTLE_TIME);
        publish(&mut ledger, 4, later);
        (0..SENSORS.len()).for_each(|sensor| ledger.deliver(sensor, 3, later));
        assert_eq!((outcome(&ledger), ledger.is_settled()), ([1, 0, 3, 0], true));
        [1, 1, 3, u64::MAX].into_iter().for_each(|number| ledger.deliver(0, number, later));
        assert_eq!((outcome(&ledger), ledger.is_settled()), ([2, 0, 2, 2], false));
        [0, 2].into_iter().for_each(|number| ledger.deliver(0, number, later));
        assert_eq!(outcome(&ledger), [4, 0, 0, 2]);
    }

    #[test]
    fn sensors_stop_at_the_limits() {
        let start = Instant::now();
        let mut ledger = ReadingLedger::new(start);
        publish(&mut ledger, WAITING_MAX + 10, start);
        assert_eq!(outcome(&ledger), [0, WAITING_MAX, 0, 0]);
        assert_eq!(ledger.unacknowledged(1), 0..UNACKNOWLEDGED_MAX);
    }
}
