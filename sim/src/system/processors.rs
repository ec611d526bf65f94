//! Gives each process its CPU model in a run that measures performance, and collects the usage.

use super::BrokerSystem;
use crate::measure::{MeasurementEnvironment, Measurements, PerCpuOperation, SiteNetwork};
use crate::monitor::StateMonitor;
use crate::node::{LoginModel, Process, SimCpu};
use crate::time;
use sans_io_sim::Node;
use sans_io_sim::world::World;
use std::mem::take;
use std::rc::Rc;

impl BrokerSystem<'_> {
    /// Prepares a run that measures performance.
    pub(crate) fn measure(&mut self, world: &mut World<Self>, environment: &MeasurementEnvironment) {
        (self.cpu, self.security) = (environment.cpu.clone(), environment.security);
        self.paths.wan = environment.wan.clone();
        if let Some(sites) = self.sites.as_mut().filter(|_| !environment.wan.bridge_filters.is_empty()) {
            sites.reverse_bridges();
        }
        let network = SiteNetwork::new(self.scenario, environment, Rc::new(time::to_core));
        let nodes = || (0..self.processes.len()).map(Node);
        for (from, to) in nodes().flat_map(|from| nodes().map(move |to| (from, to))) {
            let sites = self.paths.crossing(from, to).filter(|_| self.site(from) == self.site(to));
            if let Some(link) = sites.and_then(|sites| network.link(sites)) {
                world.set_shared_link(from, to, link);
            }
        }
        self.paths.network = Some(network);
        self.measurements.operations = vec![PerCpuOperation::default(); self.processes.len()];
        self.measurements.cpu_time = vec![Vec::new(); self.processes.len()];
        self.routing = environment.routing.clone();
        self.clients.measure(environment);
        self.monitors.iter_mut().for_each(StateMonitor::disable);
    }

    /// Fails if a link has exceeded its capacity.
    pub(crate) fn finish_measurements(&mut self, measurements: &mut Measurements) -> Result<(), String> {
        (0..self.processes.len()).for_each(|node| self.collect_cpu_usage(node));
        *measurements = self.clients.take_measurements(take(&mut self.measurements));
        self.paths.network.iter_mut().try_for_each(|network| network.finish(measurements))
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
