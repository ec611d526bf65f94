//! When a fault starts, and how long it lasts.

use super::{Fault, FaultId, FaultPoint, InlineLabel, PointKind};
use crate::host::Node;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// A fault with its start condition and its duration. It ends early if the run's fault period ends first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduledFault {
    /// Identifies the fault in the history. It must be unique within a run.
    pub id: FaultId,
    /// The start condition.
    pub trigger: FaultTrigger,
    /// The time from start to end.
    pub duration: Duration,
    /// The fault.
    pub fault: Fault,
    /// Whether starting this fault ends all earlier faults that also have this flag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
}

impl ScheduledFault {
    /// Schedules `fault`.
    pub fn new(id: FaultId, trigger: impl Into<FaultTrigger>, duration: Duration, fault: Fault) -> Self {
        ScheduledFault { id, trigger: trigger.into(), duration, fault, exclusive: false }
    }
}

/// The start condition of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FaultTrigger {
    /// The fault starts at this simulated time.
    At(Instant),
    /// The fault starts when the run reaches a matching injection point, such as a sync or a send. If the run
    /// reaches none, the fault does not happen.
    On(PointTrigger),
}

impl From<Instant> for FaultTrigger {
    fn from(at: Instant) -> Self {
        FaultTrigger::At(at)
    }
}

impl From<PointTrigger> for FaultTrigger {
    fn from(trigger: PointTrigger) -> Self {
        FaultTrigger::On(trigger)
    }
}

/// Selects one occurrence of an injection point.
///
/// Without a delay, a kill or power loss of the node at the point interrupts that node's code: its
/// later disk calls fail and its later outputs are dropped. Every other fault starts when the node has
/// finished its current input.
///
/// ```
/// use sans_io_sim::fault::{PointKind, PointTrigger};
///
/// // The third sync of the file `log`, on whichever node makes that call.
/// let trigger = PointTrigger::new(PointKind::DiskSync).label("log").skip(2).relative();
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PointTrigger {
    /// The kind of injection point that fires the trigger.
    pub kind: PointKind,
    /// The label that the injection point must have. `None` matches every label.
    pub label: Option<InlineLabel>,
    /// The node that must reach the injection point. `None` matches every node.
    pub node: Option<Node>,
    /// Injection points before this time do not fire the trigger.
    pub not_before: Instant,
    /// The number of matching injection points to skip before the trigger fires.
    pub skip: u32,
    /// The time from the injection point to the start of the fault.
    pub delay: Duration,
    /// Whether the fault's node numbers are relative: 0 is the node that reached the injection point, 1 is
    /// the other end of that message or link if there is one, and the remaining nodes follow.
    pub relative: bool,
}

impl PointTrigger {
    /// A trigger that fires at the first injection point of this kind.
    pub fn new(kind: PointKind) -> Self {
        let (not_before, delay) = (Instant::ZERO, Duration::ZERO);
        PointTrigger { kind, label: None, node: None, not_before, skip: 0, delay, relative: false }
    }

    /// Builds a trigger that fires at the injection `point` that a recorded run reached at time `at`.
    /// `earlier` lists that run's preceding points. The trigger is armed halfway between the previous
    /// matching point and `at`, so that it tolerates small shifts in timing.
    pub(crate) fn pinned(at: Instant, point: &FaultPoint, earlier: &[(Instant, FaultPoint)]) -> Self {
        let trigger = PointTrigger::new(point.kind).label(point.label).node(point.node);
        let mut similar =
            earlier.iter().rev().filter(|(at, point)| trigger.matches(*at, point)).map(|(at, _)| *at);
        let skip = similar.clone().take_while(|other| *other == at).count();
        let not_before =
            similar.nth(skip).map_or(0, |previous| (previous.as_nanos() + at.as_nanos()).div_ceil(2));
        trigger.not_before(Instant::from_nanos(not_before)).skip(skip as u32)
    }

    /// Matches only injection points with this label.
    #[must_use]
    pub fn label(self, label: impl Into<InlineLabel>) -> Self {
        PointTrigger { label: Some(label.into()), ..self }
    }

    /// Matches only injection points at this node.
    #[must_use]
    pub fn node(self, node: Node) -> Self {
        PointTrigger { node: Some(node), ..self }
    }

    /// Ignores injection points before `at`.
    #[must_use]
    pub fn not_before(self, at: Instant) -> Self {
        PointTrigger { not_before: at, ..self }
    }

    /// Skips the first `count` matching injection points.
    #[must_use]
    pub fn skip(self, count: u32) -> Self {
        PointTrigger { skip: count, ..self }
    }

    /// Starts the fault `delay` after the injection point.
    #[must_use]
    pub fn delay(self, delay: Duration) -> Self {
        PointTrigger { delay, ..self }
    }

    /// Makes the fault's node numbers relative to the injection point: 0 is the node that reached it.
    #[must_use]
    pub fn relative(self) -> Self {
        PointTrigger { relative: true, ..self }
    }

    /// Whether the injection `point`, reached at time `at`, passes this trigger's filters.
    pub fn matches(&self, at: Instant, point: &FaultPoint) -> bool {
        self.kind == point.kind
            && at >= self.not_before
            && self.node.is_none_or(|node| node == point.node)
            && self.label.is_none_or(|label| label == point.label)
    }
}
