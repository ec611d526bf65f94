//! Measures failover times after a shard leader crashes or shuts down. All times are simulated.

use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::time::{Duration, Instant};
use chaos_checkers::model::{Model, Publication};
use sim::history::{DownReason, EventKind, QoS};
use sim::scenario::Architecture;
use std::collections::{BTreeMap, BTreeSet};

/// The unavailability that clients saw after the loss of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverDowntime {
    /// The time until a publish to one of its shards was acknowledged. Only publishes count that
    /// were sent after the crash, or after the leader was told to stop.
    pub acknowledged: Option<Duration>,
    /// The time until such a publish reached a subscriber.
    pub delivered: Option<Duration>,
}

/// The failover after each crash of a node that led shards, for the causes that `is_counted` accepts. Peers
/// detect a killed process at once, because its connections close; they detect a power loss only by a
/// timeout.
pub fn failovers(model: &Model<'_>, is_counted: impl Fn(&DownReason) -> bool) -> Vec<FailoverDowntime> {
    let ends = leader_losses(model, |kind| match kind {
        EventKind::NodeDown { node, why } if is_counted(why) => Some(*node),
        _ => None,
    });
    ends.into_iter().map(|(at, led)| failover(model, at, &led)).collect()
}

/// The time at which each shard leader stopped, with the shards that it led. `ends` returns the node that a
/// record stops, if any.
fn leader_losses(
    model: &Model<'_>,
    ends: impl Fn(&EventKind) -> Option<NodeId>,
) -> Vec<(Instant, BTreeSet<ShardId>)> {
    let Architecture::Ownership { shards, .. } = model.scenario.architecture else { return Vec::new() };
    let mut leaders: BTreeMap<ShardId, NodeId> = BTreeMap::new();
    let mut found = Vec::new();
    for record in &model.history.records {
        if let EventKind::Broker { node, event: Event::Leading { shard, .. } } = &record.kind
            && shard.0 < shards
        {
            leaders.insert(*shard, *node);
        }
        let Some(node) = ends(&record.kind) else { continue };
        let led: BTreeSet<ShardId> =
            leaders.iter().filter(|(_, leader)| **leader == node).map(|(shard, _)| *shard).collect_btree();
        if !led.is_empty() {
            found.push((record.at, led));
        }
    }
    found
}

fn failover(model: &Model<'_>, down: Instant, led: &BTreeSet<ShardId>) -> FailoverDowntime {
    let placement = model.scenario.placement();
    let after = |message: &&Publication<'_>| {
        message.qos != QoS::AtMostOnce
            && message.will_of.is_none()
            && model.at(message.first().index) > down
            && led.contains(&placement.topic_shard(&message.topic))
    };
    let since = |at: Instant| at.saturating_since(down);
    let messages: Vec<&Publication<'_>> = model.published.values().filter(after).collect();
    let acknowledged = messages.iter().filter_map(|message| message.acknowledged).min();
    let tags: BTreeSet<_> = messages.iter().map(|message| message.tag).collect_btree();
    let deliveries = model.deliveries.iter().flatten();
    let delivered = deliveries.filter(|delivery| delivery.tag.is_some_and(|tag| tags.contains(&tag)));
    FailoverDowntime {
        acknowledged: acknowledged.map(|index| since(model.at(index))),
        delivered: delivered.map(|delivery| delivery.index).min().map(|index| since(model.at(index))),
    }
}

/// The smallest of `times` that at least `percent` percent of them do not exceed. `None` if there
/// are no times. `times` must be sorted.
///
/// # Panics
/// If `percent` is not from 1 to 100.
pub(crate) fn percentile(times: &[Duration], percent: usize) -> Option<Duration> {
    assert!((1..=100).contains(&percent), "`percent` must be from 1 to 100");
    let rank = (times.len() * percent).div_ceil(100);
    times.get(rank.checked_sub(1)?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::trial;
    use crate::generate::families;
    use sim::history::FaultId;
    use sim::scenario::FaultKind;

    /// The failover after each graceful shutdown of a leader, one for each shard that it led.
    fn planned_stops(model: &Model<'_>) -> Vec<FailoverDowntime> {
        let stops = model.scenario.faults.iter().filter_map(|fault| match fault.kind {
            FaultKind::Stop { node } => Some((fault.id, node)),
            _ => None,
        });
        let stops: BTreeMap<FaultId, NodeId> = stops.collect_btree();
        let ends = leader_losses(model, |kind| match kind {
            EventKind::FaultStarted { fault } => stops.get(fault).copied(),
            _ => None,
        });
        let one_by_one = |(at, led): (Instant, BTreeSet<ShardId>)| {
            led.into_iter().map(move |shard| (at, BTreeSet::from([shard])))
        };
        ends.into_iter().flat_map(one_by_one).map(|(at, led)| failover(model, at, &led)).collect()
    }

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let times: Vec<Duration> = (1..=200).map(Duration::from_millis).collect();
        let of = |percent| percentile(&times, percent);
        assert_eq!(
            [of(1), of(50), of(99), of(100)],
            [2, 100, 198, 200].map(|ms| Some(Duration::from_millis(ms)))
        );
        assert_eq!(percentile(&times[..1], 1), Some(Duration::from_millis(1)));
        assert_eq!(percentile(&[], 50), None);
    }

    #[test]
    fn failover_is_faster_after_a_kill_than_after_a_power_loss() {
        let family = families::find("leader-killed").expect("the scenario family exists");
        let (mut killed, mut without_power) = (Vec::new(), Vec::new());
        for seed in 0..20 {
            let scenario = family.scenario(seed);
            let outcome = trial::perform(&scenario);
            let model = Model::new(&scenario, &outcome.history);
            let waited = |is_counted: fn(&DownReason) -> bool| {
                failovers(&model, is_counted).into_iter().filter_map(|found| found.acknowledged)
            };
            killed.extend(waited(|why| matches!(why, DownReason::Killed)));
            without_power.extend(waited(|why| matches!(why, DownReason::PowerLost)));
        }
        killed.sort_unstable();
        without_power.sort_unstable();
        let medians = [killed, without_power].map(|times| percentile(&times, 50).expect("some were seen"));
        assert!(medians[0] < Duration::from_millis(500), "its connections end: {medians:?}");
        assert!(medians[1] > Duration::from_millis(1_000), "only a timeout detects it: {medians:?}");
    }

    #[test]
    fn graceful_stop_needs_no_election_timeout() {
        let family = families::find("rolling-restart").expect("the scenario family exists");
        let stops = (0..12).flat_map(|seed| {
            let scenario = family.scenario(seed);
            let outcome = trial::perform(&scenario);
            planned_stops(&Model::new(&scenario, &outcome.history))
        });
        let stops: Vec<FailoverDowntime> = stops.collect();
        let waited: Vec<Duration> = stops.iter().filter_map(|stop| stop.acknowledged).collect();
        let longest = waited.iter().max().expect("publishes were acknowledged");
        assert!(waited.len() >= 10, "{} stops of leaders under traffic", waited.len());
        assert!(*longest < Duration::from_millis(500), "a publish waited for an election: {waited:?}");
    }
}
