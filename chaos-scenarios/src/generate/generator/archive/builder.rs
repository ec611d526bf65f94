//! The archive's workload under construction, with the helpers that its ingredients share.

use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use sim::scenario::{ArchiveCommand, FaultKind, RandomRange, Scenario, Threshold};

/// The topics of the sensors. None is deep enough to change the scenario's shard key.
pub(crate) const TOPICS: [&str; 6] = ["lab/a", "lab/a", "lab/b", "hall/a", "hall/b", "yard/a"];

/// The filter that the operator adds first.
pub(super) const FIRST_FILTER: &str = "lab/#";

/// Filters that lie inside the first one, overlap it, contain it, or share no topic with it.
const FILTERS: [&str; 7] = [FIRST_FILTER, "lab/a", "+/a", "#", "hall/#", "hall/#", "yard/+"];

/// The time for the holders to subscribe and to store their first readings.
const WARM_UP_MS: u64 = 1_500;

/// The share of a run that the archive gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArchiveIntensity {
    /// Few commands and store faults, among the other traits of a swarm.
    Light,
    /// Many commands and one store fault, so that a cluster always has a working copy.
    Mild,
    /// Many commands and faults of all kinds.
    Harsh,
}

pub(super) struct ArchiveBuilder<'a> {
    pub(super) scenario: &'a mut Scenario,
    /// The random stream of the ingredient that is being applied.
    pub(super) rng: Rng,
    /// The founding members.
    pub(super) nodes: Vec<NodeId>,
    pub(super) period: RandomRange,
    pub(super) is_light: bool,
}

impl<'a> ArchiveBuilder<'a> {
    pub(super) fn new(
        scenario: &'a mut Scenario,
        rng: Rng,
        period: RandomRange,
        intensity: ArchiveIntensity,
    ) -> Self {
        let nodes = scenario.topology.nodes.iter().filter(|spec| !spec.joins).map(|spec| spec.node).collect();
        ArchiveBuilder { scenario, rng, nodes, period, is_light: intensity == ArchiveIntensity::Light }
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.nodes.len() > 1
    }

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        self.rng.pick(items).clone()
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        *self.rng.pick(&self.nodes)
    }

    pub(super) fn any_filter(&mut self) -> String {
        self.pick(&FILTERS).to_owned()
    }

    /// A time after the warm-up, and at least `rest_ms` before the end of the period.
    pub(super) fn any_time(&mut self, rest_ms: u64) -> u64 {
        self.rng.between(self.period.min + WARM_UP_MS, self.period.max - rest_ms)
    }

    /// The number of times that an ingredient repeats its commands.
    pub(super) fn repetitions(&mut self, max: u64) -> u64 {
        if self.is_light { 1 } else { self.rng.between(1, max) }
    }

    pub(super) fn lower(&mut self, threshold: Threshold, min: u64, max: u64) {
        let value = u32::try_from(self.rng.between(min, max)).expect("lowered thresholds are small");
        self.scenario.fault(0, 0, FaultKind::LowThreshold { threshold, value });
    }

    /// Adds a fault, and perhaps exports right after its start and its end.
    pub(super) fn fault(&mut self, from_ms: u64, length_ms: u64, kind: FaultKind) {
        let (from_ms, until_ms) = (self.clamp(from_ms), self.clamp(from_ms + length_ms));
        self.scenario.fault(from_ms, until_ms, kind);
        self.perhaps_export_after(from_ms);
        self.perhaps_export_after(until_ms);
    }

    /// Issues a command at any node, and perhaps exports right after it.
    pub(super) fn command(&mut self, at_ms: u64, command: ArchiveCommand) {
        let node = self.any_node();
        self.command_at(at_ms, node, command);
        self.perhaps_export_after(at_ms);
    }

    pub(super) fn command_at(&mut self, at_ms: u64, node: NodeId, command: ArchiveCommand) {
        let at_ms = self.clamp(at_ms);
        self.scenario.fault(at_ms, at_ms, FaultKind::Archive { node, command });
    }

    pub(super) fn export_at(&mut self, at_ms: u64, node: NodeId) {
        let age_max_ms = self.rng.chance(1, 5).then(|| self.rng.between(500, 5_000));
        let partial = self.rng.chance(1, 4);
        self.command_at(at_ms, node, ArchiveCommand::Export { partial, age_max_ms });
    }

    fn perhaps_export_after(&mut self, at_ms: u64) {
        if self.rng.chance(1, if self.is_light { 10 } else { 3 }) {
            let (node, delay_ms) = (self.any_node(), self.pick(&[1, 10, 50, 300]));
            self.export_at(at_ms + delay_ms, node);
        }
    }

    /// Keeps a time before the heal, because some store faults take effect only at their own end.
    fn clamp(&self, at_ms: u64) -> u64 {
        at_ms.min(self.period.max - 100)
    }
}
