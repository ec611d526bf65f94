//! Stories for clusters.

mod bounds;
mod busy;
mod clients;
mod delayed_refusal;
pub(crate) mod endurance;
mod failover;
mod full_member;
mod in_between;
mod lost_answer;
mod many;
mod members;
mod passing;
mod refused_duplicates;
mod telling;
mod unequal_disks;
mod upgrades;

use super::Story;
use std::sync::LazyLock;

/// Stories that are made for several nodes, the swarm first.
const OWN: [Story; 65] = [
    crate::generator::cluster::CLUSTER_SWARM,
    clients::queued::STORY,
    clients::gateways::PUBLISHER,
    clients::gateways::SUBSCRIBER,
    failover::leaders::KILLED,
    failover::leaders::UNCOMMITTED,
    failover::leaders::ISOLATED,
    clients::takeover::STORY,
    clients::takeover::IN_A_ROW,
    clients::resumed::STORY,
    failover::splits::STORY,
    failover::stand_still::STORY,
    failover::blackout::STORY,
    failover::restarts::STORY,
    clients::wills::STORY,
    clients::retained::STORY,
    clients::shared::STORY,
    failover::clog::STORY,
    busy::STORY,
    failover::leases::STORY,
    failover::leases::SLEEPER,
    members::JOIN,
    members::REPLACE,
    members::ROTTEN,
    members::WIPED,
    members::DRAIN,
    unequal_disks::STORY,
    telling::STORY,
    many::STORY,
    bounds::SPAN,
    bounds::BEHIND,
    bounds::LARGE,
    bounds::CROWD,
    bounds::FLOOD,
    bounds::MINUTE,
    upgrades::STORY,
    failover::clocks::STORY,
    full_member::STORY,
    clients::identifiers::STORY,
    passing::STORY,
    clients::hearer::STORY,
    in_between::STORY,
    failover::broken_link::STORY,
    clients::heard_by_one::STORY,
    clients::subscribing::STORY,
    lost_answer::STORY,
    failover::recovered::SNAPSHOT,
    failover::recovered::LOG,
    failover::applied_late::STORY,
    failover::stale_entries::AFTER_PAUSE,
    failover::stale_entries::AFTER_PARTITION,
    refused_duplicates::STORY,
    delayed_refusal::STORY,
    clients::takeover::BEHIND_A_WILL,
    unequal_disks::IN_A_SYNC,
    failover::leases::WITHIN,
    failover::left_behind::PUBLISH,
    failover::left_behind::RELEASE,
    members::REPLICA_COUNT,
    members::TWO_OF_FIVE,
    super::storage::backlog_fills_disk::IN_CLUSTER,
    super::delivery::unseen_refusal::IN_CLUSTER,
    clients::refused_will::STORY,
    clients::fencing::STORY,
    failover::quorum_loss::STORY,
];

/// Single-node stories that say nothing, or take too long, in a cluster.
const ALONE: [&str; 4] = ["swarm", "id-wrap", "bit-rot", "async-crash"];

/// All stories for clusters: the swarm first, and the single-node stories last.
pub fn all() -> &'static [Story] {
    static STORIES: LazyLock<Vec<Story>> = LazyLock::new(|| {
        let alone = super::ALL.iter().filter(|story| !ALONE.contains(&story.name));
        OWN.into_iter().chain(endurance::ALL).chain(alone.map(Story::in_cluster)).collect()
    });
    &STORIES
}

/// The story for `seed`. Every other seed gets the swarm, and the rest get the other stories in
/// turn.
pub fn turn(seed: u64) -> &'static Story {
    let (swarm, others) = all().split_first().expect("there are stories");
    let round = seed / 2 % others.len() as u64;
    let story = &others[usize::try_from(round).expect("below a length")];
    if seed.is_multiple_of(2) { swarm } else { story }
}
