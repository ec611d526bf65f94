//! Clients subscribe, publish to the same topic and unsubscribe in one go. Programs that wait for
//! no answer do this.

use crate::stories::Story;
use crate::stories::plot::{Plot, subscribe_to};
use sim::history::Qos;
use sim::scenario::{Action, Scenario};

pub(in crate::stories) const STORY: Story = Story::new(
    "in-one-go",
    "what a client publishes right behind its SUBSCRIBE, or right before its UNSUBSCRIBE, does not come back to it",
    "rmqtt's and mosquitto's own test suites",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::new("in-one-go", seed);
    for name in ["one", "two", "three"] {
        let client = if plot.rng.chance(2, 3) { plot.clean(name) } else { plot.durable(name) };
        let mut at_ms = plot.ms(2_500, 3_500);
        for round in 0..6 {
            let topic = format!("{name}/{round}");
            let qos = plot.any_qos();
            if plot.rng.chance(1, 2) {
                plot.publish(at_ms, client, &format!("{name}/before"), Qos::AtLeastOnce);
            }
            plot.at(at_ms, client, subscribe_to(&topic, qos));
            for _ in 0..plot.rng.between(1, 3) {
                let qos = plot.any_qos();
                plot.publish(at_ms, client, &topic, qos);
            }
            if plot.rng.chance(1, 2) {
                plot.at(at_ms, client, Action::Unsubscribe { filters: vec![topic] });
            }
            at_ms += plot.ms(50, 600);
        }
    }
    plot.ends(8_000)
}
