//! Members of a shared group disconnect, crash or unsubscribe with messages in flight.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::{Action, FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "shared-redispatch",
    "a departed group member's unacknowledged messages are not redispatched as MQTT specifies",
    make,
)
.reported_in("emqx PR#9094, emqx PR#8527, vernemq#595");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("shared-redispatch", seed);
    builder.durable_publisher("publisher", (200, 3_500), (2, 40), RELIABLE, &["job/a", "job/b"]);
    for name in ["one", "two", "three"] {
        let member = if builder.rng.chance(2, 3) { builder.durable_v5(name) } else { builder.clean(name) };
        let qos = builder.reliable();
        builder.subscribe(50, member, "$share/g/job/+", qos);
        builder.spec(member).conduct.ack_ms.max = builder.ms(0, 100);
        builder.spec(member).receive_max = Some(10);
        let (from_ms, until_ms) = (builder.ms(400, 2_000), builder.ms(2_100, 3_800));
        match builder.rng.below(6) {
            0 => builder.fault(from_ms, until_ms, FaultKind::NoAck { client: member }),
            1 => builder.fault(from_ms, until_ms, FaultKind::ClientCrash { client: member }),
            2 => builder.away(member, from_ms, until_ms),
            3 => builder.unsubscribe(from_ms, member, "$share/g/job/+"),
            4 => {
                builder.fault(from_ms, from_ms + 300, FaultKind::NoAck { client: member });
                builder.at(from_ms + 250, member, Action::Drop);
                builder.at(from_ms + 400, member, Action::Connect { clean_start: Some(true), node: None });
            }
            _ => builder.fault(from_ms, from_ms, FaultKind::Reset { client: member }),
        }
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(500, 3_500);
    }
    builder.ends(5_000)
}
