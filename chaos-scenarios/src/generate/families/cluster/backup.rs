//! A backup under load and faults, which is restored into another topology under the same faults.
//!
//! In half of the seeds, the clients keep working during the backup, which models disaster recovery. In the
//! others, they crash just before it with open exchanges, which models a migration.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use crate::generate::generator::cluster::faults::ClusterFaultClasses;
use crate::generate::generator::cluster::outage;
use broker_core::ids::NodeId;
use sim::history::{ClientIndex, QoS};
use sim::scenario::{FaultKind, OpWeights, RandomRange, Scenario};

pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "backup-and-restore",
    "a backup under load and faults, restored into another topology, lacks or repeats a message",
    make,
)
.of_one_version();

const TOPICS: [&str; 5] = ["lab/a", "lab/b", "lab/c/1", "lab/c/2", "hall/a"];
const FILTERS: [&str; 5] = ["#", "#", "lab/#", "+/a", "lab/c/+"];
const SAFETY_MS: u64 = 10_000;

fn make(seed: u64) -> Scenario {
    let mut builder = match seed % 7 {
        0 => ScenarioBuilder::new(FAMILY.name, seed),
        _ => ScenarioBuilder::in_cluster(FAMILY.name, seed),
    };
    let backup_ms = builder.ms(2_500, 4_500);
    (0..builder.rng.between(2, 4)).for_each(|number| add_subscriber(&mut builder, number, backup_ms));
    (0..builder.rng.between(1, 3)).for_each(|number| add_publisher(&mut builder, number, backup_ms));
    if builder.rng.chance(1, 2) {
        let crash_ms = backup_ms - builder.ms(1, 50);
        for client in (0..builder.scenario.clients.len() as u32).map(ClientIndex) {
            builder.fault(crash_ms, SAFETY_MS, FaultKind::ClientCrash { client });
        }
    }

    let nodes = *builder.rng.pick(&[1, 3, 3, 5]);
    let same = u16::try_from(builder.scenario.shards()).expect("few shards");
    let shards = *builder.rng.pick(&[same, same, same, 1, 3, 8]);
    let replicas = *builder.rng.pick(&[3, 3, 5]);
    builder.fault(backup_ms, backup_ms, FaultKind::Backup { nodes, shards, replicas });
    for _ in 0..builder.rng.below(5) {
        let from_ms = backup_ms - 500 + builder.rng.below(2_000);
        add_fault(&mut builder, from_ms);
    }
    // The measurements of the seeded bugs depend on the first seeds.
    if seed >= 150 && !seed.is_multiple_of(3) {
        builder.fault(0, 0, FaultKind::AnnotateMessages { defaults: true });
    }
    builder.ends(SAFETY_MS)
}

/// Adds a durable subscriber that is prompt, slow or absent at the time of the backup.
fn add_subscriber(builder: &mut ScenarioBuilder, number: u64, backup_ms: u64) {
    let client = builder.durable(&format!("subscriber{number}"));
    let (filter, qos) = (*builder.rng.pick(&FILTERS), builder.reliable());
    builder.subscribe(20, client, filter, qos);
    builder.spec(client).receive_max = *builder.rng.pick(&[None, Some(2), Some(20)]);
    match builder.rng.below(4) {
        0 => {}
        1 => builder.spec(client).conduct.ack_ms = RandomRange { min: 0, max: 200 },
        2 => {
            let from_ms = backup_ms - builder.ms(50, 1_000);
            builder.fault(from_ms, backup_ms + 2_000, FaultKind::NoAck { client });
        }
        _ => {
            let (from_ms, until_ms) = (builder.ms(500, backup_ms - 100), builder.ms(backup_ms, SAFETY_MS));
            builder.away(client, from_ms, until_ms);
        }
    }
}

/// Adds a durable publisher. Large payloads make a shard's export span several chunks.
fn add_publisher(builder: &mut ScenarioBuilder, number: u64, backup_ms: u64) {
    let client = builder.durable(&format!("publisher{number}"));
    let weights = OpWeights { publish_qos1: 8, publish_qos2: 12, retain: 4, clear: 1, ..NOTHING };
    builder.work(client, (300, backup_ms + 2_000), (5, 90), weights, &TOPICS);
    let max = *builder.rng.pick(&[100, 100, 100, 8_000]);
    builder.workload(client).payload_bytes = RandomRange { min: 0, max };
    if builder.rng.chance(1, 2) {
        builder.will(client, "lab/c/will", QoS::ExactlyOnce, 0);
    }
}

pub(super) fn add_fault(builder: &mut ScenarioBuilder, from_ms: u64) {
    let nodes: Vec<NodeId> = builder.nodes.clone();
    match builder.rng.below(3) {
        choice if choice == 0 || nodes.is_empty() => {
            let node = builder.any_node();
            builder.crash(node, from_ms);
        }
        1 => {
            let (kind, length_ms) = (outage(&mut builder.rng, &nodes), builder.ms(100, 4_000));
            builder.fault(from_ms, from_ms + length_ms, kind);
        }
        _ => {
            let families = ClusterFaultClasses::draw(&mut builder.rng);
            for (from_ms, until_ms, kind) in families.fault(&mut builder.rng, &nodes, from_ms) {
                builder.fault(from_ms, until_ms, kind);
            }
        }
    }
}
