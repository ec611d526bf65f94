//! Matches the injection points of a run against the triggers of its faults.

use crate::disk::{Disk, DiskOperation, ObserverGuard};
use crate::fault::{
    Fault, FaultId, FaultPoint, FaultTrigger, InlineLabel, PointKind, PointTrigger, ScheduledFault,
};
use crate::host::Node;
use crate::nemesis::FaultInjection;
use crate::time::{Duration, Instant};
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

/// A handle for reporting events at which a fault can be injected. Its clones share their state.
#[derive(Clone, Debug)]
pub struct FaultPointReporter {
    /// The shared trigger state. `None` if no fault waits for an injection point and none are recorded.
    state: Option<Rc<RefCell<FaultTriggers>>>,
}

#[derive(Debug)]
struct FaultTriggers {
    now: Instant,
    nodes: usize,
    armed: Vec<ArmedFault>,
    fired: Vec<FiredFault>,
    /// The nodes that triggered faults have crashed during the current event, and whether each loses power.
    interrupted: Vec<(Node, bool)>,
    points: Option<Vec<(Instant, FaultPoint)>>,
    /// Whether injection points can trigger faults. False once the fault period has ended.
    enabled: bool,
    online: Option<OnlineInjector>,
}

/// Chooses faults while a run proceeds.
pub(crate) trait FaultInjector {
    /// Returns the faults to inject now that the run has reached the injection `point`.
    fn at_point(&mut self, at: Instant, point: &FaultPoint) -> Vec<FaultInjection>;
}

/// An injector, with the faults that it has added to the schedule.
struct OnlineInjector {
    injector: Rc<RefCell<dyn FaultInjector>>,
    /// The schedule index of the first fault that the injector added. It is also that fault's id.
    first_index: usize,
    added: Vec<ScheduledFault>,
}

impl fmt::Debug for OnlineInjector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Online").field("added", &self.added).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct ArmedFault {
    index: usize,
    trigger: PointTrigger,
    fault: Fault,
}

/// A fault whose trigger has fired.
#[derive(Debug)]
pub(super) struct FiredFault {
    /// The index of the fault in the schedule.
    pub(super) index: usize,
    pub(super) starts_at: Instant,
    /// The fault with absolute node numbers.
    pub(super) fault: Fault,
}

impl FaultPointReporter {
    pub(super) fn new(faults: &[ScheduledFault], nodes: usize, keep_points: bool) -> Self {
        let armed = faults.iter().enumerate().filter_map(|(index, scheduled)| match &scheduled.trigger {
            FaultTrigger::On(trigger) => {
                Some(ArmedFault { index, trigger: trigger.clone(), fault: scheduled.fault.clone() })
            }
            FaultTrigger::At(_) => None,
        });
        let triggers = FaultTriggers {
            now: Instant::ZERO,
            nodes,
            armed: armed.collect(),
            fired: Vec::new(),
            interrupted: Vec::new(),
            points: keep_points.then(Vec::new),
            enabled: true,
            online: None,
        };
        let is_needed = keep_points || !triggers.armed.is_empty();
        FaultPointReporter { state: is_needed.then(|| Rc::new(RefCell::new(triggers))) }
    }

    /// Whether reporting an injection point can have an effect. If not, a caller need not build its label.
    pub fn is_enabled(&self) -> bool {
        self.with(|triggers| triggers.enabled).unwrap_or(false)
    }

    /// Reports an injection point that is reached outside a node's code, or after that code has finished.
    pub fn reach(&self, point: FaultPoint) {
        self.with(|triggers| triggers.reach(point, false));
    }

    /// Reports an injection point that is reached inside a node's code. If a triggered fault kills the node
    /// here, `disk` fails every further call, and [`Disk::is_crashed`] tells the system to drop the node's
    /// further outputs.
    pub fn reach_in_process(&self, point: FaultPoint, disk: &Disk) {
        if !disk.is_crashed() && self.with(|triggers| triggers.reach(point, true)) == Some(true) {
            disk.crash();
        }
    }

    /// Postpones the faults that the current event has triggered by `time`, which the node spent on that
    /// event.
    pub fn delay_triggered(&self, time: Duration) {
        self.with(|triggers| {
            triggers.fired.iter_mut().for_each(|fired| fired.starts_at = fired.starts_at + time);
        });
    }

    /// Reports the calls on a node's disk as injection points, until the result is dropped.
    pub(super) fn watch_disk(&self, node: Node, disk: &Disk) -> Option<ObserverGuard> {
        let state = self.state.clone()?;
        Some(disk.observe(move |operation, file| {
            let kind = match operation {
                DiskOperation::Write => PointKind::DiskWrite,
                DiskOperation::Sync => PointKind::DiskSync,
                DiskOperation::Rename => PointKind::DiskRename,
            };
            state.borrow_mut().reach(FaultPoint::new(kind, InlineLabel::of_file(file), node), true)
        }))
    }

