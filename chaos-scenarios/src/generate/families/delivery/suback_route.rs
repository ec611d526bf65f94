//! A message is published the moment SUBACK arrives.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{Action, FaultKind, PublishSpec, Scenario, StepProgress, Trigger};

pub(in crate::generate::families) const FAMILY: ScenarioFamily =
    ScenarioFamily::new("suback-route", "SUBACK or CONNACK is sent before the route is live", make)
        .reported_in("bifromq#281");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("suback-route", seed);
    let publisher = builder.durable("publisher");
    for number in 0..builder.ms(2, 5) {
        let subscriber = if builder.rng.chance(1, 2) {
            builder.durable(&format!("s{number}"))
        } else {
            builder.clean(&format!("s{number}"))
        };
        let topic = format!("route/{number}");
        let filter = if builder.rng.chance(1, 2) { topic.clone() } else { "route/+".to_owned() };
        let at_ms = builder.ms(50, 1_500);
        let asked = builder.subscribe(at_ms, subscriber, &filter, QoS::ExactlyOnce);
        let connected =
            builder.at(at_ms + 1_000, subscriber, Action::Connect { clean_start: None, node: None });
        for (step, count) in [(asked, 3), (connected, 3)] {
            for _ in 0..count {
                let qos = builder.any_qos();
                let when = Trigger::After { step, milestone: StepProgress::Done, delay_ms: 0 };
                builder.scenario.step(when, publisher, Action::Publish(PublishSpec::new(&topic, qos)));
            }
        }
    }
    if builder.rng.chance(1, 2) {
        let extra_ms = builder.ms(5, 60);
        builder.fault(0, 3_000, FaultKind::SlowSync { node: NODE, extra_ms });
    }
    builder.ends(4_000)
}
