//! Selects the sockets to migrate by sampling the active ones at even intervals.
//!
//! A socket is *offered* for migration after each read or write, so consecutive ones are often
//! subscribers of the same topic. Migrating the first few would put each message's whole fan-out on
//! one thread while the other waits.

/// The picks are spread over the first `1 / PARTS` of the balancer's sampling interval, so that the
/// next sample reflects most of their effect.
const PARTS: u32 = 4;

/// Counts the sockets offered for migration and picks every nth.
#[derive(Debug, Default)]
pub(super) struct Picker {
    /// Number of offers since the balancer's last sample.
    offers: u32,
    /// Number of offers to skip between two picks.
    gap: u32,
    /// Number of offers still to skip before the next pick.
    to_skip: u32,
}

impl Picker {
    /// Plans `count` picks for the next interval, assuming as many offers as in the previous one.
    pub(super) fn plan(&mut self, count: u32) {
        let distance = (self.offers / PARTS).checked_div(count).unwrap_or(0);
        *self = Picker { gap: distance.saturating_sub(1), ..Picker::default() };
    }

    /// Records an offer. Returns true if it is picked.
    pub(super) fn picks(&mut self) -> bool {
        self.offers = self.offers.saturating_add(1);
        let is_picked = self.to_skip == 0;
        self.to_skip = if is_picked { self.gap } else { self.to_skip - 1 };
        is_picked
    }
}

#[cfg(test)]
mod tests {
    use super::Picker;

    /// The indices of the first `count` picks, given `offers` offers per interval.
    fn picked(offers: u32, count: u16) -> Vec<u32> {
        let mut picker = Picker::default();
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
