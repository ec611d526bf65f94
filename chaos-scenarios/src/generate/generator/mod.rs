//! The swarm: random scenarios. Each seed switches whole families of faults and kinds of client
//! operations on or off, and draws their rates. If everything were always slightly on, no run would
//! ever reach the extremes.
//!
//! A *base scenario* has a few clients with random workloads, and timed faults. Each seed adds a random
//! set of *traits* to it, and ends with probes that read the broker's state.

pub(crate) mod alerts;
pub(crate) mod archive;
pub(crate) mod by_architecture;
mod clients;
pub(crate) mod cluster;
mod faults;
mod permissions;
pub(crate) mod sites;
mod traits;

pub(crate) use traits::low_threshold_range;

use broker_core::internal::base::rng::mix;
use broker_core::limits::Limits;
use clients::{WorkloadProfile, client, profile};
use faults::{families, fault};
use proptest::prelude::{Just, Strategy, any, prop};
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use sim::history::FaultId;
use sim::scenario::{Fault, NodeSpec, PhaseDurations, RandomRange, Scenario};

/// The length of the safety phase, in which workloads and faults run, in milliseconds.
const SAFETY_MS: u64 = 5_000;

/// The longest time to recover and to drain what was queued, in milliseconds.
pub(crate) const LIVENESS_MS: u64 = 120_000;

/// The default of `storage.sync_delay_max_ms`, for a node with the only copy of its data and for a replica.
const SYNC_DELAY_MS: u64 = 200;
const REPLICATED_SYNC_DELAY_MS: u64 = 500;

/// The most messages that a seed queues for one client, with a margin. Some clients subscribe again
/// on each of their hundreds of connections, and receive the retained messages each time.
const QUEUED_MAX: u64 = 1_500;

/// [`LIVENESS_MS`], extended for a network of this latency.
fn liveness_ms(latency_us: RandomRange) -> u64 {
    LIVENESS_MS + drain_ms(QUEUED_MAX, latency_us)
}

/// The longest time to deliver `messages`, in milliseconds. A client that takes one message at a time
/// needs two round trips for each QoS 2 message.
fn drain_ms(messages: u64, latency_us: RandomRange) -> u64 {
    let round_trip_us = 2 * latency_us.max;
    messages * 2 * round_trip_us / 1_000
}

/// Gives the nodes the timers of `quorate serve`, unless the scenario has set others.
pub(crate) fn use_production_timers(scenario: &mut Scenario) {
    let sync_delay_ms = if scenario.has_leaders() { REPLICATED_SYNC_DELAY_MS } else { SYNC_DELAY_MS };
    for node in &mut scenario.topology.nodes {
        if node.lazy_sync_ms == NodeSpec::default().lazy_sync_ms {
            node.lazy_sync_ms = sync_delay_ms;
        }
    }
}

/// The single-node scenario of `seed`.
pub(crate) fn scenario(seed: u64) -> Scenario {
    let mut scenario = base_scenario(seed);
    traits::apply(&mut scenario, 0);
    scenario
}

/// The cluster scenario of `seed`.
pub(crate) fn cluster_scenario(seed: u64) -> Scenario {
    let (mut scenario, start_ms) = cluster::base_scenario(seed);
    // Upgrades are added first: they must overlap the base workloads, and some traits check for them.
    cluster::upgrades::perhaps(&mut scenario);
    traits::apply(&mut scenario, start_ms);
    scenario
}

/// The cluster scenario of `seed` with light workloads and many traits.
pub(crate) fn dense_scenario(seed: u64) -> Scenario {
    let mut scenario = cluster::light_scenario(seed);
    traits::apply_densely(&mut scenario, cluster::START_MS);
    scenario
}

/// The cluster scenario of `seed`, without traits.
pub(crate) fn cluster_base_scenario(seed: u64) -> Scenario {
    cluster::base_scenario(seed).0
}

/// The single-node scenario of `seed`, without traits.
///
/// # Panics
/// If the strategy rejects, which it never does.
fn base_scenario(seed: u64) -> Scenario {
    let mut bytes = [0; 32];
    for (index, chunk) in bytes.chunks_mut(8).enumerate() {
        chunk.copy_from_slice(&mix(seed.wrapping_add(mix(index as u64 + 1))).to_le_bytes());
    }
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let tree = swarm().new_tree(&mut runner).expect("the swarm rejects nothing");
    let mut scenario = Scenario { seed, ..tree.current() };
    permissions::restrict(&mut scenario);
    scenario
}

