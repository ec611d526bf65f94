//! Turns a scenario into valid configurations for real nodes.

use broker_core::ids::NodeId;
use broker_core::{ClusterSetup, Durability, Federation};
use quorate_common::config::{
    ArchitectureOption, ClusterOptions, Config, DiscoveryMethod, DurabilityOption, LogFormat, LogLevel,
    LogOptions, MemberOption, NetOptions, StorageOptions,
};
use quorate_process::loopback::{CLIENTS_PORT, MEMBERS_PORT, host_of};
use sim::scenario::{Architecture, FaultKind, NodeSpec, RandomRange, Scenario};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The smallest segment of a log that a configuration may ask for, in bytes.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// How long a node may take to stop, in milliseconds.
const SHUTDOWN_TIMEOUT_MS: u32 = 5_000;
/// The latency of a process wake-up, a small transfer or an fsync on a loaded host, in microseconds.
const BUSY_HOST_LATENCY_US: RandomRange = RandomRange { min: 50, max: 25_000 };
/// The relays of a node listen on their own loopback address, whose last byte is the node's number plus this.
pub(super) const RELAY_HOST_OFFSET: u8 = 100;

/// Restricts a scenario to what real processes on one host can do: their clocks agree, disk and network
/// latency are not controlled, and the page cache survives every crash.
pub(super) fn fit(scenario: &mut Scenario) {
    scenario.topology.latency_us = BUSY_HOST_LATENCY_US;
    scenario.topology.peers.latency_us = BUSY_HOST_LATENCY_US;
    for spec in &mut scenario.topology.nodes {
        (spec.sync_us, spec.auth_us, spec.wall_ms) = (BUSY_HOST_LATENCY_US, BUSY_HOST_LATENCY_US, 0);
        fit_options(spec);
    }
    for fault in &mut scenario.faults {
        match &mut fault.kind {
            FaultKind::PowerLoss { node }
            | FaultKind::CrashAtDiskOp { node, .. }
            | FaultKind::CrashInRecovery { node, .. } => fault.kind = FaultKind::Kill { node: *node },
            FaultKind::CrashLeader { power, .. } => *power = false,
            _ => {}
        }
    }
}

/// Restricts the options of a node to the values that a configuration file may have.
pub(super) fn fit_options(spec: &mut NodeSpec) {
    spec.segment_bytes = spec.segment_bytes.max(SEGMENT_BYTES_MIN);
    spec.report_every_ms = spec.report_every_ms.map(|ms| ms.div_ceil(1_000) * 1_000);
    let limits = &mut spec.limits;
    let capacity = limits.queue_bytes_max.min(limits.outbox_bytes_max.into());
    limits.packet_bytes_max = limits.packet_bytes_max.min(u32::try_from(capacity).unwrap_or(u32::MAX));
}

/// Whether real nodes can form the scenario's cluster: members never acknowledge before the data is
/// on disk.
pub(super) fn is_possible(scenario: &Scenario) -> bool {
    let is_lazy = |spec: &NodeSpec| spec.durability == Durability::Async;
    scenario.architecture == Architecture::Centralized || !scenario.topology.nodes.iter().any(is_lazy)
}

/// The address of a node for clients.
pub(super) fn clients_address(net: Ipv4Addr, node: NodeId) -> SocketAddr {
    (host_of(net, number(node)), CLIENTS_PORT).into()
}

/// The address of a node for other members.
pub(super) fn members_address(net: Ipv4Addr, node: NodeId) -> SocketAddr {
    (host_of(net, number(node)), MEMBERS_PORT).into()
}

/// The address at which `from` reaches `to`, which is that of a relay.
pub(super) fn relay_address(net: Ipv4Addr, from: NodeId, to: NodeId) -> SocketAddr {
    (host_of(net, RELAY_HOST_OFFSET + number(from)), MEMBERS_PORT + u16::from(number(to))).into()
}

/// The hosts of these nodes, and of the relays between them.
pub(super) fn all_hosts(net: Ipv4Addr, nodes: &[NodeId]) -> impl Iterator<Item = IpAddr> {
    let numbers = nodes.iter().map(|node| number(*node));
    numbers
        .flat_map(move |number| [number, RELAY_HOST_OFFSET + number])
        .map(move |host| host_of(net, host).into())
}

fn number(node: NodeId) -> u8 {
    u8::try_from(node.0)
        .ok()
        .filter(|number| *number < RELAY_HOST_OFFSET)
        .expect("node numbers are below the relay offset")
}

fn federated_option(federation: Federation) -> ArchitectureOption {
    let mut options = ArchitectureOption::all().map(|(_, option)| option);
    let found = options.find(|option| {
        option.federation(federation.forward, federation.partition_policy) == Some(federation)
    });
    found.expect("every routing policy has an option")
}

/// The configuration of a node.
pub(super) fn configuration(scenario: &Scenario, spec: &NodeSpec, net: Ipv4Addr, data: PathBuf) -> Config {
    let cluster = match scenario.cluster_setup(spec) {
        None => None,
        Some(ClusterSetup { shards, replicas, .. }) => {
            let federation = match scenario.architecture {
                Architecture::Federated(federation) => Some(federation),
                Architecture::Centralized | Architecture::Ownership { .. } => None,
            };
            // The members learn the address of a joining node only when they are told to admit it.
            let cluster = scenario.site_of(spec.node);
            let founders =
                scenario.topology.nodes.iter().filter(|it| !it.joins && scenario.site_of(it.node) == cluster);
            let members = founders.map(|member| MemberOption {
                node: member.node.0,
                address: match member.node == spec.node {
                    true => members_address(net, spec.node).into(),
                    false => relay_address(net, spec.node, member.node).into(),
                },
            });
            Some(ClusterOptions {
                name: format!("chaos-{cluster}"),
                node: spec.node.0,
                architecture: match scenario.extension() {
                    Some(extension) => ArchitectureOption::Custom(extension),
                    None => federation.map_or(ArchitectureOption::Ownership, federated_option),
                },
                forward: federation.map(|it| it.forward).unwrap_or_default(),
                during_partition: federation.map(|it| it.partition_policy).unwrap_or_default(),
                listen: members_address(net, spec.node).into(),
                joins: spec.joins,
                members: members.collect(),
                discover: DiscoveryMethod::default(),
                announce: false,
                secret_file: None,
                ca: None,
                in_the_clear: false,
                shards,
                replicas,
                queue_bytes_max: 64 << 20,
            })
        }
    };
    Config {
        listen: vec![clients_address(net, spec.node).into()],
        data,
        durability: match spec.durability {
            Durability::Sync => DurabilityOption::Sync,
            Durability::Async => DurabilityOption::Async,
        },
        sys_interval_s: spec.report_every_ms.map_or(0, |ms| u32::try_from(ms / 1_000).unwrap_or(u32::MAX)),
        log: LogOptions { level: LogLevel::DEBUG, format: LogFormat::Json },
        net: NetOptions { shutdown_timeout_ms: SHUTDOWN_TIMEOUT_MS, ..NetOptions::default() },
        storage: StorageOptions {
            segment_bytes: spec.segment_bytes,
            snapshot_log_bytes: spec.snapshot_log_bytes,
            sync_delay_max_ms: u32::try_from(spec.lazy_sync_ms.max(1)).unwrap_or(u32::MAX),
            ..StorageOptions::default()
        },
        limits: spec.limits.clone(),
        cluster,
        ..Config::default()
    }
}
