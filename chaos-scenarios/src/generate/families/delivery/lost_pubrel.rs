//! Links that stall in one direction and then break, in the middle of handshakes.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{Direction, FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily =
    ScenarioFamily::new("lost-pubrel", "PUBREL is lost, or a resend lacks DUP, without any crash", make)
        .reported_in("bifromq#281");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("lost-pubrel", seed);
    let publisher = builder.durable("publisher");
    let subscriber = builder.durable_subscriber("subscriber", 20, "t/+", QoS::ExactlyOnce);
    builder.work(publisher, (200, 4_000), (2, 50), RELIABLE, &["t/a", "t/b"]);
    builder.spec(subscriber).conduct.ack_ms.max = builder.ms(0, 40);
    for _ in 0..builder.ms(3, 10) {
        let from_ms = builder.ms(250, 3_800);
        let until_ms = from_ms + builder.ms(1, 200);
        let client = if builder.rng.chance(1, 2) { publisher } else { subscriber };
        let direction = *builder.rng.pick(&[Direction::ToBroker, Direction::ToClient, Direction::Both]);
        builder.fault(from_ms, until_ms, FaultKind::Stall { client, direction });
        builder.fault(until_ms, until_ms, FaultKind::Reset { client });
    }
    builder.ends(4_500)
}
