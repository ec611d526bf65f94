//! The faults of one run. Each seed enables a random subset of the packet faults (swarm testing).

use sans_io_sim::{Duration, Instant, Rng};

/// The faults that a scenario allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultSet {
    All,
    /// Only [`Fault::Kill`] and [`Fault::PowerLoss`].
    Restarts,
}

/// A fault injected at one point in time.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// The process ends, and its host closes its sockets.
    Kill,
    /// The host loses power without closing its sockets, so its peers keep half-open connections.
    PowerLoss,
    /// A connection is reset.
    Reset,
    /// A connection silently drops all packets from now on.
    BlackHole,
    /// All packets from one node to another are delayed until the stall ends.
    Stall,
    /// The handshake of an earlier connection is replayed on a new one.
    Duplicate,
    /// A node learns another address of a member.
    AddressChange,
    /// A node removes a member, and adds it again later.
    Removal,
}

/// The chance of each fault for one packet, in percent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PacketFaults {
    /// The chance that a packet is delayed. The delay can exceed the handshake timeout, so a later
    /// connection can be established before an earlier one.
    pub(super) delay: u64,
    pub(super) refuse: u64,
    pub(super) reset: u64,
    pub(super) black_hole: u64,
    /// The chance that a FIN or reset is lost, which leaves the other end half open.
    pub(super) lose_close: u64,
}

#[derive(Debug)]
pub(super) struct FaultPlan {
    /// No fault has an effect on packets or processes after this time.
    pub(super) end: Instant,
    pub(super) packets: PacketFaults,
    pub(super) faults: Vec<(Instant, Fault)>,
}

impl FaultPlan {
    pub(super) fn draw(set: FaultSet, rng: &mut Rng) -> Self {
        use Fault::{AddressChange, BlackHole, Duplicate, Kill, PowerLoss, Removal, Reset, Stall};
        let end_ms = rng.between(100, 10_000);
        let mut percent =
            |max| if set == FaultSet::All && rng.chance(1, 2) { rng.between(1, max) } else { 0 };
        let packets = PacketFaults {
            delay: percent(30),
            refuse: percent(50),
            reset: percent(15),
            black_hole: percent(15),
            lose_close: percent(100),
        };
        let kinds: &[Fault] = match set {
            FaultSet::All => &[Kill, PowerLoss, Reset, BlackHole, Stall, Duplicate, AddressChange, Removal],
            FaultSet::Restarts => &[Kill, PowerLoss],
        };
        let count = rng.between(1, 8);
        let faults =
            (0..count).map(|_| (Instant::from_millis(rng.below(end_ms)), *rng.pick(kinds))).collect();
        FaultPlan { end: Instant::from_millis(end_ms), packets, faults }
    }

    /// Draws the duration of a fault that starts at `now`: usually short, and at most `max_ms`.
    pub(super) fn duration(&self, now: Instant, max_ms: u64, rng: &mut Rng) -> Duration {
        let max_us = 1_000 * max_ms / rng.pick(&[1, 1, 10, 100]);
        Duration::from_micros(rng.below(max_us)).min(self.end.saturating_since(now))
    }
}
