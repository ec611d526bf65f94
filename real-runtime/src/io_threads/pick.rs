//! Picks the sockets that move from all that are in use, at even distances.
//!
//! Sockets are offered in the order of their use, so neighbours are often subscribers of one topic. If the
//! first ones moved, each message would be work for one thread only, and the other would wait for it.

/// The picks are spread over one part in so many of the time between two looks. The next look then
/// sees most of their effect.
const PARTS: u32 = 4;

/// Counts the offers of sockets, and picks some of them.
#[derive(Debug, Default)]
pub(super) struct Picker {
    /// Since the last look.
    offers: u32,
    /// How many offers pass between two picks.
    gap: u32,
    /// How many are still to pass.
    to_pass: u32,
}

impl Picker {
    /// Plans `count` picks until the next look. Expects as many offers as since the last one.
    pub(super) fn plan(&mut self, count: u32) {
        let distance = (self.offers / PARTS).checked_div(count).unwrap_or(0);
        *self = Picker { gap: distance.saturating_sub(1), ..Picker::default() };
    }

    /// Notes an offer. Returns whether it is picked.
    pub(super) fn picks(&mut self) -> bool {
        self.offers = self.offers.saturating_add(1);
        let is_picked = self.to_pass == 0;
        self.to_pass = if is_picked { self.gap } else { self.to_pass - 1 };
        is_picked
    }
}

#[cfg(test)]
mod tests {
    use super::Picker;

    /// The numbers of the first `count` picks, if there are so many offers between two looks.
    fn picked(offers: u32, count: u16) -> Vec<u32> {
        let mut picker = Picker::default();
        assert!((0..offers).all(|_| picker.picks()));
        picker.plan(count.into());
        (0..offers).filter(|_| picker.picks()).take(count.into()).collect()
    }

    #[test]
    fn the_subscribers_of_each_topic_are_shared_out() {
        // Four topics with 250 subscribers each get twelve messages each.
        let mut of_topic = [0; 4];
        for offer in picked(12_000, 120) {
            of_topic[offer as usize / 250 % 4] += 1;
        }
        assert_eq!(of_topic, [30; 4]);
    }

    #[test]
    fn sockets_that_are_seldom_used_move_at_once() {
        assert_eq!(picked(3, 8), [0, 1, 2]);
    }
}
