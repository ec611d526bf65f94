//! Devices that wake, publish, and sleep once they have the acknowledgement. Their commands are queued or
//! retained in other shards than their readings.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{SETTLED_MS, ScenarioBuilder, subscribe_to};
use broker_core::ids::ShardId;
use sim::history::Disconnect;
use sim::scenario::{Action, FaultKind, PublishSpec, Scenario, StepProgress, Trigger};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "sleeping-devices",
    "an acknowledgement overtakes queued or retained messages, or a retained message overtakes its SUBACK",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster(FAMILY.name, seed);
    builder.maybe_slow_disk();
    let operator = builder.durable("operator");
    for number in 0..6 {
        let settings = PublishSpec::new(&format!("settings/{number}"), builder.any_qos());
        builder.publish_spec(SETTLED_MS - 2_000, operator, settings.retained());
    }
    for number in 0..6 {
        let (name, commands) = (format!("device{number}"), format!("commands/{number}"));
        let is_durable = builder.rng.chance(2, 3);
        let device = if is_durable { builder.durable(&name) } else { builder.clean(&name) };
        builder.spec(device).conduct.resubscribes = false;
        let qos = builder.reliable();
        builder.subscribe(50, device, &commands, qos);
        builder.leave(SETTLED_MS - 1_000, device);
        for round in 0..3 {
            let (at_ms, node) = (SETTLED_MS + round * 2_000 + builder.ms(0, 200), builder.any_node());
            builder.publish(at_ms, operator, &commands, qos);
            let mut step = builder.connect_to(at_ms + 800, device, node);
            let subscribe = builder.rng.chance(1, 2).then(|| subscribe_to("settings/+", builder.any_qos()));
            let request = match builder.rng.chance(1, 4) {
                true => Action::Ping,
                false => Action::Publish(PublishSpec::new(&format!("readings/{number}"), builder.reliable())),
            };
            // The device disconnects only after 200 ms, so that a late message still appears in the history.
            let sleep = (Action::Disconnect(Disconnect::default()), 200);
            for (action, delay_ms) in subscribe.into_iter().chain([request]).map(|it| (it, 0)).chain([sleep])
            {
                let when = Trigger::After { step, milestone: StepProgress::Done, delay_ms };
                step = builder.scenario.step(when, device, action);
            }
        }
        builder.connect(SETTLED_MS + 7_500, device);
    }
    if builder.rng.chance(1, 2) {
        let (otherwise, power) = (builder.any_node(), builder.rng.chance(1, 2));
        let at_ms = SETTLED_MS + builder.ms(2_500, 3_100);
        builder.fault(at_ms, at_ms + 3_000, FaultKind::CrashLeader { shard: ShardId(0), otherwise, power });
    }
    builder.ends(SETTLED_MS + 8_000)
}
