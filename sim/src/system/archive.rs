//! Connects the nodes of the first site to their stores for the archive, and to its operator.

mod observation;
mod values;

use super::BrokerSystem;
use crate::archive::{ArchiveOperator, FileCopy, JobQueue, SimStore};
use crate::context::{ArchiveWake, SimContext, SimEvent};
use crate::history::{ArchiveCopyStatus, ArchiveEvent, EventKind, FaultId, FileClaim};
use crate::scenario::{ArchiveCommand, FaultKind, Scenario};
use crate::world_config::engine_node;
use broker_core::Input;
use broker_core::ids::NodeId;
use broker_core::internal::archive::{ArchiveInput, ArchiveOptions, ArchiveOutput, ArchivePolicy};
use broker_core::time::Duration;
use sans_io_sim::rng::RngStream;
use sans_io_sim::world::{FaultPhase, HistoryEvent, World};
use sans_io_sim::{Node, StopReason};
use std::collections::BTreeMap;

/// The requests for a node's status count from here. The operator's commands have lower numbers.
const FIRST_SAMPLE: u64 = 1 << 63;

/// The state of the archive outside the cores.
pub(super) struct ArchiveDriver {
    /// The nodes of the first site, by their index. Empty unless the scenario has an archive.
    nodes: Vec<ArchiveNode>,
    operator: ArchiveOperator,
    /// The nodes whose stops are yet to be handled, because the engine reports a stop without its context.
    stopped: Vec<Node>,
    /// The file that each active `RestoreCopy` has taken.
    copies: BTreeMap<FaultId, FileCopy>,
    /// The policy that was recorded last.
    policy: Option<ArchivePolicy>,
    /// For each data set, the newest revision of the settings that has its policy.
    revisions: BTreeMap<String, u64>,
    samples: u64,
    has_begun_final_exports: bool,
}

struct ArchiveNode {
    id: NodeId,
    store: SimStore,
    jobs: JobQueue,
    /// The file that comes back with the data directory, before the next start.
    restored: Option<FileCopy>,
    /// The status that was recorded last.
    status: Option<ArchiveCopyStatus>,
    /// The claim that was recorded last.
    claim: FileClaim,
    /// The revision of the settings that was last searched for a policy.
    revision: Option<u64>,
    /// The latest command that exports at this node in the liveness phase.
    final_export: Option<u32>,
    /// The names and the subjects of the alerts that the last sample of its value rules has fired.
    violations: Vec<(&'static str, String)>,
}

impl ArchiveDriver {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let ids = scenario.topology.nodes.iter().map(|spec| spec.node);
        let nodes = ids.filter(|id| scenario.has_archive_at(*id)).map(|id| ArchiveNode {
            id,
            store: SimStore::new(RngStream::new(scenario.seed, &format!("archive store {id}"))),
            jobs: JobQueue::default(),
            restored: None,
            status: None,
            claim: FileClaim::default(),
            revision: None,
            final_export: None,
            violations: Vec::new(),
        });
        ArchiveDriver {
            nodes: nodes.collect(),
            operator: ArchiveOperator::new(scenario.seed),
            stopped: Vec::new(),
            copies: BTreeMap::new(),
            policy: None,
            revisions: BTreeMap::new(),
            samples: 0,
            has_begun_final_exports: false,
        }
    }

    pub(super) fn reseed(&mut self, seed: u64) {
        self.operator.rng.reseed(seed);
        self.nodes.iter_mut().for_each(|node| node.store.rng.reseed(seed));
    }

    pub(super) fn on_stopped(&mut self, node: Node) {
        if node.0 < self.nodes.len() {
            self.stopped.push(node);
        }
    }

    /// Ends the jobs and the commands of the nodes that have stopped. This must precede every other use of them.
    pub(super) fn handle_stops(&mut self, context: &mut SimContext) {
        for node in std::mem::take(&mut self.stopped) {
            let is_power_loss = context.history().iter().rev().find_map(|entry| match &entry.event {
                HistoryEvent::NodeDown(down, reason) if *down == node => {
                    Some(*reason == StopReason::PowerLost)
                }
                _ => None,
            });
            let own = &mut self.nodes[node.0];
            own.store.on_stopped(own.jobs.abort(), is_power_loss == Some(true));
            own.record_changes(context);
            self.operator.on_stopped(context, own.id);
        }
    }

    /// Rolls the store of `node` back, as its data directory has been.
    pub(super) fn restore_copy(&mut self, context: &mut SimContext, node: Node) {
        if let Some(own) = self.nodes.get_mut(node.0)
            && let Some(copy) = own.restored.take()
        {
            own.store.restore(&copy);
            own.record_changes(context);
        }
    }
}

impl ArchiveNode {
    fn record_changes(&mut self, context: &mut SimContext) {
        for (change, readings) in self.store.changes.drain(..).filter(|(_, readings)| !readings.is_empty()) {
            context.trace("archive rows", &[self.id.0.into(), change as u64, readings.len() as u64], b"");
            record(context, ArchiveEvent::Stored { node: self.id, change, readings });
        }
        let claim = self.store.claim();
        if claim != self.claim {
            self.claim.clone_from(&claim);
            record(context, ArchiveEvent::Claimed { node: self.id, claim });
        }
    }

    fn record_status(&mut self, context: &mut SimContext, status: Option<ArchiveCopyStatus>) {
        if self.status != status {
            self.status.clone_from(&status);
            record(context, ArchiveEvent::Status { node: self.id, status });
        }
    }
}

