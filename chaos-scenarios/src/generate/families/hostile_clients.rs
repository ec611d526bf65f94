//! Some clients violate the protocol, while others behave correctly.

use super::ScenarioFamily;
use super::builder::{NOTHING, RELIABLE, ScenarioBuilder};
use sim::history::{QoS, Subscription};
use sim::scenario::{Action, OpWeights, ProtocolViolation, Scenario};

pub(super) const FAMILY: ScenarioFamily =
    ScenarioFamily::new("hostile-clients", "a client that violates the protocol harms other clients", make);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("hostile-clients", seed);
    builder.durable_publisher("publisher", (100, 3_500), (5, 40), RELIABLE, &["t/a", "t/b"]);
    builder.durable_subscriber("subscriber", 20, "t/+", QoS::ExactlyOnce);
    let limits = &mut builder.scenario.topology.nodes[0].limits;
    limits.receive_max = 20;
    limits.topic_levels_max = 8;
    for number in 0..builder.ms(1, 4) {
        let hostile = builder.durable(&format!("hostile{number}"));
        let weights = OpWeights { violation: 3, subscribe: 1, publish_qos0: 2, ping: 1, ..NOTHING };
        builder.work(hostile, (100, 3_500), (10, 200), weights, &["t/a", "t/b/c/d/e/f/g/h/i/j"]);
        let load = builder.workload(hostile);
        load.subscriptions = vec![Subscription::plain("t/#", QoS::AtLeastOnce)];
        for _ in 0..3 {
            let at_ms = builder.ms(200, 3_500);
            let violation = if builder.rng.chance(1, 2) {
                ProtocolViolation::TooManyInFlight
            } else {
                ProtocolViolation::SecondConnect
            };
            builder.at(at_ms, hostile, Action::Misdeed(violation));
        }
    }
    builder.ends(4_500)
}
