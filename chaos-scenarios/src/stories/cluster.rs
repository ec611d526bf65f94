//! Stories for clusters.

mod applied_late;
mod blackout;
mod bounds;
mod broken_link;
mod busy;
mod clocks;
mod clog;
mod delayed_refusal;
pub(crate) mod endurance;
mod fencing;
mod full_member;
mod gateways;
mod heard_by_one;
mod hearer;
mod identifiers;
mod in_between;
mod leaders;
mod leases;
mod left_behind;
mod lost_answer;
mod many;
mod members;
mod passing;
mod queued;
mod quorum_loss;
mod recovered;
mod refused_duplicates;
mod refused_will;
mod restarts;
mod resumed;
mod retained;
mod shared;
mod splits;
mod stale_entries;
mod stand_still;
mod subscribing;
mod takeover;
mod telling;
mod unequal_disks;
mod upgrades;
mod wills;

use super::Story;
use std::sync::LazyLock;

/// Stories that are made for several nodes, the swarm first.
const OWN: [Story; 65] = [
    crate::generator::cluster::CLUSTER_SWARM,
    queued::STORY,
    gateways::PUBLISHER,
    gateways::SUBSCRIBER,
    leaders::KILLED,
    leaders::UNCOMMITTED,
    leaders::ISOLATED,
    takeover::STORY,
    takeover::IN_A_ROW,
    resumed::STORY,
    splits::STORY,
    stand_still::STORY,
    blackout::STORY,
    restarts::STORY,
    wills::STORY,
    retained::STORY,
    shared::STORY,
    clog::STORY,
    busy::STORY,
    leases::STORY,
    leases::SLEEPER,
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
    clocks::STORY,
    full_member::STORY,
    identifiers::STORY,
    passing::STORY,
    hearer::STORY,
    in_between::STORY,
    broken_link::STORY,
    heard_by_one::STORY,
    subscribing::STORY,
    lost_answer::STORY,
    recovered::SNAPSHOT,
    recovered::LOG,
    applied_late::STORY,
    stale_entries::AFTER_PAUSE,
    stale_entries::AFTER_PARTITION,
    refused_duplicates::STORY,
    delayed_refusal::STORY,
    takeover::BEHIND_A_WILL,
    unequal_disks::IN_A_SYNC,
    leases::WITHIN,
    left_behind::PUBLISH,
    left_behind::RELEASE,
    members::REPLICA_COUNT,
    members::TWO_OF_FIVE,
    super::backlog_fills_disk::IN_CLUSTER,
    super::unseen_refusal::IN_CLUSTER,
    refused_will::STORY,
    fencing::STORY,
    quorum_loss::STORY,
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
