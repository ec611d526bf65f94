//! Injects the loss of the messages that a node sends right after an injection point.
//!
//! A link is reliable, so a message is lost only if it is in flight when its link or its sender fails. A
//! single fault seldom does that, because messages are in flight for less than a millisecond. The plans here
//! hold messages back first. Both ends then have different views, which they must reconcile.

use super::action::{FaultDurationClass, Limits};
use super::point::{FaultInjection, InjectionPointVisit, VulnerableMoment};
use super::site_budgets::{InjectionSiteHit, ONE};
use crate::fault::Fault;
use crate::host::Node;
use crate::rng::Rng;
use crate::time::{Duration, Instant};

/// The maximum number of losses that one run injects.
const PLANS_MAX: u64 = 12;
/// The pause after an injected loss, in which the links reconnect and the nodes resend.
const PAUSE: Duration = Duration::from_millis(300);
/// Delayed messages are discarded this long before their delay would end.
const MARGIN: Duration = Duration::from_micros(100);

/// Decides when to inject a loss of messages. It has its own random stream and limit on injections.
pub(super) struct MessageLoss {
    rng: Rng,
    /// Roughly the number of injected losses in a run.
    rate: u64,
    budget: u64,
    paused_until: Instant,
}

impl MessageLoss {
    pub(super) fn new(mut rng: Rng) -> Self {
        let rate = *rng.pick(&[0, 0, 2, 8]);
        MessageLoss { rng, rate, budget: PLANS_MAX, paused_until: Instant::ZERO }
    }

    /// Randomly decides whether to inject a loss at `visit`, whose site is one of `sites`.
    pub(super) fn is_due(
        &mut self,
        visit: &InjectionPointVisit<'_>,
        hit: InjectionSiteHit,
        sites: u64,
    ) -> bool {
        let (rate, sites) =
            if visit.hazard == Some(VulnerableMoment::QuorumChange) { (1, 2) } else { (self.rate, sites) };
        self.budget > 0 && visit.at >= self.paused_until && self.rng.chance(rate * hit.tokens, sites * ONE)
    }

    /// The faults that cause one loss, usually on the link to the peer of `visit`.
    pub(super) fn plan(&mut self, visit: &InjectionPointVisit<'_>, limits: &Limits) -> Vec<FaultInjection> {
        let (node, rng) = (visit.node, &mut self.rng);
        let mut peers = limits.shuffled_others(node, rng);
        if rng.chance(4, 5) {
            peers.sort_by_key(|peer| Some(*peer) != visit.peer);
        }
        let plan: Vec<FaultInjection> = if visit.hazard == Some(VulnerableMoment::QuorumChange)
            || rng.chance(1, 6)
        {
            // The node's messages reach only some peers. It then crashes until the others have held an
            // election.
            let hold = limits.duration(FaultDurationClass::Medium, rng) / 2;
            peers.truncate(1 + usize::from(peers.len() > 3 && rng.chance(1, 2)));
            let crash = injection(hold, limits.duration(FaultDurationClass::Long, rng), Fault::Kill(node));
            peers.iter().flat_map(|peer| hold_and_reset(node, *peer, hold)).chain([crash]).collect()
        } else {
            // The other direction works meanwhile, so requests take effect while their responses are lost.
            let hold = limits.duration(
                if rng.chance(1, 3) { FaultDurationClass::Short } else { FaultDurationClass::Medium },
                rng,
            );
            peers.truncate(*rng.pick(&[1, peers.len()]));
            let is_outbound = rng.chance(1, 2);
            let links = peers.iter().map(|peer| if is_outbound { (node, *peer) } else { (*peer, node) });
            links.flat_map(|(from, to)| hold_and_reset(from, to, hold)).collect()
        };
        let length = plan.iter().map(|injection| injection.delay + injection.duration).max();
        self.paused_until = visit.at + length.unwrap_or_default() + PAUSE;
        self.budget -= 1;
        plan
    }
}

fn hold_and_reset(from: Node, to: Node, hold: Duration) -> [FaultInjection; 2] {
    [
        injection(Duration::ZERO, hold + MARGIN, Fault::Block(from, to)),
        injection(hold, Duration::ZERO, Fault::Reset(from, to)),
    ]
}

/// A fault that starts `delay` after the node's handler has finished.
fn injection(delay: Duration, duration: Duration, fault: Fault) -> FaultInjection {
    FaultInjection { delay: delay + Duration::from_nanos(1), duration, exclusive: false, fault }
}
