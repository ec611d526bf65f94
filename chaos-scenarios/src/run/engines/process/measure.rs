//! Measured runs on real processes. Unlike checked runs, they keep the scenario's distances and power
//! losses, use no TLS, and can limit each node's CPU time.

use super::nodes::ProcessNodes;
use super::{ProcessOptions, files, setup};
use crate::run::engines::emulation::EmulationSettings;
use crate::run::engines::measurement::{MeasuredRun, MeasurementSetup};
use broker_core::ids::NodeId;
use broker_core::internal::bridge::Rule;
use broker_core::time::Instant;
use quorate_common::config::Config;
use quorate_process::{CpuQuota, loopback};
use serde_json::json;
use sim::scenario::{BrokerOption, FaultKind, Scenario};
use std::io;
use std::net::Ipv4Addr;

/// Checks that this host can run the scenario as it is.
pub(crate) fn check(scenario: &Scenario, measurement: MeasurementSetup<'_>) -> Result<(), String> {
    if scenario.topology.nodes.len() >= usize::from(setup::RELAY_HOST_OFFSET) {
        return Err(format!("one host runs at most {} nodes", setup::RELAY_HOST_OFFSET - 1));
    }
    files::check_scenario(scenario, "the engine process", &|kind| match kind {
        FaultKind::CrashAtDiskOp { .. } | FaultKind::CrashInRecovery { .. } => {
            Err("use `kill` or `power-loss`")
        }
        FaultKind::Configure {
            option: BrokerOption::ShardKey | BrokerOption::LatencyBudget | BrokerOption::Placement(_),
        } => Ok(()),
        // Only the bridges of a site file have filters.
        FaultKind::BridgedSites { .. } if !measurement.environment.wan.bridge_filters.is_empty() => Ok(()),
        _ => files::check_fault(kind),
    })?;
    let quotas = loopback::check_available().and_then(|()| CpuQuotas::new(scenario, Some(measurement)));
    quotas.map(drop).map_err(|error| error.to_string())
}

/// Runs a scenario that [`check`] has accepted.
pub(crate) fn run(
    scenario: &Scenario,
    measurement: MeasurementSetup<'_>,
    options: &ProcessOptions,
) -> MeasuredRun {
    let mut scenario = scenario.clone();
    scenario.topology.nodes.iter_mut().for_each(setup::fit_options);
    super::perform_with(&scenario, false, options, Some(measurement))
}

/// Whether the links between nodes and between sites pass through relays, which also count their traffic. A relay
/// costs time, so links that need none are direct.
pub(crate) fn uses_relays(scenario: &Scenario, measurement: MeasurementSetup<'_>) -> bool {
    EmulationSettings::of(&scenario.topology) != EmulationSettings::default()
        || !measurement.environment.wan.links.is_empty()
        || scenario.faults.iter().any(|fault| fault.kind.client().is_none())
        || scenario.bridge_count() > 0
}

/// Adjusts the configuration of a node.
pub(super) fn configure(
    config: &mut Config,
    scenario: &Scenario,
    node: NodeId,
    measurement: MeasurementSetup<'_>,
    net: Ipv4Addr,
) {
    if let Some(bridge) = measurement.environment.wan.bridge(scenario, node) {
        let remote = scenario.topology.nodes.iter().take(bridge.addresses.len());
        let addresses =
            Vec::from_iter(remote.map(|spec| setup::relay_address(net, node, spec.node).to_string()));
        let filters = |rules: &[Rule]| Vec::from_iter(rules.iter().map(|rule| rule.filter().to_string()));
        let table = json!({
            "name": bridge.name, "address": addresses[0], "fallback_addresses": addresses[1..], "qos": 2,
            "out": filters(&bridge.outgoing), "in": filters(&bridge.incoming), "keep_alive_s": bridge.keep_alive_s,
        });
        config.bridge.push(serde_json::from_value(table).expect("the keys are those of [[bridge]]"));
    }
    config.latency_budget_ms = u32::try_from(scenario.latency_budget().as_millis()).unwrap_or(u32::MAX);
    // A quota applies only after the start, so the node would assume that it has all cores.
    if measurement.environment.cpu.as_ref().is_some_and(|cpu| cpu.quota.is_some()) {
        config.net.io_threads_max = 0;
    }
    config.routing = (&measurement.environment.routing).into();
    if !uses_relays(scenario, measurement) {
        for member in config.cluster.iter_mut().flat_map(|cluster| &mut cluster.members) {
            member.address = setup::members_address(net, NodeId(member.node)).into();
        }
    }
}

/// The CPU quotas of the nodes, if the run has any. They must outlive the processes.
pub(super) struct CpuQuotas {
    from: Instant,
    /// The quota of each node, and the process that it applies to.
    nodes: Vec<(CpuQuota, Option<u32>)>,
}

impl CpuQuotas {
    pub(super) fn new(scenario: &Scenario, measurement: Option<MeasurementSetup<'_>>) -> io::Result<Self> {
        let mut quotas = CpuQuotas { from: Instant::ZERO, nodes: Vec::new() };
        if let Some(cpu) = measurement.and_then(|it| it.environment.cpu.as_ref())
            && let Some((quota, period)) = cpu.quota
        {
            quotas.from = cpu.charged_from;
            for _ in &scenario.topology.nodes {
                quotas.nodes.push((CpuQuota::new(quota, period)?, None));
            }
        }
        Ok(quotas)
    }

    /// Limits the processes that are not limited yet.
    pub(super) fn apply(&mut self, now: Instant, processes: &ProcessNodes) -> io::Result<()> {
        for ((quota, limited), pid) in self.nodes.iter_mut().zip(processes.pids()) {
            if let Some(pid) = pid
                && now >= self.from
                && limited.replace(pid) != Some(pid)
            {
                quota.apply(pid)?;
            }
        }
        Ok(())
    }
}
