//! A new leader refuses an unlogged publish, and applies a resent duplicate of the same connection
//! before the refusal has reached the gateway.
//!
//! ```text
//!   -200 ms   a logged publish; the old leader's answer is delayed
//!      0 ms   the old leader stops, and the gateway resends the publish to the new leader
//!    800 ms   the answer has arrived; an unlogged publish is refused, and the refusal is delayed
//!   1700 ms   the duplicate is applied; the next unlogged publish must be refused too
//! ```

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::{CALM_MS, Plot};
use sim::history::Qos;
use sim::scenario::{Action, FaultKind, PublishSpec, Scenario};

pub(super) const STORY: Story = Story::new(
    "delayed-refusal",
    "an unlogged publish overtakes an earlier one whose refusal has not reached the gateway yet",
    "ours",
    make,
)
.of_one_version();

const STOP_MS: u64 = CALM_MS + 1_500;
const END_MS: u64 = STOP_MS + 4_000;

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(STORY.name, seed, &[4]);
    let nodes = cluster::shuffled(&mut plot.rng, &plot.nodes);
    let (old, new, gateway) = (nodes[0], nodes[1], nodes[2]);
    let subscriber = plot.clean("subscriber");
    plot.at_home(subscriber, new);
    plot.subscribe(50, subscriber, "t/#", Qos::AtLeastOnce);
    // With several topics, one is likely to move from `old` to `new`.
    for number in 0..8 {
        let (publisher, topic) = (plot.durable(&format!("publisher{number}")), format!("t/{number}"));
        plot.at_home(publisher, gateway);
        let logged = PublishSpec::new(&topic, Qos::AtLeastOnce).retained();
        plot.at(STOP_MS - 200, publisher, Action::Publish(logged));
        plot.publish(STOP_MS + 800, publisher, &topic, Qos::AtLeastOnce);
        plot.publish(STOP_MS + 1_700, publisher, &topic, Qos::AtLeastOnce);
    }
    let latency = |from, to, extra_ms| FaultKind::PeerLatency { from, to, extra_ms };
    let (answer_ms, resend_ms, sync_ms) = (plot.ms(750, 850), plot.ms(100, 250), plot.ms(380, 470));
    plot.fault(STOP_MS - 300, END_MS, latency(old, gateway, answer_ms));
    plot.fault(STOP_MS, END_MS, FaultKind::Stop { node: old });
    // The duplicate arrives after the old leader has gone, so its commit waits for the gateway's disk.
    plot.fault(STOP_MS - 300, STOP_MS + 700, latency(gateway, new, resend_ms));
    plot.fault(STOP_MS, STOP_MS + 700, FaultKind::SlowSync { node: gateway, extra_ms: sync_ms });
    plot.fault(STOP_MS + 750, END_MS, latency(new, gateway, 1_200));
    plot.ends(END_MS)
}