/// Any base scenario for a single node.
pub(crate) fn swarm() -> impl Strategy<Value = Scenario> {
    (profile(), families(), node(), latency(), 2..=6_usize).prop_flat_map(
        |(profile, families, node, latency_us, count)| {
            let faults = prop::collection::vec(fault(families, count), 0..=8);
            (Just(node), Just(latency_us), all_clients(&profile, count), faults).prop_map(
                |(node, latency_us, clients, kinds)| {
                    let mut scenario = Scenario::single_node("swarm", 0);
                    scenario.topology.nodes = vec![node];
                    scenario.topology.latency_us = latency_us;
                    scenario.clients = clients;
                    scenario.phases = PhaseDurations {
                        safety_ms: SAFETY_MS,
                        liveness_ms: liveness_ms(latency_us),
                        ..scenario.phases
                    };
                    let numbered = kinds
                        .into_iter()
                        .flatten()
                        .zip(0..)
                        .map(|(fault, number)| Fault { id: FaultId(number), ..fault });
                    scenario.faults = numbered.collect();
                    scenario
                },
            )
        },
    )
}

fn all_clients(
    profile: &WorkloadProfile,
    count: usize,
) -> impl Strategy<Value = Vec<sim::scenario::ClientSpec>> + use<> {
    (0..count).map(|number| client(profile, number)).collect::<Vec<_>>()
}

fn latency() -> impl Strategy<Value = RandomRange> {
    prop::sample::select(vec![(50, 200), (100, 1_000), (1_000, 20_000), (100, 80_000)])
        .prop_map(|(min, max)| RandomRange { min, max })
}

fn node() -> impl Strategy<Value = NodeSpec> {
    let sync = prop::sample::select(vec![(100, 500), (500, 3_000), (2_000, 20_000)]);
    let bytes = prop::sample::select(vec![4 << 10, 16 << 10, 64 << 10]);
    (sync, bytes.clone(), bytes, limits(), any::<bool>()).prop_map(
        |((min, max), segment_bytes, snapshot_log_bytes, limits, slow)| NodeSpec {
            limits,
            sync_us: RandomRange { min, max },
            auth_us: if slow {
                RandomRange { min: 0, max: 20_000 }
            } else {
                RandomRange { min: 0, max: 200 }
            },
            segment_bytes,
            snapshot_log_bytes,
            ..NodeSpec::default()
        },
    )
}

/// The default limits, or limits that are low enough for runs to reach them.
fn limits() -> impl Strategy<Value = Limits> {
    let narrow = (1..=8_u16, 5..=40_u32, 3..=30_u16, 2..=5_u32, prop::bool::weighted(0.3)).prop_map(
        |(inflight_max, queue_messages_max, receive_max, retained, few)| Limits {
            inflight_max,
            queue_messages_max,
            receive_max,
            outbox_bytes_max: 8 << 10,
            retained_messages_max: if few { retained } else { 1_000 },
            topic_alias_max: 3,
            topic_alias_out_max: 2,
            ..Limits::default()
        },
    );
    let wide = Just(Limits::default());
    prop::bool::weighted(0.25)
        .prop_flat_map(move |tight| if tight { narrow.clone().boxed() } else { wide.clone().boxed() })
}

#[cfg(test)]
mod tests {
    use super::scenario;
    use std::collections::BTreeSet;

    #[test]
    fn seeds_switch_fault_families_on_and_off() {
        let kinds = |seed| {
            let scenario = scenario(seed);
            scenario.faults.iter().map(|fault| fault.kind.name()).collect::<BTreeSet<_>>()
        };
        let all: Vec<BTreeSet<&str>> = (0..200).map(kinds).collect();
        let met: BTreeSet<&str> = all.iter().flatten().copied().collect();
        assert!(met.len() >= 20, "only {met:?}");
        assert!(all.iter().any(BTreeSet::is_empty), "some seed has no fault at all");
        assert!(all.iter().all(|kinds| kinds.len() < met.len()));
    }

    #[test]
    fn seeds_switch_operations_on_and_off() {
        let publishes_qos2 = |seed| {
            scenario(seed)
                .clients
                .iter()
                .any(|client| client.workload.as_ref().is_some_and(|load| load.weights.publish_qos2 > 0))
        };
        assert!((0..50).any(publishes_qos2));
        assert!(!(0..50).all(publishes_qos2));
    }
}
