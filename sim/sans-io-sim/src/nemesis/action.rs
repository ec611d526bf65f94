//! The actions of the nemesis. An action is one fault, or several faults that start together.

use super::draw::{log_uniform, pick_weighted};
use crate::fault::Fault;
use crate::fault_class::FaultClass;
use crate::host::Node;
use crate::rng::Rng;
use crate::time::{Duration, Instant};

/// The maximum injected latency that may still delay a message after all faults have ended.
const LATENCY_AFTER_HEAL_MS_MAX: u64 = 200;

/// The faults that a system under test accepts, and its time scale.
pub struct Limits {
    pub nodes: usize,
    /// Groups of nodes that fail together.
    pub domains: Vec<Vec<Node>>,
    /// The allowed actions, each with its relative frequency.
    pub actions: Vec<(Action, u64)>,
    /// The shortest and the longest duration of each [`FaultDurationClass`].
    pub durations: [(Duration, Duration); 4],
    /// The relative frequency of each [`FaultDurationClass`], for crashes and resets, and for all other
    /// actions.
    pub length_weights: [[u64; 4]; 2],
    pub latency_max: Duration,
    /// No injection starts before this time.
    pub start_at: Instant,
    pub heal_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Kill,
    KillGroup,
    Stop,
    PowerLoss,
    PowerLossGroup,
    /// A group loses power at once, and restarts at different times. Nodes with unsynced writes return first,
    /// so that their disks determine which data survives.
    PowerLossStaggered,
    Isolate,
    /// Partitions the target node and one peer from the other nodes.
    IsolatePair,
    /// Blocks the link between the target node and one peer, in one or both directions.
    CutLink,
    /// Partitions a group of nodes that includes the target node from the other nodes.
    Partition,
    Reset,
    /// Resets the target node's links to all its peers.
    ResetAll,
    Clog,
    /// The target is paused, and after that receives nothing from its peers for a while. It thus serves its
    /// clients from an outdated view.
    ResumeOutdated,
    Latency,
    WallJump,
    ClockRate,
    FailSync,
    /// Any fault of the given class, with its parameters drawn as in unguided random search.
    Any(FaultClass),
    /// An action that the system under test defines and numbers.
    Custom {
        number: usize,
        is_outage: bool,
    },
}

/// The nodes that an action affects.
#[derive(Clone, Copy)]
pub(super) struct ActionTargets<'a> {
    pub(super) node: Node,
    /// An action on a link affects the link to this node.
    pub(super) peer: Node,
    /// The nodes with unsynced writes.
    pub(super) unsynced: &'a [Node],
}

/// A class of fault durations, relative to the timeouts of the system under test.
#[derive(Clone, Copy)]
pub enum FaultDurationClass {
    /// A few network round trips.
    Short,
    /// Up to about an election timeout.
    Medium,
    /// Long enough for an election.
    Long,
    /// Long enough for link timeouts and leases.
    VeryLong,
}

impl Limits {
    /// Draws a duration of the class `length`.
    pub fn duration(&self, length: FaultDurationClass, rng: &mut Rng) -> Duration {
        let (min, max) = self.durations[length as usize];
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(log_uniform(micros(min), micros(max), rng))
    }

    /// All nodes except `node`, in random order.
    pub fn shuffled_others(&self, node: Node, rng: &mut Rng) -> Vec<Node> {
        let mut others: Vec<Node> = self.others(node).collect();
        others.sort_by_cached_key(|_| rng.next_u64());
        others
    }

    pub(super) fn length(&self, action: Action, rng: &mut Rng) -> FaultDurationClass {
        let weights = self.length_weights[usize::from(!action.is_instantaneous())];
        let lengths = [
            FaultDurationClass::Short,
            FaultDurationClass::Medium,
            FaultDurationClass::Long,
            FaultDurationClass::VeryLong,
        ];
        pick_weighted(&lengths.map(|length| (length, weights[length as usize])), rng)
    }

    pub(super) fn allows(&self, action: Action) -> bool {
        self.actions.iter().any(|(allowed, _)| *allowed == action)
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

    fn others(&self, node: Node) -> impl Iterator<Item = Node> + use<> {
        (0..self.nodes).map(Node).filter(move |other| *other != node)
    }
}

impl Action {
    /// The class of the action's faults. `None` for a custom action.
    pub(crate) fn class(self) -> Option<FaultClass> {
        Some(match self {
            Action::Kill | Action::KillGroup | Action::Stop => FaultClass::Kills,
            Action::PowerLoss | Action::PowerLossGroup | Action::PowerLossStaggered => FaultClass::PowerLoss,
            Action::Isolate | Action::IsolatePair | Action::CutLink | Action::Partition => {
                FaultClass::Partitions
            }
            Action::Reset | Action::ResetAll => FaultClass::LostLinks,
            Action::Clog | Action::ResumeOutdated | Action::Latency => FaultClass::SlowLinks,
            Action::WallJump | Action::ClockRate => FaultClass::Clocks,
            Action::FailSync => FaultClass::FailingDisks,
            Action::Any(class) => class,
            Action::Custom { .. } => return None,
        })
    }

    /// Whether the action needs links between nodes.
    pub fn needs_peers(self) -> bool {
        self.class().is_some_and(FaultClass::needs_peers)
    }

    /// Whether the action delays or drops messages while all processes keep their state.
    pub(super) fn delays_messages(self) -> bool {
        self.needs_peers() || self.class() == Some(FaultClass::Pauses)
    }

