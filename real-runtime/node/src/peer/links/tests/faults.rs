//! The faults of one run. Each seed enables a random subset of the packet faults (swarm testing).

use super::checker::{Link, links};
use sans_io_sim::fault::{Fault as WorldFault, FaultId, ScheduledFault};
use sans_io_sim::rng::RandomRange;
use sans_io_sim::world::SimConfig;
use sans_io_sim::{Duration, Instant, Node, Rng};

/// The faults that a scenario allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultSet {
    All,
    /// Only [`LinkFault::Kill`] and [`LinkFault::PowerLoss`].
    Restarts,
}

/// A fault injected at one point in time.
#[derive(Clone, Copy, Debug)]
pub(super) enum LinkFault {
    /// The process ends, and its host closes its sockets.
    Kill,
    /// The host loses power without closing its sockets, so its peers keep half-open connections.
    PowerLoss,
    /// A connection is reset.
    Reset,
    /// A connection silently drops all packets from now on.
    BlackHole,
    /// One direction of a connection delivers nothing from now on, as on a path that drops large packets.
    OneWayBlackHole,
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
#[derive(Clone, Copy, Debug)]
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

/// One planned fault. It targets `link`, the first node of `link`, or a recent connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedFault {
    pub(super) fault: LinkFault,
    pub(super) link: Link,
    pub(super) at: Instant,
    pub(super) duration: Duration,
}

#[derive(Clone, Debug)]
pub(super) struct FaultPlan {
    pub(super) config: SimConfig,
    /// No fault has an effect on packets or processes after this time.
    pub(super) end: Instant,
    pub(super) packets: PacketFaults,
    /// The faults, indexed by their IDs in `config`.
    pub(super) injections: Vec<PlannedFault>,
}

impl FaultPlan {
    pub(super) fn draw(seed: u64, nodes: usize, set: FaultSet) -> Self {
        use LinkFault::{
            AddressChange, BlackHole, Duplicate, Kill, OneWayBlackHole, PowerLoss, Removal, Reset, Stall,
        };
        let rng = &mut Rng::from_seed(seed).fork("faults");
        let end = Instant::from_millis(rng.between(100, 10_000));
        let mut percent =
            |max| if set == FaultSet::All && rng.chance(1, 2) { rng.between(1, max) } else { 0 };
        let packets = PacketFaults {
            delay: percent(30),
            refuse: percent(50),
            reset: percent(15),
            black_hole: percent(15),
            lose_close: percent(100),
        };
        let kinds: &[LinkFault] = match set {
            FaultSet::All => &[
                Kill,
                PowerLoss,
                Reset,
                BlackHole,
                OneWayBlackHole,
                Stall,
                Duplicate,
                AddressChange,
                Removal,
            ],
            FaultSet::Restarts => &[Kill, PowerLoss],
        };
        let mut plan =
            FaultPlan { config: SimConfig::new(seed, nodes), end, packets, injections: Vec::new() };
        for _ in 0..rng.between(1, 8) {
            let (fault, link) = (*rng.pick(kinds), *rng.pick(&links(nodes)));
            let at = Instant::from_nanos(rng.between(1, end.as_nanos()));
            let duration = plan.duration(at, 5_000, rng);
            plan.injections.push(PlannedFault { fault, link, at, duration });
            plan.schedule(
                at,
                duration,
                match fault {
                    Kill => WorldFault::Kill(link.0),
                    PowerLoss => WorldFault::PowerLoss(link.0),
                    _ => WorldFault::Custom(format!("{fault:?} {link:?}")),
                },
            );
        }
        for node in (0..nodes).map(Node) {
            let starts_at = Instant::ZERO + plan.duration(Instant::ZERO, 1_000, rng);
            plan.schedule(starts_at, Duration::ZERO, WorldFault::Join(node));
        }
        let max = *rng.pick(&[100, 2_000, 20_000, 60_000]);
        plan.config.client_latency_us = RandomRange { min: *rng.pick(&[1, max / 2, max]), max };
        plan
    }

    /// Draws the duration of a fault that starts at `now`: usually short, and at most `max_ms`.
    pub(super) fn duration(&self, now: Instant, max_ms: u64, rng: &mut Rng) -> Duration {
        let max_us = 1_000 * max_ms / rng.pick(&[1, 1, 10, 100]);
        Duration::from_micros(rng.below(max_us)).min(self.end.saturating_since(now))
    }

    fn schedule(&mut self, at: Instant, duration: Duration, fault: WorldFault) {
        let faults = &mut self.config.faults;
        faults.push(ScheduledFault::new(FaultId(faults.len() as u32), at, duration, fault));
    }
}
