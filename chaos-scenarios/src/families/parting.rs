//! Clients come and go while nothing is at fault. The broker has no excuse for a broken promise.

use super::ScenarioFamily;
use super::builder::{CALM_MS, NOTHING, RELIABLE, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::history::{Disconnect, Qos};
use sim::scenario::{Action, Scenario, Weights};

pub(super) const HASTE: ScenarioFamily = ScenarioFamily::new(
    "sends-and-leaves",
    "a device sends CONNECT, its readings and DISCONNECT in one go, and the readings are lost",
    "mosquitto's own test suite",
    haste,
)
.of_one_version();

pub(super) const EXPIRY: ScenarioFamily = ScenarioFamily::new(
    "kept-for-so-long",
    "DISCONNECT says how long the session is to be kept, and it is kept for as long as CONNECT said",
    "ours",
    expiry,
)
.of_one_version();

pub(super) const PEACE: ScenarioFamily = ScenarioFamily::new(
    "in-peace",
    "nothing is at fault, and somebody waits all the same: for an answer, for a will, or to be let in",
    "ours",
    peace,
)
.of_one_version();

fn haste(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("sends-and-leaves", seed);
    for (name, qos) in [("reliable", Qos::ExactlyOnce), ("plain", Qos::AtMostOnce)] {
        let reader = builder.durable(name);
        builder.subscribe(1_000, reader, "device/#", qos);
    }
    for number in 0..4 {
        let device = builder.clean(&format!("device{number}"));
        builder.spec(device).connect_at = None;
        builder.spec(device).conduct.patience_ms = 0;
        // One that is back at once comes back to the same node. At another, its connections would not
        // come to the shard of its session in the order in which it opened them.
        let is_soon_back = builder.rng.chance(1, 2);
        let mut at_ms = CALM_MS + builder.ms(0, 1_000);
        for _ in 0..4 {
            match is_soon_back {
                true => builder.connect_to(at_ms, device, NodeId(1)),
                false => builder.connect(at_ms, device),
            };
            // The first readings may be answered while the last ones are sent.
            let between_ms = *builder.rng.pick(&[0, 0, 1, 3]);
            for _ in 0..builder.rng.between(1, 12) {
                let qos = builder.any_qos();
                builder.publish(at_ms, device, &format!("device/{number}"), qos);
                at_ms += between_ms;
            }
            builder.at(at_ms, device, Action::Disconnect(Disconnect::default()));
            at_ms += if is_soon_back { builder.ms(1, 10) } else { builder.ms(300, 1_000) };
        }
    }
    builder.ends(CALM_MS + 6_500)
}

fn expiry(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("kept-for-so-long", seed);
    let publisher = builder.durable("publisher");
    builder.work(publisher, (300, CALM_MS + 9_500), (50, 400), RELIABLE, &["t"]);
    for name in ["one", "two", "three", "four"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = *builder.rng.pick(&[1, 3_600, u32::MAX]);
        builder.subscribe(50, client, "t", Qos::ExactlyOnce);
        let session_expiry_s = Some(*builder.rng.pick(&[0, 1, 1, 3_600, u32::MAX]));
        let gone_ms = CALM_MS + builder.ms(0, 2_000);
        builder.at(gone_ms, client, Action::Disconnect(Disconnect { reason: 0, session_expiry_s }));
        let back_ms = gone_ms + builder.ms(100, 7_000);
        builder.connect(back_ms, client);
    }
    builder.ends(CALM_MS + 10_000)
}

fn peace(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("in-peace", seed);
    let watcher = builder.durable("watcher");
    builder.subscribe(50, watcher, "will/#", Qos::ExactlyOnce);
    for name in ["one", "two", "three", "four"] {
        let client = if builder.rng.chance(2, 3) { builder.durable(name) } else { builder.clean(name) };
        let (qos, delay_s) = (builder.reliable(), builder.ms(0, 3));
        builder.will(client, &format!("will/{name}"), qos, u32::try_from(delay_s).expect("a small number"));
        builder.subscribe(50, client, &format!("{name}/#"), Qos::AtLeastOnce);
        let mut at_ms = CALM_MS + builder.ms(0, 2_000);
        for _ in 0..3 {
            match builder.rng.below(3) {
                // The client's own next connection takes over its session.
                0 => drop(builder.connect(at_ms, client)),
                1 => drop(builder.at(at_ms, client, Action::Drop)),
                _ => drop(builder.leave(at_ms, client)),
            }
            at_ms += builder.ms(100, 6_000);
            builder.connect(at_ms, client);
            at_ms += builder.ms(500, 2_000);
        }
        let weights =
            Weights { publish_qos1: 1, publish_qos2: 1, subscribe: 1, unsubscribe: 1, ping: 1, ..NOTHING };
        builder.work(client, (CALM_MS, CALM_MS + 14_000), (300, 2_000), weights, &[&format!("{name}/t")]);
    }
    builder.ends(CALM_MS + 15_000)
}
