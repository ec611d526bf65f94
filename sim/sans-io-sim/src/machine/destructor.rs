//! Drops machines. Their destructors are code under test, and may use the disk or panic.

use super::api::Machine;
use super::driver::SimulationDriver;
use super::monitor::BuiltInInvariant;
use super::violation::Violation;
use crate::disk::Disk;
use crate::host::Node;
use crate::{fs, panics};

impl<M: Machine> SimulationDriver<'_, M> {
    /// Drops the machine of a process that has ended. A panic is a violation unless the process has crashed:
    /// a real crash runs no destructor.
    pub(super) fn drop_machine(&mut self, node: Node, machine: Option<M>) {
        let Some(machine) = machine else { return };
        let disk = self.disks[node.0].as_ref().expect("the machine was opened with a disk");
        if let Err(message) = fs::with_disk(disk, || panics::guarded(|| drop(machine)))
            && !disk.is_crashed()
        {
            let violation = Violation::from(format!("node {node} panics: {message}")).at_nodes([node]);
            self.finding.get_or_insert(BuiltInInvariant::NoPanic.violated(violation));
        }
    }

    /// Drops the remaining machines at the end of a run, as if they had crashed.
    pub(super) fn drop_machines(&mut self) {
        self.disks.iter().flatten().for_each(Disk::crash);
        for node in 0..self.machines.len() {
            let machine = self.machines[node].take();
            self.drop_machine(Node(node), machine);
        }
    }
}
