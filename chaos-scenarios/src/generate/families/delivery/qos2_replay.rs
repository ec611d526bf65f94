//! A publisher loses its connection, or the broker its node, at every point of the QoS 2 handshake.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{EXACTLY_ONCE, NODE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "qos2-replay",
    "a QoS 2 message is lost or duplicated when its handshake is interrupted and replayed",
    make,
)
.reported_in("vernemq#2552");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("qos2-replay", seed);
    let publisher = builder.durable("publisher");
    let subscriber = builder.durable_subscriber("subscriber", 20, "t", QoS::ExactlyOnce);
    builder.work(publisher, (200, 4_000), (1, 60), EXACTLY_ONCE, &["t"]);
    builder.spec(publisher).conduct.inflight_max = 8;
    builder.spec(publisher).conduct.double_pubrel_percent = if builder.rng.chance(1, 2) { 30 } else { 0 };
    for _ in 0..builder.ms(4, 16) {
        let at_ms = builder.ms(250, 4_000);
        match builder.rng.below(5) {
            0 => builder.fault(at_ms, at_ms, FaultKind::Reset { client: subscriber }),
            1 => builder.crash(NODE, at_ms),
            _ => builder.fault(at_ms, at_ms, FaultKind::Reset { client: publisher }),
        }
    }
    builder.maybe_slow_disk();
    builder.ends(4_500)
}