    /// Whether the action takes a node or a link out of service while it lasts.
    pub(super) fn is_outage(self) -> bool {
        match self {
            Action::Custom { is_outage, .. } => is_outage,
            Action::Reset | Action::ResetAll | Action::Latency => false,
            _ => !matches!(self.class(), Some(FaultClass::SlowDisks | FaultClass::Clocks)),
        }
    }

    /// Whether the fault has its full effect even with a duration of zero, as a kill or a link reset does.
    pub(super) fn is_instantaneous(self) -> bool {
        matches!(self.class(), Some(FaultClass::Kills | FaultClass::PowerLoss))
            || matches!(self, Action::Reset | Action::ResetAll | Action::WallJump)
    }

    /// The faults of the action, which all start at `start`. Each has its duration, usually `duration`.
    pub(super) fn faults(
        self,
        ActionTargets { node, peer, unsynced }: ActionTargets<'_>,
        (start, duration): (Instant, Duration),
        limits: &Limits,
        rng: &mut Rng,
    ) -> Vec<(Fault, Duration)> {
        let faults = match self {
            Action::Kill => vec![Fault::Kill(node)],
            Action::KillGroup => limits.group(node, rng).into_iter().map(Fault::Kill).collect(),
            Action::Stop => vec![Fault::Stop(node)],
            Action::PowerLoss => vec![Fault::PowerLoss(node)],
            Action::PowerLossGroup => limits.group(node, rng).into_iter().map(Fault::PowerLoss).collect(),
            Action::PowerLossStaggered => return staggered_power_loss(node, unsynced, duration, limits, rng),
            Action::Isolate => vec![Fault::Isolate(node)],
            Action::IsolatePair => vec![partition(node, vec![node, peer], limits)],
            Action::CutLink => match rng.below(3) {
                0 => vec![Fault::Block(node, peer)],
                1 => vec![Fault::Block(peer, node)],
                _ => vec![Fault::Block(node, peer), Fault::Block(peer, node)],
            },
            Action::Partition => vec![partition(node, limits.group(node, rng), limits)],
            Action::Reset => vec![Fault::Reset(node, peer)],
            Action::ResetAll => limits.others(node).map(|other| Fault::Reset(node, other)).collect(),
            Action::Clog => vec![Fault::Clog(node)],
            Action::ResumeOutdated => {
                let pause = duration.max(limits.duration(FaultDurationClass::Long, rng) * 3 / 2);
                let clog = pause + limits.duration(FaultDurationClass::Medium, rng);
                return vec![(Fault::Pause(node), pause), (Fault::Clog(node), clog)];
            }
            Action::Latency => {
                let (from, to) = if rng.chance(2, 3) { (node, peer) } else { (peer, node) };
                let until_heal = limits.heal_at.saturating_since(start + duration).min(limits.latency_max);
                let max_ms = (until_heal.as_millis() as u64).max(LATENCY_AFTER_HEAL_MS_MAX);
                vec![Fault::Latency { from, to, extra_ms: log_uniform(max_ms / 64, max_ms, rng) }]
            }
            Action::WallJump => {
                let size_ms = log_uniform(700, 100_000, rng) as i64;
                vec![Fault::WallJump { node, by_ms: if rng.chance(1, 3) { size_ms } else { -size_ms } }]
            }
            Action::ClockRate => {
                let ppm = rng.between(150_000, 300_000) as i32;
                vec![Fault::ClockRate { node, ppm: if rng.chance(1, 3) { ppm } else { -ppm } }]
            }
            Action::FailSync => vec![Fault::FailSync(node)],
            Action::Any(class) => {
                // Move the drawn fault to `node` by swapping two node numbers, so its nodes stay distinct.
                let fault = class.draw(rng, limits.nodes);
                let first = fault.nodes()[0];
                vec![fault.map_nodes(|named| match named {
                    _ if named == first => node,
                    _ if named == node => first,
                    _ => named,
                })]
            }
            Action::Custom { .. } => {
                unreachable!("the system under test chooses the faults of its own actions")
            }
        };
        faults.into_iter().map(|fault| (fault, duration)).collect()
    }
}

/// Partitions `group`, which includes `node`, from the other nodes. If there are none, isolates `node`.
fn partition(node: Node, group: Vec<Node>, limits: &Limits) -> Fault {
    let rest: Vec<Node> = limits.others(node).filter(|other| !group.contains(other)).collect();
    if rest.is_empty() { Fault::Isolate(node) } else { Fault::Partition(vec![group, rest]) }
}

/// Half of the group restarts within `duration`. The other half usually waits until after an election.
fn staggered_power_loss(
    node: Node,
    unsynced: &[Node],
    duration: Duration,
    limits: &Limits,
    rng: &mut Rng,
) -> Vec<(Fault, Duration)> {
    let mut group = limits.group(node, rng);
    group.sort_by_cached_key(|node| (unsynced.contains(node), rng.next_u64()));
    let late = if !unsynced.is_empty() || rng.chance(1, 2) { group.len() / 2 } else { 0 };
    let (_, election) = limits.durations[FaultDurationClass::Long as usize];
    let outage = |(index, node)| {
        let early = duration.min(election) * rng.between(1, 8) as u32 / 8;
        (Fault::PowerLoss(node), if index < late { early + election } else { early })
    };
    group.into_iter().enumerate().map(outage).collect()
}
