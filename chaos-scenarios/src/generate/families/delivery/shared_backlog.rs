//! All members of a shared group stop, messages accumulate, and other clients take over.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::Scenario;

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "shared-backlog",
    "the backlog of a shared subscription waits for absent members, although another member is idle",
    make,
)
.reported_in("vernemq#1958, vernemq#1434, vernemq#1869");

const GROUP: &str = "$share/g/job/+";

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new(FAMILY.name, seed);
    builder.durable_publisher("publisher", (5_000, 7_500), (5, 40), RELIABLE, &["job/a", "job/b"]);
    let mut workers = Vec::new();
    for number in 0..builder.ms(1, 4) {
        let (worker, qos) = (builder.durable(&format!("worker{number}")), builder.reliable());
        builder.subscribe(50, worker, GROUP, qos);
        // The members disconnect well after a cluster's first elections. Before that, the checkers cannot
        // tell how soon the broker must notice a disconnect.
        let at_ms = builder.ms(3_500, 3_800);
        builder.leave(at_ms, worker);
        workers.push(worker);
    }
    let newcomer =
        if builder.rng.chance(2, 3) { builder.durable_v5("newcomer") } else { builder.clean("newcomer") };
    let (joins_ms, qos) = (builder.ms(6_500, 9_000), builder.reliable());
    builder.spec(newcomer).connect_at = None;
    builder.spec(newcomer).receive_max = Some(*builder.rng.pick(&[2, 10, 100]));
    builder.spec(newcomer).conduct.ack_ms.max = builder.ms(0, 30);
    builder.connect(joins_ms, newcomer);
    builder.subscribe(joins_ms + 10, newcomer, GROUP, qos);
    // The newcomer may leave while it holds messages, and a former worker then takes the rest.
    if builder.rng.chance(1, 3) {
        let at_ms = joins_ms + builder.ms(20, 600);
        builder.leave(at_ms, newcomer);
        builder.connect(at_ms + 200, workers[0]);
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(5_500, 9_500);
    }
    builder.ends(14_000)
}
