//! A new leader refuses an unlogged publish, and applies a resent duplicate of the same connection
//! before the refusal has reached the gateway.
//!
//! ```text
//!   -200 ms   a logged publish; the old leader's answer is delayed
//!      0 ms   the old leader stops, and the gateway resends the publish to the new leader
//!    800 ms   the answer has arrived; an unlogged publish is refused, and the refusal is delayed
//!   1700 ms   the duplicate is applied; the next unlogged publish must be refused too
//! ```

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{SETTLED_MS, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, PublishSpec, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "delayed-refusal",
    "an unlogged publish overtakes an earlier one whose refusal has not reached the gateway yet",
    make,
)
.of_one_version();

const STOP_MS: u64 = SETTLED_MS + 1_500;
const END_MS: u64 = STOP_MS + 4_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[4]);
    let nodes = builder.shuffled_nodes();
    let (old, new, gateway) = (nodes[0], nodes[1], nodes[2]);
    let subscriber = builder.clean("subscriber");
    builder.prefer_node(subscriber, new);
    builder.subscribe(50, subscriber, "t/#", QoS::AtLeastOnce);
    // With several topics, the leadership of some topic's shard is likely to move from `old` to `new`.
    for number in 0..8 {
        let (publisher, topic) = (builder.durable(&format!("publisher{number}")), format!("t/{number}"));
        builder.prefer_node(publisher, gateway);
        let logged = PublishSpec::new(&topic, QoS::AtLeastOnce).retained();
        builder.publish_spec(STOP_MS - 200, publisher, logged);
        builder.publish(STOP_MS + 800, publisher, &topic, QoS::AtLeastOnce);
        builder.publish(STOP_MS + 1_700, publisher, &topic, QoS::AtLeastOnce);
    }
    let latency = |from, to, extra_ms| FaultKind::PeerLatency { from, to, extra_ms };
    let (answer_ms, resend_ms, sync_ms) = (builder.ms(750, 850), builder.ms(100, 250), builder.ms(380, 470));
    builder.fault(STOP_MS - 300, END_MS, latency(old, gateway, answer_ms));
    builder.fault(STOP_MS, END_MS, FaultKind::Stop { node: old });
    // The duplicate arrives after the old leader has gone, so its commit waits for the gateway's disk.
    builder.fault(STOP_MS - 300, STOP_MS + 700, latency(gateway, new, resend_ms));
    builder.fault(STOP_MS, STOP_MS + 700, FaultKind::SlowSync { node: gateway, extra_ms: sync_ms });
    builder.fault(STOP_MS + 750, END_MS, latency(new, gateway, 1_200));
    builder.ends(END_MS)
}
