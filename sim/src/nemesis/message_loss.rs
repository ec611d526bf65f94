//! Injects the loss of the peer messages (frames) that a node sends right after a chosen event.
//!
//! A link is reliable, so a frame is lost only if it is in flight when its link or its sender fails. A
//! single fault seldom does that, because frames are in flight for less than a millisecond. The plans here
//! hold frames back first. Both ends then have different views, which they must reconcile.

use super::action::{Length, Targets};
use super::recovery::Planned;
use super::site::{CREDIT_MAX, Site};
use crate::scenario::{FaultKind, Scenario};
use broker_core::internal::markers::Marker;
use broker_core::time::{Duration, Instant};
use sans_io_sim::Rng;

/// The maximum number of frame losses that one run injects.
const PLANS_MAX: u64 = 12;
/// The pause after an injected loss, in which the links reconnect and the nodes resend.
const PAUSE: Duration = Duration::from_millis(300);
/// Delayed frames are discarded this long before their delay would end.
const MARGIN: Duration = Duration::from_micros(100);

/// Decides when to inject a loss of peer messages. It has its own random stream and limit on injections.
pub(super) struct MessageLoss {
    rng: Rng,
    /// Roughly the number of injected losses in a run.
    rate: u64,
    budget: u64,
    paused_until: Instant,
}

impl MessageLoss {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut rng = Rng::from_seed(scenario.seed).fork("message loss");
        let rate = *rng.pick(&[0, 0, 2, 8]);
        let applies = scenario.has_leaders() && scenario.nodes_have_links();
        MessageLoss { rng, rate, budget: if applies { PLANS_MAX } else { 0 }, paused_until: Instant::ZERO }
    }

    /// Randomly decides whether to inject a frame loss at an event of the kind `site`. The probability grows
    /// with `credit / scale`, where `credit` is higher for kinds of event that have not occurred recently.
    pub(super) fn is_due(&mut self, now: Instant, site: Site, credit: u64, scale: u64) -> bool {
        if self.budget == 0 || now < self.paused_until {
            return false;
        }
        if changes_quorum(site) {
            return self.rng.chance(credit, 2 * CREDIT_MAX);
        }
        self.rate > 0 && self.rng.chance((self.rate * credit).min(scale), scale)
    }

    /// The faults that cause one frame loss, which starts at `now`.
    pub(super) fn plan(&mut self, now: Instant, site: Site, targets: &Targets) -> Vec<Planned> {
        let plan = if changes_quorum(site) || self.rng.chance(1, 6) {
            crash_after_partial_send(targets, &mut self.rng)
        } else {
            reset_after_send(targets, &mut self.rng)
        };
        let length = plan.iter().map(|(delay, _, duration)| *delay + *duration).max();
        self.paused_until = now + length.unwrap_or_default() + PAUSE;
        self.budget -= 1;
        plan
    }
}

/// Whether this event proposes a Raft membership change, so replicas which miss the next frames disagree
/// with the others about the quorum.
fn changes_quorum(site: Site) -> bool {
    site == Site::Marker(Marker::ConfigurationProposed)
}

/// Delays frames in one direction, on the link to one peer or on all links of the node, and then resets these
/// links. The other direction works meanwhile, so requests take effect while their responses are lost.
fn reset_after_send(targets: &Targets, rng: &mut Rng) -> Vec<Planned> {
    let duration = if rng.chance(1, 3) { Length::RoundTrips } else { Length::Ticks }.duration(rng);
    let (count, is_outbound) = (*rng.pick(&[1, targets.others.len()]), rng.chance(1, 2));
    let links = targets.others.iter().take(count).map(|peer| match is_outbound {
        true => (targets.node, *peer),
        false => (*peer, targets.node),
    });
    let faults = links.flat_map(|(from, to)| {
        [
            (Duration::ZERO, FaultKind::PeerBlock { from, to }, duration + MARGIN),
            (duration, FaultKind::PeerReset { a: from, b: to }, Duration::ZERO),
        ]
    });
    faults.collect()
}

/// Lets the node's frames reach only some peers, and then crashes the node until the others have held an
/// election.
fn crash_after_partial_send(targets: &Targets, rng: &mut Rng) -> Vec<Planned> {
    let (node, duration) = (targets.node, Length::Ticks.duration(rng) / 2);
    let count = 1 + usize::from(targets.others.len() > 3 && rng.chance(1, 2));
    let faults = targets.others.iter().take(count).flat_map(|&to| {
        [
            (Duration::ZERO, FaultKind::PeerBlock { from: node, to }, duration + MARGIN),
            (duration, FaultKind::PeerReset { a: node, b: to }, Duration::ZERO),
        ]
    });
    faults.chain([(duration, FaultKind::Kill { node }, Length::Election.duration(rng))]).collect()
}

#[cfg(test)]
mod tests {
    use super::{FaultKind, Instant, Marker, MessageLoss, Scenario, Site, Targets};
    use crate::history::ClientNo;
    use broker_core::ids::NodeId;

    #[test]
    fn every_blocked_link_is_reset_before_it_releases_its_frames() {
        let targets = Targets { node: NodeId(1), others: (2..=5).map(NodeId).collect(), client: ClientNo(0) };
        for seed in 0..50 {
            for site in [Site::Written, Site::Marker(Marker::ConfigurationProposed)] {
                let mut loss = MessageLoss::new(&Scenario::cluster("loss", seed, 5, 1, 3));
                let plan = loss.plan(Instant::ZERO, site, &targets);
                assert!(matches!(plan[0].1, FaultKind::PeerBlock { .. }), "{plan:?}");
                for (_, kind, duration) in &plan {
                    let FaultKind::PeerBlock { from: a, to: b } = *kind else { continue };
                    let reset = FaultKind::PeerReset { a, b };
                    assert!(plan.iter().any(|(at, kind, _)| *kind == reset && at < duration), "{plan:?}");
                }
            }
        }
    }
}