impl BrokerSystem<'_> {
    pub(super) fn start_archive(&mut self, world: &mut World<Self>, node: Node) {
        let Some(own) = self.archive.nodes.get_mut(node.0) else { return };
        own.revision = None;
        own.record_status(&mut world.context, None);
        let options = ArchiveOptions { size_max_bytes: None, queries_max: 2, initial_filters: Vec::new() };
        self.archive_input(world, node, ArchiveInput::Start(options));
        self.sample_status(world, node);
        self.start_value_samples(world, node);
    }

    pub(super) fn on_archive_output(&mut self, world: &mut World<Self>, node: Node, output: ArchiveOutput) {
        // An earlier output of the same turn may have retired the node.
        if !world.is_running(node) {
            return;
        }
        match output {
            ArchiveOutput::Job(id, job) => {
                if self.archive.nodes[node.0].jobs.submit(id, job) {
                    self.start_job(world, node, id);
                }
            }
            ArchiveOutput::Response(request, result) if request >= FIRST_SAMPLE => {
                self.archive.nodes[node.0].record_status(&mut world.context, observation::status(result));
            }
            ArchiveOutput::Response(request, result) => {
                if let Some((id, pause)) =
                    self.archive.operator.on_response(&mut world.context, request, result)
                {
                    wake_in(world, node, pause, ArchiveWake::Command(id));
                }
            }
            ArchiveOutput::QueueDeleted { .. } | ArchiveOutput::EraseLog => {}
        }
    }

    pub(super) fn on_archive_wake(&mut self, world: &mut World<Self>, node: Node, wake: ArchiveWake) {
        match wake {
            ArchiveWake::Job(id) => self.finish_job(world, node, id),
            ArchiveWake::Command(id) => self.send_archive_request(world, node, id),
            ArchiveWake::Sample => self.sample_status(world, node),
            ArchiveWake::Values => self.sample_values(world, node),
        }
    }

    pub(super) fn on_fault_for_archive(
        &mut self,
        world: &mut World<Self>,
        id: FaultId,
        kind: &FaultKind,
        phase: FaultPhase,
    ) {
        self.archive.handle_stops(&mut world.context);
        let (FaultKind::Archive { node, .. }
        | FaultKind::ArchiveStore { node, .. }
        | FaultKind::Wipe { node }
        | FaultKind::RestoreCopy { node }) = *kind
        else {
            return;
        };
        let node = engine_node(self.scenario, node);
        let Some(own) = self.archive.nodes.get_mut(node.0) else { return };
        match (kind, phase == FaultPhase::Started) {
            (FaultKind::Archive { command: ArchiveCommand::Watch { filter, for_s }, .. }, true) => {
                self.watch_values(world, node, filter, *for_s);
            }
            (FaultKind::Archive { command, .. }, true) if world.is_running(node) => {
                self.submit_archive_command(world, node, command.clone());
            }
            (FaultKind::ArchiveStore { fault, .. }, true) => own.store.begin_fault(id, *fault),
            (FaultKind::ArchiveStore { .. }, false) => {
                own.store.end_fault(id);
                for job in std::mem::take(&mut own.jobs.stalled) {
                    self.start_job(world, node, job);
                }
            }
            (FaultKind::Wipe { .. }, true) => own.store.restore(&FileCopy::default()),
            (FaultKind::RestoreCopy { .. }, true) => _ = self.archive.copies.insert(id, own.store.copy()),
            (FaultKind::RestoreCopy { .. }, false) => own.restored = self.archive.copies.remove(&id),
            _ => {}
        }
        self.archive.nodes[node.0].record_changes(&mut world.context);
    }

    fn start_job(&mut self, world: &mut World<Self>, node: Node, id: u64) {
        wake_in(world, node, self.archive.nodes[node.0].store.job_time(), ArchiveWake::Job(id));
    }

    fn finish_job(&mut self, world: &mut World<Self>, node: Node, id: u64) {
        let own = &mut self.archive.nodes[node.0];
        if own.store.is_hung() {
            return own.jobs.stalled.push(id);
        }
        let (job, next) = own.jobs.finish(id);
        let result = own.store.run(job);
        own.record_changes(&mut world.context);
        for command in own.store.served.drain(..) {
            self.archive.operator.on_served(command, own.id);
        }
        self.archive_input(world, node, ArchiveInput::JobDone(id, result));
        if let Some(next) = next {
            self.start_job(world, node, next);
        }
    }

    fn submit_archive_command(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        command: ArchiveCommand,
    ) -> u32 {
        let at = (self.id(node), world.host(node).clock.wall(world.now()) as i64);
        let data_set = self.member_settings(node).and_then(ArchivePolicy::of).map(|policy| policy.id);
        let id = self.archive.operator.submit(&mut world.context, at, data_set, command);
        self.send_archive_request(world, node, id);
        id
    }

    fn send_archive_request(&mut self, world: &mut World<Self>, node: Node, id: u32) {
        if let Some((number, request)) = self.archive.operator.take_request(id) {
            self.archive_input(world, node, ArchiveInput::Request(number, request));
        }
    }

    fn archive_input(&mut self, world: &mut World<Self>, node: Node, input: ArchiveInput) {
        self.input(world, node, Input::Archive(Box::new(input)));
    }
}

fn wake_in(world: &mut World<BrokerSystem<'_>>, node: Node, delay: Duration, wake: ArchiveWake) {
    let (process, at) = (world.process(node), world.now() + delay);
    world.context.schedule_for(process, at, SimEvent::Archive(wake));
}

fn record(context: &mut SimContext, event: ArchiveEvent) {
    context.record(EventKind::Archive(Box::new(event)));
}
