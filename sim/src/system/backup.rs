//! Connects the operator's backup or restore command to the simulated nodes.

use super::BrokerSystem;
use crate::backup::{Action, BackupCommand};
use crate::context::{CoreTime, SimEvent};
use crate::history::{BackupEvent, What};
use crate::scenario::FaultKind;
use broker_core::internal::backup::CallError;
use broker_core::time::WallTime;
use sans_io_sim::Node;
use sans_io_sim::world::World;

impl BrokerSystem<'_> {
    /// Starts the backup or restore command for the fault `kind`, unless the run has already started one.
    pub(super) fn start_backup(&mut self, world: &mut World<Self>, kind: &FaultKind) {
        if self.backup.started.is_some() {
            return;
        }
        self.backup.started = Some((kind.clone(), world.context.core_now()));
        let command = BackupCommand::new(self.scenario.seed, self.processes.len(), self.backup.input.take());
        world.context.record(What::Backup(BackupEvent::Started));
        let step = self.backup.command.insert(command).step();
        self.poll_backup(world, step);
    }

    /// Polls the backup or restore command. Ignores a stale timer, whose `step` is not the command's current
    /// step.
    pub(super) fn poll_backup(&mut self, world: &mut World<Self>, step: u64) {
        let Some(command) = self.backup.command.as_mut().filter(|command| command.step() == step) else {
            return;
        };
        let wall_ms = self.scenario.topology.nodes[0].wall_ms + world.context.core_now().as_millis();
        let action = command.poll(WallTime::from_millis(wall_ms));
        let step = command.step();
        match action {
            Action::Call { node, request, timeout } => {
                let delay = match world.is_running(Node(node)) {
                    true => timeout,
                    false => command.on_response(Err(CallError::Connection("the node is down".to_owned()))),
                };
                world.context.schedule_in(delay, SimEvent::Backup(step));
                self.with_process(world, Node(node), |process, cx| process.submit(cx, step, request));
            }
            Action::Wait(event, delay) => {
                world.context.record(What::Backup(event));
                world.context.schedule_in(delay, SimEvent::Backup(step));
            }
            Action::Done(Ok(file)) => {
                let (_, started_at) = self.backup.started.as_ref().expect("the command has started");
                let were_silent = self.clients.is_silent_since(*started_at);
                self.backup.stores = were_silent.then(|| self.clients.stores().to_vec());
                (self.backup.command, self.backup.output) = (None, Some(file));
                world.context.record(What::Backup(BackupEvent::Completed));
            }
            Action::Done(Err(error)) => {
                self.backup.command = None;
                world.context.record(What::Backup(BackupEvent::Failed(error.to_string())));
            }
        }
    }

    /// Passes the response of `node`, if there is one, to the running backup or restore command.
    pub(super) fn collect_backup_response(&mut self, world: &mut World<Self>, node: Node) {
        let (Some(command), Some(process)) = (&mut self.backup.command, &mut self.processes[node.0]) else {
            return;
        };
        if let Some(response) = process.take_response(command.step()) {
            let delay = command.on_response(response);
            world.context.schedule_in(delay, SimEvent::Backup(command.step()));
        }
    }
}
