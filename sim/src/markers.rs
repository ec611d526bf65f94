//! Implements the broker core's test hooks: counts the coverage markers that a run reaches, and decides when
//! a buggify point takes its rare path.

mod backlog_drops;
mod observer;

pub use observer::ProbeObserver;

use crate::scenario::FaultKind;
use backlog_drops::BacklogDrops;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::internal::markers::{BuggifyPoint, CoveredVariant, Marker, SimulationHooks};
use broker_core::internal::probe::ProbeEvent;
use broker_core::time::Instant;
use sans_io_sim::Rng;
use sans_io_sim::fault::FaultId;
use sans_io_sim::world::FaultPhase;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// How often a run reached each coverage marker and variant, and took the rare path at each buggify point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkerCounts {
    markers: Vec<u32>,
    buggified: Vec<u32>,
    variants: Vec<u32>,
}

impl MarkerCounts {
    /// How often the run reached `marker`.
    pub fn of_marker(&self, marker: Marker) -> u32 {
        self.markers[marker as usize]
    }

    /// How often the run took the rare path at `point`.
    pub fn of_buggify_point(&self, point: BuggifyPoint) -> u32 {
        self.buggified[point as usize]
    }

    /// How often the run reached the variant with this index in [`CoveredVariant::ALL`].
    pub fn of_variant(&self, index: usize) -> u32 {
        self.variants[index]
    }
}

impl Default for MarkerCounts {
    fn default() -> Self {
        MarkerCounts {
            markers: vec![0; Marker::ALL.len()],
            buggified: vec![0; BuggifyPoint::ALL.len()],
            variants: vec![0; CoveredVariant::ALL.len()],
        }
    }
}

/// An active [`FaultKind::Buggify`].
struct ActiveBuggifyPoint {
    point: BuggifyPoint,
    node: Option<NodeId>,
    one_in: u32,
    rng: Rng,
}

/// The test hooks (coverage markers, buggify points and trace events) that all nodes of one run share.
#[derive(Default)]
pub(crate) struct CoreHooks {
    /// The node whose code runs.
    node: Cell<Option<NodeId>>,
    /// The distinct coverage markers that the running node has reached since [`CoreHooks::enter`].
    latest: RefCell<Vec<Marker>>,
    reach: RefCell<MarkerCounts>,
    enabled: RefCell<BTreeMap<FaultId, ActiveBuggifyPoint>>,
    /// The message of the first internal consistency check that has failed in a broker core since
    /// [`CoreHooks::take_failed_audit`].
    failed_audit: RefCell<Option<String>>,
    /// The time of the event that the node is handling.
    now: Cell<Instant>,
    backlog_drops: RefCell<BacklogDrops>,
    /// Receives the nodes' trace events. Set only while a failed run is replayed to explain the failure.
    observer: Option<Rc<RefCell<dyn ProbeObserver>>>,
}

impl CoreHooks {
    pub(crate) fn with_observer(observer: Rc<RefCell<dyn ProbeObserver>>) -> Self {
        CoreHooks { observer: Some(observer), ..CoreHooks::default() }
    }

    /// One `Event::Dropped` for each message on disk that `event` of `node` counts.
    pub(crate) fn name_drops(&self, node: NodeId, event: &Event) -> Vec<Event> {
        self.backlog_drops.borrow_mut().take(node, event)
    }

    pub(crate) fn on_start(&self, node: NodeId) {
        self.backlog_drops.borrow_mut().on_start(node);
        self.observer.iter().for_each(|observer| observer.borrow_mut().on_start(node));
    }

    /// Attributes the coverage markers and buggify points that are reached from now on to `node`, and gives
    /// trace events (probes) the timestamp `now`.
    pub(crate) fn enter(&self, node: NodeId, now: Instant) {
        self.node.set(Some(node));
        self.now.set(now);
        self.latest.borrow_mut().clear();
    }

    pub(crate) fn take_latest(&self) -> Vec<Marker> {
        self.latest.take()
    }

    pub(crate) fn take_failed_audit(&self) -> Option<String> {
        self.failed_audit.take()
    }

    pub(crate) fn take_reach(&self) -> MarkerCounts {
        self.reach.take()
    }

    /// Adds the variants that a second run, such as the restore of a backup, has reached.
    pub(crate) fn add_variants(&self, other: &MarkerCounts) {
        let mut reach = self.reach.borrow_mut();
        reach.variants.iter_mut().zip(&other.variants).for_each(|(count, more)| *count += more);
    }

    /// Enables a buggify point when its fault starts, and disables it when the fault ends. Ignores other
    /// faults.
    pub(crate) fn on_fault(&self, id: FaultId, kind: &FaultKind, phase: FaultPhase, seed: u64, now: Instant) {
        let FaultKind::Buggify { point, node, one_in } = *kind else { return };
        if phase == FaultPhase::Started {
            // The random stream does not depend on the fault's id, which a shrinker may change.
            let rng = Rng::from_seed(seed).fork(&format!("{} {}", point.name(), now.as_nanos()));
            self.enabled.borrow_mut().insert(id, ActiveBuggifyPoint { point, node, one_in, rng });
        } else {
            self.enabled.borrow_mut().remove(&id);
        }
    }

    pub(crate) fn reseed(&self, seed: u64) {
        for enabled in self.enabled.borrow_mut().values_mut() {
            enabled.rng = Rng::from_seed(enabled.rng.next_u64() ^ seed);
        }
    }
}

impl SimulationHooks for CoreHooks {
    fn reach(&self, marker: Marker) {
        self.reach.borrow_mut().markers[marker as usize] += 1;
        let mut latest = self.latest.borrow_mut();
        if !latest.contains(&marker) {
            latest.push(marker);
        }
    }

    fn reach_variant(&self, index: usize) {
        self.reach.borrow_mut().variants[index] += 1;
    }

    fn buggify(&self, point: BuggifyPoint) -> bool {
        let is_taken = self.enabled.borrow_mut().values_mut().any(|enabled| {
            enabled.point == point
                && (enabled.node.is_none() || enabled.node == self.node.get())
                && enabled.rng.chance(1, enabled.one_in.max(1).into())
        });
        self.reach.borrow_mut().buggified[point as usize] += u32::from(is_taken);
        is_taken
    }

    fn is_recording(&self) -> bool {
        self.observer.is_some()
    }

    fn record(&self, probe: Box<dyn Any>) {
        if let Some((observer, node)) = self.observer.as_ref().zip(self.node.get()) {
            let probe = probe.downcast::<ProbeEvent>().expect("the macro `probe!` reports only this type");
            observer.borrow_mut().on_probe(self.now.get(), node, *probe);
        }
    }

    fn record_state(&self, state: &dyn Any) {
        if let Some((observer, node)) = self.observer.as_ref().zip(self.node.get()) {
            let state = state.downcast_ref().expect("the macro `probe!` shows only the states of shards");
            observer.borrow_mut().on_state(self.now.get(), node, state);
        }
    }

    fn record_backlog(&self, probe: Box<dyn Any>) {
        if let Some(node) = self.node.get() {
            let probe = probe.downcast().expect("the macro `probe!` reports only this type");
            self.backlog_drops.borrow_mut().on_probe(node, *probe);
        }
    }

    fn fail_audit(&self, problem: String) {
        let subject = self.node.get().map_or_else(|| "a node".to_owned(), |node| format!("node {node}"));
        self.failed_audit.borrow_mut().get_or_insert_with(|| format!("{subject} {problem}"));
    }
}
