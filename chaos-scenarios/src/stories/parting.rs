//! Clients come and go while nothing is at fault. The broker has no excuse for a broken promise.

use super::Story;
use super::plot::{CALM_MS, NOTHING, Plot, RELIABLE};
use broker_core::ids::NodeId;
use sim::history::{Disconnect, Qos};
use sim::scenario::{Action, Scenario, Weights};

pub(super) const HASTE: Story = Story::new(
    "sends-and-leaves",
    "a device sends CONNECT, its readings and DISCONNECT in one go, and the readings are lost",
    "mosquitto's own test suite",
    haste,
)
.of_one_version();

pub(super) const EXPIRY: Story = Story::new(
    "kept-for-so-long",
    "DISCONNECT says how long the session is to be kept, and it is kept for as long as CONNECT said",
    "ours",
    expiry,
)
.of_one_version();

pub(super) const PEACE: Story = Story::new(
    "in-peace",
    "nothing is at fault, and somebody waits all the same: for an answer, for a will, or to be let in",
    "ours",
    peace,
)
.of_one_version();

fn haste(seed: u64) -> Scenario {
    let mut plot = Plot::new("sends-and-leaves", seed);
    for (name, qos) in [("reliable", Qos::ExactlyOnce), ("plain", Qos::AtMostOnce)] {
        let reader = plot.durable(name);
        plot.subscribe(1_000, reader, "device/#", qos);
    }
    for number in 0..4 {
        let device = plot.clean(&format!("device{number}"));
        plot.spec(device).connect_at = None;
        plot.spec(device).conduct.patience_ms = 0;
        // One that is back at once comes back to the same node. At another, its connections would not
        // come to the shard of its session in the order in which it opened them.
        let is_soon_back = plot.rng.chance(1, 2);
        let mut at_ms = CALM_MS + plot.ms(0, 1_000);
        for _ in 0..4 {
            match is_soon_back {
                true => plot.connect_to(at_ms, device, NodeId(1)),
                false => plot.connect(at_ms, device),
            };
            // The first readings may be answered while the last ones are sent.
            let between_ms = *plot.rng.pick(&[0, 0, 1, 3]);
            for _ in 0..plot.rng.between(1, 12) {
                let qos = plot.any_qos();
                plot.publish(at_ms, device, &format!("device/{number}"), qos);
                at_ms += between_ms;
            }
            plot.at(at_ms, device, Action::Disconnect(Disconnect::default()));
            at_ms += if is_soon_back { plot.ms(1, 10) } else { plot.ms(300, 1_000) };
        }
    }
    plot.ends(CALM_MS + 6_500)
}

fn expiry(seed: u64) -> Scenario {
    let mut plot = Plot::new("kept-for-so-long", seed);
    let publisher = plot.durable("publisher");
    plot.work(publisher, (300, CALM_MS + 9_500), (50, 400), RELIABLE, &["t"]);
    for name in ["one", "two", "three", "four"] {
        let client = plot.durable_v5(name);
        plot.spec(client).session_expiry_s = *plot.rng.pick(&[1, 3_600, u32::MAX]);
        plot.subscribe(50, client, "t", Qos::ExactlyOnce);
        let session_expiry_s = Some(*plot.rng.pick(&[0, 1, 1, 3_600, u32::MAX]));
        let gone_ms = CALM_MS + plot.ms(0, 2_000);
        plot.at(gone_ms, client, Action::Disconnect(Disconnect { reason: 0, session_expiry_s }));
        let back_ms = gone_ms + plot.ms(100, 7_000);
        plot.connect(back_ms, client);
    }
    plot.ends(CALM_MS + 10_000)
}

fn peace(seed: u64) -> Scenario {
    let mut plot = Plot::new("in-peace", seed);
    let watcher = plot.durable("watcher");
    plot.subscribe(50, watcher, "will/#", Qos::ExactlyOnce);
    for name in ["one", "two", "three", "four"] {
        let client = if plot.rng.chance(2, 3) { plot.durable(name) } else { plot.clean(name) };
        let (qos, delay_s) = (plot.reliable(), plot.ms(0, 3));
        plot.will(client, &format!("will/{name}"), qos, u32::try_from(delay_s).expect("a small number"));
        plot.subscribe(50, client, &format!("{name}/#"), Qos::AtLeastOnce);
        let mut at_ms = CALM_MS + plot.ms(0, 2_000);
        for _ in 0..3 {
            match plot.rng.below(3) {
                // The client's own next connection takes over its session.
                0 => drop(plot.connect(at_ms, client)),
                1 => drop(plot.at(at_ms, client, Action::Drop)),
                _ => drop(plot.leave(at_ms, client)),
            }
            at_ms += plot.ms(100, 6_000);
            plot.connect(at_ms, client);
            at_ms += plot.ms(500, 2_000);
        }
        let weights =
            Weights { publish_qos1: 1, publish_qos2: 1, subscribe: 1, unsubscribe: 1, ping: 1, ..NOTHING };
        plot.work(client, (CALM_MS, CALM_MS + 14_000), (300, 2_000), weights, &[&format!("{name}/t")]);
    }
    plot.ends(CALM_MS + 15_000)
}