    /// Lets `injector` add faults to a schedule whose faults have the ids `0..scheduled`. The run must have
    /// `SimConfig::keep_points` set.
    pub(crate) fn set_injector(&self, injector: Rc<RefCell<dyn FaultInjector>>, scheduled: usize) {
        let online = OnlineInjector { injector, first_index: scheduled, added: Vec::new() };
        self.with(|triggers| triggers.online = Some(online)).expect("an injector requires `keep_points`");
    }

    /// The faults that the injector added, from index `from` of the schedule on. Scheduling them in advance
    /// reproduces this run.
    pub(crate) fn injected(&self, from: usize) -> Vec<ScheduledFault> {
        let added = |online: &OnlineInjector| online.added[from - online.first_index..].to_vec();
        self.with(|triggers| triggers.online.as_ref().map(added)).flatten().unwrap_or_default()
    }

    pub(super) fn set_time(&self, now: Instant) {
        self.with(|triggers| (triggers.now, triggers.interrupted) = (now, Vec::new()));
    }

    pub(super) fn disable(&self) {
        self.with(|triggers| triggers.enabled = false);
    }

    pub(super) fn take_fired(&self) -> Vec<FiredFault> {
        self.with(|triggers| std::mem::take(&mut triggers.fired)).unwrap_or_default()
    }

    /// `Some` if a triggered fault crashed `node` during the current event, with `true` for a power loss.
    pub(super) fn interruption(&self, node: Node) -> Option<bool> {
        self.with(|triggers| {
            triggers.interrupted.iter().find_map(|(of, power)| (*of == node).then_some(*power))
        })?
    }

    pub(super) fn take_points(&self) -> Vec<(Instant, FaultPoint)> {
        self.with(|triggers| triggers.points.take()).flatten().unwrap_or_default()
    }

    #[inline]
    fn with<T>(&self, action: impl FnOnce(&mut FaultTriggers) -> T) -> Option<T> {
        self.state.as_ref().map(|state| action(&mut state.borrow_mut()))
    }
}

impl FaultTriggers {
    /// Fires the triggers that match the injection `point`. Returns whether a triggered fault crashes the
    /// node in the middle of its handler.
    fn reach(&mut self, point: FaultPoint, in_process: bool) -> bool {
        if !self.enabled {
            return false;
        }
        let now = self.now;
        self.arm_injections(&point);
        if let Some(points) = &mut self.points {
            points.push((now, point));
        }
        let fires = |armed: &mut ArmedFault| {
            if !armed.trigger.matches(now, &point) {
                return false;
            }
            let is_due = armed.trigger.skip == 0;
            armed.trigger.skip = armed.trigger.skip.saturating_sub(1);
            is_due
        };
        let mut interrupts = false;
        for ArmedFault { index, trigger, fault } in self.armed.extract_if(.., fires) {
            let fault = if trigger.relative { resolve(fault, &point, self.nodes) } else { fault };
            let crashes_here = trigger.delay.is_zero() && fault.node() == Some(point.node);
            if let Some(power) = fault.effects().down.filter(|_| in_process && crashes_here) {
                self.interrupted.push((point.node, power));
                interrupts = true;
            }
            self.fired.push(FiredFault { index, starts_at: now + trigger.delay, fault });
        }
        interrupts
    }

    /// Asks the injector which faults to start at the injection `point`, and arms a trigger for each.
    fn arm_injections(&mut self, point: &FaultPoint) {
        let (Some(online), Some(earlier)) = (&mut self.online, &self.points) else { return };
        for FaultInjection { delay, duration, exclusive, fault } in
            online.injector.borrow_mut().at_point(self.now, point)
        {
            let trigger = PointTrigger::new(point.kind).label(point.label).node(point.node).delay(delay);
            let index = online.first_index + online.added.len();
            let id = FaultId(u32::try_from(index).expect("a run has fewer than 2^32 faults"));
            let exact = PointTrigger::pinned(self.now, point, earlier).delay(delay);
            online.added.push(ScheduledFault {
                exclusive,
                ..ScheduledFault::new(id, exact, duration, fault.clone())
            });
            self.armed.push(ArmedFault { index, trigger, fault });
        }
    }
}

/// Makes the node numbers of `fault` absolute. On input, 0 is the node that reached the injection `point`.
fn resolve(fault: Fault, point: &FaultPoint, nodes: usize) -> Fault {
    let peer = point.peer.filter(|peer| *peer != point.node && peer.0 < nodes);
    let others =
        (1..nodes).map(|offset| Node((point.node.0 + offset) % nodes)).filter(|node| Some(*node) != peer);
    let order: Vec<Node> = [point.node].into_iter().chain(peer).chain(others).collect();
    fault.map_nodes(|node| order[node.0])
}
