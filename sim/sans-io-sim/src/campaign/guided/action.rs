//! The actions of the nemesis. An action is one fault, or several faults that start together.

use crate::campaign::FaultClass;
use crate::fault::Fault;
use crate::host::Node;
use crate::rng::Rng;
use crate::time::{Duration, Instant};

/// The maximum injected latency that may still delay a message after all faults have ended.
const LATENCY_AFTER_HEAL_MS_MAX: u64 = 200;

/// The settings of the campaign and the run that restrict the nemesis.
pub(super) struct Limits {
    pub(super) nodes: usize,
    pub(super) classes: Vec<FaultClass>,
    pub(super) domains: Vec<Vec<Node>>,
    /// Whether faults may hit the first start of the nodes, at time zero.
    pub(super) in_first_start: bool,
    pub(super) period: Duration,
    pub(super) heal_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    KillGroup,
    PowerLoss,
    PowerLossGroup,
    Isolate,
    /// Blocks the link between the target node and one peer, in one or both directions.
    CutLink,
    /// Partitions a group of nodes that includes the target node from the other nodes.
    Partition,
    Reset,
    /// Resets the target node's links to all its peers.
    ResetAll,
    Clog,
    Latency,
    WallJump,
    ClockRate,
    FailSync,
    /// Any fault of the given class, with its parameters drawn as in unguided random search.
    Any(FaultClass),
}

/// Every fault action of the nemesis, with its fault class and its relative frequency.
const ACTIONS: [(Action, FaultClass, u64); 24] = [
    (Action::Kill, FaultClass::Kills, 10),
    (Action::KillGroup, FaultClass::Kills, 2),
    (Action::PowerLoss, FaultClass::PowerLoss, 6),
    (Action::PowerLossGroup, FaultClass::PowerLoss, 6),
    (Action::Isolate, FaultClass::Partitions, 4),
    (Action::CutLink, FaultClass::Partitions, 3),
    (Action::Partition, FaultClass::Partitions, 1),
    (Action::Reset, FaultClass::LostLinks, 3),
    (Action::ResetAll, FaultClass::LostLinks, 2),
    (Action::Clog, FaultClass::SlowLinks, 6),
    (Action::Latency, FaultClass::SlowLinks, 6),
    (Action::WallJump, FaultClass::Clocks, 1),
    (Action::FailSync, FaultClass::FailingDisks, 4),
    any(FaultClass::CrashesAtDisk, 2),
    any(FaultClass::Pauses, 4),
    any(FaultClass::SlowDisks, 2),
    any(FaultClass::FailingDisks, 1),
    any(FaultClass::FullDisks, 1),
    (Action::ClockRate, FaultClass::Clocks, 1),
    any(FaultClass::Partitions, 2),
    any(FaultClass::LostLinks, 1),
    any(FaultClass::SlowLinks, 1),
    any(FaultClass::BitRot, 2),
    any(FaultClass::WipedDisks, 2),
];

const fn any(class: FaultClass, weight: u64) -> (Action, FaultClass, u64) {
    (Action::Any(class), class, weight)
}

impl Limits {
    /// The actions that the campaign allows, each with its relative frequency.
    pub(super) fn actions(&self) -> Vec<(Action, u64)> {
        let allowed = ACTIONS.iter().filter(|(action, ..)| self.allows(*action));
        allowed.map(|(action, _, weight)| (*action, *weight)).collect()
    }

    pub(super) fn allows(&self, action: Action) -> bool {
        self.classes.contains(&action.class()) && (self.nodes > 1 || !action.class().needs_peers())
    }

    /// Nodes that fail together with `node`: its failure domain, a majority, or all nodes.
    fn group(&self, node: Node, rng: &mut Rng) -> Vec<Node> {
        let domains: Vec<_> = self.domains.iter().filter(|domain| domain.contains(&node)).collect();
        if !domains.is_empty() && rng.chance(1, 2) {
            return rng.pick(&domains).to_vec();
        }
        let mut group: Vec<Node> = self.others(node).collect();
        if rng.chance(1, 3) {
            while group.len() > self.nodes / 2 {
                group.remove(rng.index(group.len()));
            }
        }
        group.insert(0, node);
        group
    }

    pub(super) fn others(&self, node: Node) -> impl Iterator<Item = Node> + use<> {
        (0..self.nodes).map(Node).filter(move |other| *other != node)
    }
}

impl Action {
    fn class(self) -> FaultClass {
        ACTIONS.iter().find(|(action, ..)| *action == self).expect("the table has every action").1
    }

    /// Whether the action delays or drops messages while all processes keep their state.
    pub(super) fn delays_messages(self) -> bool {
        self.class().needs_peers() || self.class() == FaultClass::Pauses
    }

    /// Whether the fault has its full effect even with a duration of zero, as a kill or a link reset does.
    pub(super) fn is_instantaneous(self) -> bool {
        matches!(self.class(), FaultClass::Kills | FaultClass::PowerLoss)
            || matches!(self, Action::Reset | Action::ResetAll | Action::WallJump)
    }

