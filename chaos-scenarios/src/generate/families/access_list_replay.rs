//! A client loses a read permission while messages for it are queued and retained, and may regain it.

use super::ScenarioFamily;
use super::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{AccessAction, AccessRule, FaultKind, OpWeights, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "access-list-replay",
    "queued or retained messages reach a client whose permission to read them was revoked, or are lost although it is restored",
    make,
)
.reported_in("BIT-nats-2026-58209");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("access-list-replay", seed);
    let publisher = builder.durable("publisher");
    let reader = builder.durable("reader");
    let late = builder.clean("late");
    builder.spec(late).connect_at = None;
    builder.work(
        publisher,
        (100, 3_500),
        (5, 40),
        OpWeights { retain: 2, ..RELIABLE },
        &["open/a", "secret/a", "secret/b"],
    );
    builder.will(publisher, "secret/will", QoS::AtLeastOnce, 0);
    builder.subscribe(20, reader, "#", QoS::ExactlyOnce);
    let lost_ms = builder.ms(500, 2_000);
    let deny = |client, action| AccessRule::deny(client, action, "secret/#");
    builder.access_list(0, Vec::new());
    builder.access_list(
        lost_ms,
        vec![deny(Some(reader), AccessAction::Subscribe), deny(Some(late), AccessAction::Subscribe)],
    );
    if builder.rng.chance(1, 2) {
        builder.access_list(lost_ms + 1_500, vec![deny(None, AccessAction::Publish)]);
        let at_ms = lost_ms + 1_600;
        builder.fault(at_ms, at_ms, FaultKind::Reset { client: publisher });
    }
    let (gone, back) = (builder.ms(300, lost_ms), lost_ms + builder.ms(100, 1_500));
    builder.away(reader, gone, back);
    builder.connect(lost_ms + 500, late);
    builder.subscribe(lost_ms + 600, late, "+/+", QoS::AtLeastOnce);
    if builder.rng.chance(1, 2) {
        builder.crash_between(500, 3_500);
    }
    if builder.scenario.acl.len() == 2 && builder.rng.chance(3, 4) {
        // The undo may come while the reader locks its backlog, afterwards, or during a second absence.
        let restored_ms = (back + builder.ms(0, 60) * builder.ms(0, 12)).min(4_300);
        builder.access_list(restored_ms, Vec::new());
        if builder.rng.chance(1, 3) {
            let gone_again = builder.ms(back + 1, restored_ms + 1);
            builder.away(reader, gone_again, restored_ms + 100);
        }
    }
    builder.ends(4_500)
}
