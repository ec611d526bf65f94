//! Gives each process its CPU model in a run that measures performance, and collects the usage.

use super::BrokerSystem;
use crate::measure::{MeasurementEnvironment, Measurements, PerCpuOperation};
use crate::monitor::StateMonitor;
use crate::node::{LoginModel, Process, SimCpu};
use sans_io_sim::Node;
use sans_io_sim::world::World;
use std::mem::take;

impl BrokerSystem<'_> {
    /// Prepares a run that measures performance.
    pub(crate) fn measure(&mut self, environment: &MeasurementEnvironment) {
        (self.cpu, self.security) = (environment.cpu.clone(), environment.security);
        self.paths.wan = environment.wan.clone();
        self.measurements.operations = vec![PerCpuOperation::default(); self.processes.len()];
        self.measurements.cpu_time = vec![Vec::new(); self.processes.len()];
        self.routing = environment.routing.clone();
        self.clients.measure(self.scenario, environment);
        self.monitors.iter_mut().for_each(StateMonitor::disable);
    }

    pub(crate) fn take_measurements(&mut self) -> Measurements {
        (0..self.processes.len()).for_each(|node| self.collect_cpu_usage(node));
        self.clients.take_measurements(take(&mut self.measurements))
    }

    pub(super) fn attach_processor(&mut self, world: &mut World<Self>, node: Node, process: &mut Process) {
        let Some(mut model) = self.cpu.clone() else { return };
        if let Some(security) = self.security {
            model.costs_us.socket_calls += security.socket_call_us;
            let member = (0..self.processes.len())
                .filter(|other| self.site(Node(*other)) == self.site(node))
                .find_map(|other| self.processes[other].as_ref()?.logins.as_ref());
            process.logins = Some(LoginModel::new(security, member));
        }
        let mut cpu = SimCpu::new(model, world.host_mut(node).0.rng.next_u64());
        cpu.time = take(&mut self.measurements.cpu_time[node.0]);
        process.cpu = Some(cpu);
    }

    /// Takes the processor from the process of `node`, which must not run afterwards.
    pub(super) fn collect_cpu_usage(&mut self, node: usize) {
        if let Some(cpu) = self.processes[node].as_mut().and_then(|process| process.cpu.take()) {
            self.measurements.operations[node] = self.measurements.operations[node] + cpu.counted;
            self.measurements.cpu_time[node] = cpu.time;
        }
    }
}
