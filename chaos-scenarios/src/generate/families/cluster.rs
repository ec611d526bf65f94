//! Families for clusters.

mod alert_handover;
mod archived_readings;
mod backup;
mod bounds;
mod bridged_sites;
mod busy_shard;
mod clients;
mod delayed_refusal;
pub(crate) mod endurance;
mod failover;
mod forgotten_session;
mod full_member;
mod latency_budget;
mod lost_answer;
mod lost_gateway;
mod many_retained;
mod members;
mod recorded_readings;
mod subscribe_in_flight;
mod sys_topics;
mod unequal_disks;
mod unlogged_publish;
mod upgrades;
mod watched_values;

use super::ScenarioFamily;
use super::general::{DENSE_GUIDED_SWARM, DENSE_SWARM};
use std::sync::LazyLock;

/// Families that are made for several nodes, the swarm first.
const OWN: [ScenarioFamily; 72] = [
    super::general::CLUSTER_SWARM,
    super::general::CLUSTER_GUIDED_SWARM,
    clients::queued::FAMILY,
    clients::gateways::PUBLISHER,
    clients::gateways::SUBSCRIBER,
    failover::leaders::KILLED,
    failover::leaders::UNCOMMITTED,
    failover::leaders::ISOLATED,
    clients::takeover::FAMILY,
    clients::takeover::IN_A_ROW,
    clients::resumed::FAMILY,
    failover::partitions::FAMILY,
    failover::pause::FAMILY,
    failover::blackout::FAMILY,
    failover::restarts::FAMILY,
    clients::wills::FAMILY,
    clients::retained::FAMILY,
    clients::shared::FAMILY,
    failover::clog::FAMILY,
    busy_shard::FAMILY,
    failover::leases::FAMILY,
    failover::leases::LONG_PAUSE,
    members::JOIN,
    members::REPLACE,
    members::CORRUPTED,
    members::WIPED,
    members::DRAIN,
    unequal_disks::FAMILY,
    sys_topics::FAMILY,
    many_retained::FAMILY,
    bounds::SPAN,
    bounds::BEHIND,
    bounds::LARGE,
    bounds::CROWD,
    bounds::FLOOD,
    bounds::MINUTE,
    upgrades::FAMILY,
    failover::clocks::FAMILY,
    full_member::FAMILY,
    clients::identifiers::FAMILY,
    unlogged_publish::FAMILY,
    clients::delegated_ack::FAMILY,
    subscribe_in_flight::FAMILY,
    failover::broken_link::FAMILY,
    clients::partial_fanout::FAMILY,
    clients::subscribing::FAMILY,
    lost_answer::FAMILY,
    failover::recovered::SNAPSHOT,
    failover::recovered::LOG,
    failover::slow_apply::FAMILY,
    failover::stale_entries::AFTER_PAUSE,
    failover::stale_entries::AFTER_PARTITION,
    delayed_refusal::FAMILY,
    clients::takeover::BEHIND_A_WILL,
    unequal_disks::IN_A_SYNC,
    failover::leases::WITHIN,
    failover::stale_requests::PUBLISH,
    failover::stale_requests::RELEASE,
    members::REPLICA_COUNT,
    members::TWO_OF_FIVE,
    super::storage::backlog_fills_disk::IN_CLUSTER,
    super::delivery::unseen_refusal::IN_CLUSTER,
    super::storage::long_backlog::LAGGING,
    failover::stalled_disk::FAMILY,
    clients::clean_session_burst::FAMILY,
    clients::presence::FAMILY,
    clients::sleeping_devices::FAMILY,
    failover::narrow_links::ALL_LINKS,
    failover::narrow_links::ONE_MEMBER,
    forgotten_session::FAMILY,
    failover::missing_link::FAMILY,
    members::SETTINGS,
];

/// Single-node families that are meaningless or too slow in a cluster.
const SINGLE_NODE_ONLY: [&str; 5] = ["swarm", "guided-swarm", "id-wrap", "bit-rot", "async-crash"];

