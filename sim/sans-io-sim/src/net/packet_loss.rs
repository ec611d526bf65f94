//! Packet loss as TCP shows it to a program: no data is lost, but the stream stalls until a
//! retransmission arrives, and each further attempt waits twice as long.

use crate::rng::Rng;
use crate::time::Duration;

/// The minimum retransmission timeout of Linux.
const FIRST_TIMEOUT: Duration = Duration::from_millis(200);
/// The maximum number of retransmissions of a packet. The last one always arrives, so a stall lasts at most
/// 6.2 s, which is enough to exceed the link timeout.
const RETRANSMISSIONS_MAX: u32 = 5;
/// While a stream flows, the simulator decides once per this interval whether a packet is lost.
const PACKET_INTERVAL: Duration = Duration::from_millis(50);

/// The delay that retransmissions add to one packet. `is_lost` decides whether each attempt is lost.
pub fn retransmission_delay(mut is_lost: impl FnMut() -> bool) -> Duration {
    let attempts = (0..RETRANSMISSIONS_MAX).take_while(|_| is_lost());
    attempts.map(|attempt| FIRST_TIMEOUT * (1 << attempt)).sum()
}

/// Models packet loss in one direction of a TCP link, as random retransmission stalls.
#[derive(Debug)]
pub(crate) struct LossyChannel {
    rng: Rng,
    percent: u8,
    is_stalled: bool,
}

impl LossyChannel {
    pub(crate) fn new(rng: Rng, percent: u8) -> Self {
        LossyChannel { rng, percent, is_stalled: false }
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Ends the current retransmission stall, or draws whether the next packet causes one. Returns the delay
    /// until this method must be called again.
    pub(crate) fn step(&mut self) -> Duration {
        let stall = match self.is_stalled {
            true => Duration::ZERO,
            false => retransmission_delay(|| self.rng.chance(self.percent.into(), 100)),
        };
        self.is_stalled = !stall.is_zero();
        stall.max(PACKET_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Rng, retransmission_delay};
    use std::collections::BTreeSet;

    #[test]
    fn the_share_of_delayed_packets_is_the_loss_and_timeouts_double() {
        let mut rng = Rng::from_seed(1);
        let delays: Vec<Duration> =
            (0..10_000).map(|_| retransmission_delay(|| rng.chance(40, 100))).collect();
        let delayed = delays.iter().filter(|delay| !delay.is_zero()).count();
        assert!((3_800..4_200).contains(&delayed), "{delayed}");
        let distinct: BTreeSet<u128> = delays.iter().map(Duration::as_millis).collect();
        assert_eq!(distinct, BTreeSet::from([0, 200, 600, 1_400, 3_000, 6_200]));
        assert!(retransmission_delay(|| false).is_zero());
    }
}