    /// The faults of the action on `node`, or on its link to `peer`. They end at `end`.
    pub(super) fn faults(
        self,
        node: Node,
        peer: Node,
        end: Instant,
        limits: &Limits,
        rng: &mut Rng,
    ) -> Vec<Fault> {
        let fault = match self {
            Action::KillGroup => return limits.group(node, rng).into_iter().map(Fault::Kill).collect(),
            Action::PowerLossGroup => {
                return limits.group(node, rng).into_iter().map(Fault::PowerLoss).collect();
            }
            Action::ResetAll => return limits.others(node).map(|other| Fault::Reset(node, other)).collect(),
            Action::Kill => Fault::Kill(node),
            Action::PowerLoss => Fault::PowerLoss(node),
            Action::Isolate => Fault::Isolate(node),
            Action::CutLink => match rng.below(3) {
                0 => Fault::Block(node, peer),
                1 => Fault::Block(peer, node),
                _ => return vec![Fault::Block(node, peer), Fault::Block(peer, node)],
            },
            Action::Partition => {
                let group = limits.group(node, rng);
                let rest: Vec<Node> = limits.others(node).filter(|other| !group.contains(other)).collect();
                if rest.is_empty() { Fault::Isolate(node) } else { Fault::Partition(vec![group, rest]) }
            }
            Action::Reset => Fault::Reset(node, peer),
            Action::Clog => Fault::Clog(node),
            Action::Latency => {
                let (from, to) = if rng.chance(2, 3) { (node, peer) } else { (peer, node) };
                let until_heal = limits.heal_at.saturating_since(end).min(limits.period / 4);
                let max_ms = (until_heal.as_millis() as u64).max(LATENCY_AFTER_HEAL_MS_MAX);
                Fault::Latency { from, to, extra_ms: log_uniform(max_ms / 64, max_ms, rng) }
            }
            Action::WallJump => {
                let size_ms = log_uniform(700, 100_000, rng) as i64;
                Fault::WallJump { node, by_ms: if rng.chance(1, 3) { size_ms } else { -size_ms } }
            }
            Action::ClockRate => {
                let ppm = rng.between(150_000, 300_000) as i32;
                Fault::ClockRate { node, ppm: if rng.chance(1, 3) { ppm } else { -ppm } }
            }
            Action::FailSync => Fault::FailSync(node),
            Action::Any(class) => {
                // Move the drawn fault to `node` by swapping two node numbers, so its nodes stay distinct.
                let fault = class.draw(rng, limits.nodes);
                let first = fault.nodes()[0];
                fault.map_nodes(|named| match named {
                    _ if named == first => node,
                    _ if named == node => first,
                    _ => named,
                })
            }
        };
        vec![fault]
    }
}

/// A range of fault durations, relative to the fault period.
#[derive(Clone, Copy)]
pub(super) enum Length {
    /// A fault shorter than a typical timeout: 0.1 to 10 ms with the default fault period.
    Short,
    /// A fault that lasts up to a few timeouts: 30 to 250 ms with the default fault period.
    Medium,
    /// A fault that lasts 0.25 to 1 s with the default fault period.
    Long,
    /// A fault that lasts 1 to 4 s with the default fault period.
    VeryLong,
}

impl Length {
    pub(super) fn draw(action: Action, rng: &mut Rng) -> Self {
        let (short, very_long) = if action.is_instantaneous() { (8, 1) } else { (1, 3) };
        pick_weighted(
            &[(Length::Short, short), (Length::Medium, 4), (Length::Long, 4), (Length::VeryLong, very_long)],
            rng,
        )
    }

    pub(super) fn duration(self, period: Duration, rng: &mut Rng) -> Duration {
        let (min_divisor, max_divisor) = match self {
            Length::Short => (40_000, 400),
            Length::Medium => (128, 16),
            Length::Long => (16, 4),
            Length::VeryLong => (4, 1),
        };
        let period_us = u64::try_from(period.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(log_uniform(period_us / min_divisor, period_us / max_divisor, rng))
    }
}

/// One of `items`, with a probability that is proportional to its weight.
pub(super) fn pick_weighted<T: Copy>(items: &[(T, u64)], rng: &mut Rng) -> T {
    let mut rest = rng.below(items.iter().map(|(_, weight)| weight).sum());
    for (item, weight) in items {
        if rest < *weight {
            return *item;
        }
        rest -= weight;
    }
    unreachable!("the draw is below the sum of the weights")
}

/// A number in `low..=high`, with about the same probability for each power of two.
pub(super) fn log_uniform(low: u64, high: u64, rng: &mut Rng) -> u64 {
    let (low, high) = (low.max(1), high.max(low).max(1));
    let upper = high >> rng.below(u64::from((high / low).ilog2().max(1)));
    rng.between((upper / 2).max(low), upper)
}