/// All families for clusters: the swarm first, then the others, and those with their own seeds last.
pub fn all() -> &'static [ScenarioFamily] {
    static FAMILIES: LazyLock<Vec<ScenarioFamily>> = LazyLock::new(|| {
        let portable = super::ALL.iter().filter(|family| !SINGLE_NODE_ONLY.contains(&family.name));
        let portable = portable.map(ScenarioFamily::in_cluster);
        OWN.into_iter()
            .chain(endurance::ALL)
            .chain(portable)
            .chain([backup::FAMILY, bridged_sites::FAMILY, recorded_readings::FAMILY, lost_gateway::FAMILY])
            .chain([latency_budget::FAMILY, DENSE_SWARM, DENSE_GUIDED_SWARM, archived_readings::FAMILY])
            .chain([alert_handover::FAMILY, watched_values::FAMILY])
            .collect()
    });
    &FAMILIES
}

/// The families that share the odd seeds: all except the two swarms and the last ten,
/// which get seeds of their own, in the simulator only.
fn named() -> &'static [ScenarioFamily] {
    &all()[2..all().len() - 10]
}

/// The family for `seed`. Even seeds get a swarm, and odd seeds get the other families in turn.
pub fn turn(seed: u64) -> &'static ScenarioFamily {
    let (swarm, others) = (super::general::turn(all(), seed), named());
    let round = seed / 2 % others.len() as u64;
    let family = &others[usize::try_from(round).expect("an index fits in usize")];
    if seed.is_multiple_of(2) { swarm } else { family }
}

/// Like [`turn`], but the guided swarm replaces the targeted families in their second to fourth round. That
/// finds failures sooner, because a targeted family seldom finds a bug that its first run missed. The
/// families for backups, bridges, recorded readings and lost gateways each take one seed in 50 from the
/// swarms. The dense swarms take about three seeds in ten, from the guided swarm and from the later rounds
/// of the targeted families. The family for the latency budget takes one seed in 200, and those for the
/// archive, the alerts and the value rules one in 50, unless a dense swarm has it. The first two of those also
/// take a third of the later rounds, because they are random themselves.
pub(crate) fn campaign_turn(seed: u64) -> &'static ScenarioFamily {
    // The measurements of the seeded bugs depend on the swarms of the first 150 seeds.
    if seed % 50 == 44 && seed >= 150 {
        return &recorded_readings::FAMILY;
    }
    if seed % 50 == 42 && seed >= 150 {
        return &lost_gateway::FAMILY;
    }
    if seed % 200 == 190 {
        return &latency_budget::FAMILY;
    }
    if seed % 50 == 46 {
        return &backup::FAMILY;
    }
    if seed % 50 == 48 {
        return &bridged_sites::FAMILY;
    }
    if seed % 8 == 2 && seed >= 150 {
        return &DENSE_SWARM;
    }
    // The faults of a nemesis keep many features from taking effect, so few dense runs have one.
    if seed % 32 == 4 && seed >= 150 {
        return &DENSE_GUIDED_SWARM;
    }
    if seed % 50 == 38 && seed >= 150 {
        return &archived_readings::FAMILY;
    }
    if seed % 50 == 34 && seed >= 150 {
        return &alert_handover::FAMILY;
    }
    if seed % 50 == 30 && seed >= 150 {
        return &watched_values::FAMILY;
    }
    let (round, index) = (seed / 2 / named().len() as u64, seed / 2 % named().len() as u64);
    let dense_thirds = match round {
        0 => 0,
        1..=3 => 2,
        _ => 1,
    };
    if !seed.is_multiple_of(2) && (round + index) % 3 < dense_thirds {
        return &DENSE_SWARM;
    }
    if !seed.is_multiple_of(2) && round > 3 && (round + index) % 3 == 1 && seed % 30 != 29 {
        // Neither family gets a seed with which it would run a single node.
        return if seed % 6 == 5 { &alert_handover::FAMILY } else { &archived_readings::FAMILY };
    }
    if !seed.is_multiple_of(2) && (1..=3).contains(&round) { &all()[1] } else { turn(seed) }
}

#[cfg(test)]
mod tests {
    use super::{all, campaign_turn, named};

    #[test]
    fn every_family_runs_once_before_the_guided_swarm_takes_over() {
        let round = 2 * named().len() as u64;
        for family in all() {
            assert!((0..round).any(|seed| campaign_turn(seed).name == family.name), "{}", family.name);
            assert!(
                (4 * round..7 * round).any(|seed| campaign_turn(seed).name == family.name),
                "{}",
                family.name
            );
        }
        let guided = (round..4 * round).filter(|seed| campaign_turn(*seed).is_guided()).count() as u64;
        assert!(guided > round, "{guided} of {} seeds are guided", 3 * round);
    }
}
