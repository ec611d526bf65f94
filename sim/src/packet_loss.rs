//! Packet loss as TCP shows it to a program: nothing is lost, but a stream stalls until a
//! retransmission gets through, and each further attempt waits twice as long.

use broker_core::internal::base::rng::Rng;
use broker_core::time::Duration;

/// The least retransmission timeout of Linux.
const FIRST_TIMEOUT: Duration = Duration::from_millis(200);
/// The last retransmission always arrives, so a stall lasts 6.2 s at most. That is longer than a
/// link may be silent.
const RETRANSMISSIONS_MAX: u32 = 5;
/// The simulator draws the fate of one packet this often while a stream flows.
const PACKET_EVERY: Duration = Duration::from_millis(50);

/// Draws how long a packet is delayed by retransmissions if `percent` of all packets are lost.
pub fn retransmission_delay(rng: &mut Rng, percent: u8) -> Duration {
    let attempts = (0..RETRANSMISSIONS_MAX).take_while(|_| rng.chance(percent.into(), 100));
    attempts.map(|attempt| FIRST_TIMEOUT * (1 << attempt)).sum()
}

/// The stalls of one direction of a simulated link that loses packets.
#[derive(Debug)]
pub(crate) struct LossyStream {
    rng: Rng,
    percent: u8,
    is_stalled: bool,
}

impl LossyStream {
    pub(crate) fn new(rng: Rng, percent: u8) -> Self {
        LossyStream { rng, percent, is_stalled: false }
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Ends a stall, or sends the next packet. Returns the time until the next step.
    pub(crate) fn step(&mut self) -> Duration {
        let stall = match self.is_stalled {
            true => Duration::ZERO,
            false => retransmission_delay(&mut self.rng, self.percent),
        };
        self.is_stalled = !stall.is_zero();
        stall.max(PACKET_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Rng, retransmission_delay};
    use std::collections::BTreeSet;

    #[test]
    fn the_share_of_delayed_packets_is_the_loss_and_timeouts_double() {
        let mut rng = Rng::from_seed(1);
        let delays: Vec<Duration> = (0..10_000).map(|_| retransmission_delay(&mut rng, 40)).collect();
        let delayed = delays.iter().filter(|delay| !delay.is_zero()).count();
        assert!((3_800..4_200).contains(&delayed), "{delayed}");
        let distinct: BTreeSet<u128> = delays.iter().map(Duration::as_millis).collect();
        assert_eq!(distinct, BTreeSet::from([0, 200, 600, 1_400, 3_000, 6_200]));
        assert!(retransmission_delay(&mut rng, 0).is_zero());
    }
}
