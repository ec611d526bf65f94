//! Selects the sockets to migrate by sampling the active ones at even intervals.
//!
//! A socket is *offered* for migration after each read or write, so consecutive ones are often
//! subscribers of the same topic. Migrating the first few would put each message's whole fan-out on
//! one thread while the other waits.

/// Sockets are picked for migration during the first `1 / PARTS` of the balancer's sampling
/// interval, so that the next CPU usage sample reflects most of the effect.
const PARTS: u32 = 4;

/// Counts the sockets offered for migration and picks every nth.
#[derive(Debug, Default)]
pub(super) struct SocketPicker {
    /// Number of times a socket was offered for migration since the last CPU usage sample.
    offers: u32,
    /// Number of candidate sockets to skip between two that are picked for migration.
    gap: u32,
    /// Number of candidate sockets still to skip before the next one is picked for migration.
    to_skip: u32,
}

impl SocketPicker {
    /// Prepares to pick `count` evenly spaced sockets for migration in the next sampling interval,
    /// assuming as many candidates as in the previous interval.
    pub(super) fn plan(&mut self, count: u32) {
        let distance = (self.offers / PARTS).checked_div(count).unwrap_or(0);
        *self = SocketPicker { gap: distance.saturating_sub(1), ..SocketPicker::default() };
    }

    /// Counts one socket as a candidate for migration. Returns true if that socket should migrate.
    pub(super) fn picks(&mut self) -> bool {
        self.offers = self.offers.saturating_add(1);
        let is_picked = self.to_skip == 0;
        self.to_skip = if is_picked { self.gap } else { self.to_skip - 1 };
        is_picked
    }
}

#[cfg(test)]
mod tests {
    use super::SocketPicker;

    /// The positions of the first `count` sockets picked for migration, when `offers` candidates
    /// are offered per sampling interval.
    fn picked(offers: u32, count: u16) -> Vec<u32> {
        let mut picker = SocketPicker::default();
        assert!((0..offers).all(|_| picker.picks()));
        picker.plan(count.into());
        (0..offers).filter(|_| picker.picks()).take(count.into()).collect()
    }

    #[test]
    fn picks_are_spread_evenly_over_topics() {
        // Four topics with 250 subscribers each get twelve messages each.
        let mut of_topic = [0; 4];
        for offer in picked(12_000, 120) {
            of_topic[offer as usize / 250 % 4] += 1;
        }
        assert_eq!(of_topic, [30; 4]);
    }

    #[test]
    fn every_offer_is_picked_when_offers_are_rare() {
        assert_eq!(picked(3, 8), [0, 1, 2]);
    }
}
