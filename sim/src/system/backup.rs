//! Connects the operator's backup or restore command to the simulated nodes.

use super::BrokerSystem;
use crate::backup::{BackupAction, BackupCommand, salvage};
use crate::context::{BrokerTimeScheduler, SimEvent};
use crate::history::{BackupEvent, EventKind};
use crate::scenario::{Fault, FaultKind};
use broker_core::internal::admin::backup::ExportRequest;
use broker_core::internal::backup::{BackupError, BackupRequest, CallError};
use broker_core::time::WallTime;
use sans_io_sim::Node;
use sans_io_sim::fault::FaultId;
use sans_io_sim::world::{FaultPhase, World};

impl BrokerSystem<'_> {
    /// Records a fault, so that the restore can suffer it too. Starts the run's first backup or salvage.
    pub(super) fn on_fault_for_backup(
        &mut self,
        world: &mut World<Self>,
        id: FaultId,
        kind: &FaultKind,
        phase: FaultPhase,
    ) {
        let (now, faults) = (world.context.core_now(), &mut self.backup.faults);
        if phase == FaultPhase::Ended {
            faults.iter_mut().filter(|fault| fault.id == id).for_each(|fault| fault.until = now);
        } else if phase == FaultPhase::Started {
            faults.push(Fault { id, from: now, until: self.scenario.phases.heal_at(), kind: kind.clone() });
            if matches!(kind, FaultKind::Backup { .. } | FaultKind::Salvage { .. })
                && self.backup.started.is_none()
            {
                self.start_backup(world, kind);
            }
        }
    }

    fn start_backup(&mut self, world: &mut World<Self>, kind: &FaultKind) {
        self.backup.started = Some((kind.clone(), world.context.core_now()));
        world.context.record(EventKind::Backup(BackupEvent::Started));
        let (acknowledged, settings) = self.settings.for_backup();
        if !acknowledged.is_empty() {
            world.context.record(EventKind::Backup(BackupEvent::Settings(acknowledged)));
        }
        if matches!(kind, FaultKind::Salvage { .. }) {
            return self.salvage(world, kind);
        }
        let (seed, nodes) = (self.scenario.seed, self.first_site_len());
        let command = BackupCommand::new(seed, nodes, self.backup.input.take(), settings);
        let step = self.backup.command.insert(command).step();
        self.poll_backup(world, step);
    }

    /// Salvages the directories of the members, except those that an earlier fault has replaced or damaged.
    fn salvage(&mut self, world: &mut World<Self>, kind: &FaultKind) {
        let is_tampered = |id| {
            self.backup.faults.iter().any(|fault| match fault.kind {
                FaultKind::Wipe { node }
                | FaultKind::BitRot { node, .. }
                | FaultKind::RestoreCopy { node } => node == id,
                _ => false,
            })
        };
        let is_member = |node: &Node| self.member_in[node.0].is_some() || self.first_site_len() == 1;
        let members = (0..self.first_site_len()).map(Node).filter(is_member);
        let disks = members.map(|node| (self.id(node), world.host(node).disk.clone()));
        let disks = disks.filter(|(id, _)| !is_tampered(*id)).collect();
        let (report, result) = salvage(self.scenario, kind, disks, self.operator_wall(world));
        let keeps_state = report.losses.is_empty();
        world.context.record(EventKind::Backup(BackupEvent::Salvaged(Box::new(report))));
        self.finish_backup(world, result, keeps_state);
    }

    fn finish_backup(
        &mut self,
        world: &mut World<Self>,
        result: Result<Vec<u8>, BackupError>,
        keeps_state: bool,
    ) {
        self.backup.stores = keeps_state.then(|| self.clients.stores().to_vec());
        let event = result
            .as_ref()
            .map_or_else(|error| BackupEvent::Failed(error.to_string()), |_| BackupEvent::Completed);
        (self.backup.command, self.backup.output) = (None, result.ok());
        world.context.record(EventKind::Backup(event));
    }

    fn operator_wall(&self, world: &World<Self>) -> WallTime {
        WallTime::from_millis(self.scenario.topology.nodes[0].wall_ms + world.context.core_now().as_millis())
    }

    /// Polls the backup or restore command. Ignores a stale timer, whose `step` is not the command's current
    /// step.
    pub(super) fn poll_backup(&mut self, world: &mut World<Self>, step: u64) {
        let wall = self.operator_wall(world);
        let Some(command) = self.backup.command.as_mut().filter(|command| command.step() == step) else {
            return;
        };
        let action = command.poll(wall);
        let step = command.step();
        match action {
            BackupAction::Call { node, request, timeout } => {
                if matches!(request, BackupRequest::Export(ExportRequest::Next { .. }))
                    && !std::mem::replace(&mut self.backup.is_chunked, true)
                {
                    world.context.record(EventKind::Backup(BackupEvent::Chunked));
                }
                let delay = match world.is_running(Node(node)) {
                    true => timeout,
                    false => command.on_response(Err(CallError::Connection("the node is down".to_owned()))),
                };
                world.context.schedule_in(delay, SimEvent::Backup(step));
                self.with_process(world, Node(node), |process, cx| process.submit(cx, step, request));
            }
            BackupAction::Wait(event, delay) => {
                world.context.record(EventKind::Backup(event));
                world.context.schedule_in(delay, SimEvent::Backup(step));
            }
            BackupAction::Done(result) => {
                let keys = command.imported_keys();
                if !keys.is_empty() {
                    world.context.record(EventKind::Backup(BackupEvent::Settings(keys)));
                }
                let (_, started_at) = self.backup.started.as_ref().expect("the command has started");
                self.finish_backup(world, result, self.clients.is_silent_since(*started_at));
            }
        }
    }

    /// Passes the response of `node`, if there is one, to the running backup or restore command.
    pub(super) fn collect_backup_response(&mut self, world: &mut World<Self>, node: Node) {
        let (Some(command), Some(process)) = (&mut self.backup.command, &mut self.processes[node.0]) else {
            return;
        };
        if let Some(response) = process.admin.take_response(command.step()) {
            let delay = command.on_response(response);
            world.context.schedule_in(delay, SimEvent::Backup(command.step()));
        }
    }
}
