//! Clients connect and disconnect without any faults, so no exemption applies to any invariant.

use super::ScenarioFamily;
use super::builder::{NOTHING, RELIABLE, SETTLED_MS, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::history::{Disconnect, QoS};
use sim::scenario::{Action, OpWeights, Scenario};

pub(super) const SEND_AND_DISCONNECT: ScenarioFamily = ScenarioFamily::new(
    "publish-and-disconnect",
    "publishes that are pipelined between CONNECT and DISCONNECT are lost",
    send_and_disconnect,
)
.reported_in("mosquitto's own test suite")
.of_one_version();

pub(super) const EXPIRY: ScenarioFamily = ScenarioFamily::new(
    "disconnect-session-expiry",
    "the session expiry interval in DISCONNECT does not override the one in CONNECT",
    expiry,
)
.of_one_version();

pub(super) const FAULT_FREE: ScenarioFamily = ScenarioFamily::new(
    "no-faults",
    "an answer, a will or a CONNACK is delayed although there is no fault",
    fault_free,
)
.of_one_version();

fn send_and_disconnect(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("publish-and-disconnect", seed);
    for (name, qos) in [("reliable", QoS::ExactlyOnce), ("plain", QoS::AtMostOnce)] {
        builder.durable_subscriber(name, 1_000, "device/#", qos);
    }
    for number in 0..4 {
        let device = builder.clean(&format!("device{number}"));
        builder.spec(device).connect_at = None;
        builder.spec(device).conduct.patience_ms = 0;
        // A client that reconnects at once uses the same node. Through another node, its connections could
        // reach the session's shard out of order.
        let is_soon_back = builder.rng.chance(1, 2);
        let mut at_ms = SETTLED_MS + builder.ms(0, 1_000);
        for _ in 0..4 {
            match is_soon_back {
                true => builder.connect_to(at_ms, device, NodeId(1)),
                false => builder.connect(at_ms, device),
            };
            // With a pause between publishes, the first may be acknowledged before the last is sent.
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
    builder.ends(SETTLED_MS + 6_500)
}

fn expiry(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("disconnect-session-expiry", seed);
    builder.durable_publisher("publisher", (300, SETTLED_MS + 9_500), (50, 400), RELIABLE, &["t"]);
    for name in ["one", "two", "three", "four"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = *builder.rng.pick(&[1, 3_600, u32::MAX]);
        builder.subscribe(50, client, "t", QoS::ExactlyOnce);
        let session_expiry_s = Some(*builder.rng.pick(&[0, 1, 1, 3_600, u32::MAX]));
        let gone_ms = SETTLED_MS + builder.ms(0, 2_000);
        builder.at(gone_ms, client, Action::Disconnect(Disconnect { reason: 0, session_expiry_s }));
        let back_ms = gone_ms + builder.ms(100, 7_000);
        builder.connect(back_ms, client);
    }
    builder.ends(SETTLED_MS + 10_000)
}

fn fault_free(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("no-faults", seed);
    builder.durable_subscriber("watcher", 50, "will/#", QoS::ExactlyOnce);
    for name in ["one", "two", "three", "four"] {
        let client = if builder.rng.chance(2, 3) { builder.durable(name) } else { builder.clean(name) };
        let (qos, delay_s) = (builder.reliable(), builder.ms(0, 3));
        builder.will(client, &format!("will/{name}"), qos, u32::try_from(delay_s).expect("a small number"));
        builder.subscribe(50, client, &format!("{name}/#"), QoS::AtLeastOnce);
        let mut at_ms = SETTLED_MS + builder.ms(0, 2_000);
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
            OpWeights { publish_qos1: 1, publish_qos2: 1, subscribe: 1, unsubscribe: 1, ping: 1, ..NOTHING };
        builder.work(
            client,
            (SETTLED_MS, SETTLED_MS + 14_000),
            (300, 2_000),
            weights,
            &[&format!("{name}/t")],
        );
    }
    builder.ends(SETTLED_MS + 15_000)
}
