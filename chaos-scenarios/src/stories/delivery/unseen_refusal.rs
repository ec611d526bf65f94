//! Publishes are refused while the disks are full, and the refusals do not reach their client. Space
//! returns, the client goes on publishing, and then its connection breaks. It resends everything.

use crate::stories::Story;
use crate::stories::plot::{EXACTLY_ONCE, NODE, Plot, RELIABLE};
use broker_core::ids::NodeId;
use sim::history::Qos;
use sim::scenario::{Direction, FaultKind, Scenario};

pub(in crate::stories) const STORY: Story = Story::new(
    "unseen-refusal",
    "a refused message is resent, and is accepted behind later messages of its publisher",
    "ours",
    |seed| refuse(Plot::new("unseen-refusal", seed), &[NODE]),
);

pub(in crate::stories) const IN_CLUSTER: Story = Story::new(
    "unseen-refusal-of-members",
    "a message that full members refused is resent, and is accepted behind later messages",
    "ours",
    |seed| {
        let plot = Plot::on_three_nodes("unseen-refusal-of-members", seed, &[1, 2, 4]);
        let nodes = plot.nodes.clone();
        refuse(plot, &nodes)
    },
);

fn refuse(mut plot: Plot, nodes: &[NodeId]) -> Scenario {
    let subscriber = plot.durable("subscriber");
    plot.subscribe(20, subscriber, "t/#", Qos::ExactlyOnce);
    let client = plot.durable_v5("publisher");
    let weights = if plot.rng.chance(1, 2) { EXACTLY_ONCE } else { RELIABLE };
    plot.work(client, (300, 5_000), (20, 60), weights, &["t/a", "t/b"]);
    let rising_ids = plot.rng.chance(1, 2);
    let conduct = &mut plot.spec(client).conduct;
    (conduct.inflight_max, conduct.rising_ids) = (200, rising_ids);
    let freed_ms = plot.ms(2_000, 2_500);
    for &node in nodes {
        plot.fault(500, freed_ms, FaultKind::DiskFull { node });
    }
    let (stalled_ms, reset_ms) = (freed_ms - plot.ms(100, 500), freed_ms + plot.ms(500, 1_500));
    plot.fault(stalled_ms, reset_ms + 1, FaultKind::Stall { client, direction: Direction::ToClient });
    plot.fault(reset_ms, reset_ms + 1, FaultKind::Reset { client });
    plot.ends(5_500)
}
