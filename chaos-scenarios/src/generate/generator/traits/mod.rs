//! Swarm traits: independent ingredients that each seed adds to its base scenario.
//!
//! A trait adds clients, traffic, faults, time or unusual settings. Each trait has its own random
//! stream, so a new trait does not change the draws of the others. Expensive traits are rare.
//!
//! ```text
//! founding | base workloads and faults | idle period | fault-free period | probes | heal
//! ```

mod backup;
mod builder;
mod commands;
mod faults;
mod handovers;
mod lifetimes;
mod link_outages;
mod settings;
pub(super) mod sites;
mod sizes;
mod subscribers;
mod traffic;

use broker_core::internal::base::rng::Rng;
use builder::Builder;
use sim::scenario::Scenario;

/// The name of a trait, the inverse of its probability, and its implementation.
type Trait = (&'static str, u64, fn(&mut Builder<'_>));

/// All traits, in the order in which they apply. A trait sees the clients, steps and time that earlier
/// traits have added.
const TRAITS: &[Trait] = &[
    ("clean sessions only", 7, settings::clean_sessions_only),
    ("many topics", 4, settings::many_topics),
    ("many shards", 40, settings::many_shards),
    ("short expiry", 5, lifetimes::short_expiry),
    ("idle period", 8, lifetimes::idle_period),
    ("outage with absent clients", 6, lifetimes::outage_with_absent_clients),
    ("departures", 4, lifetimes::departures),
    ("shortened session", 24, lifetimes::shortened_session),
    ("clock steps", 10, lifetimes::clock_steps),
    ("outage of an idle cluster", 20, lifetimes::outage_of_an_idle_cluster),
    ("fault-free period", 5, traffic::fault_free_period),
    ("small disks", 30, faults::small_disks),
    ("offline subscriber", 2, subscribers::offline_subscriber),
    ("roaming subscribers", 7, subscribers::roaming_subscribers),
    ("short-lived subscribers", 5, subscribers::short_lived_subscribers),
    ("shared group", 7, subscribers::shared_group),
    ("crowd", 80, subscribers::crowd),
    ("other user", 10, subscribers::other_user),
    ("node statistics", 16, subscribers::node_statistics),
    ("batched requests", 4, traffic::batched_requests),
    ("bursts", 8, traffic::bursts),
    ("flood", 100, traffic::flood),
    ("large payloads", 20, traffic::large_payloads),
    ("many retained messages", 14, traffic::many_retained_messages),
    ("pipelining devices", 8, traffic::pipelining_devices),
    ("message properties", 8, traffic::message_properties),
    ("unlogged traffic", 5, traffic::unlogged_traffic),
    ("backlog on disk", 2, sizes::backlog_on_disk),
    ("small files", 6, settings::small_files),
    ("unequal disks", 7, settings::unequal_disks),
    ("clock skew", 8, settings::clock_skew),
    ("unequal links", 7, faults::unequal_links),
    ("packet loss", 14, faults::packet_loss),
    ("restarts in a row", 12, faults::restarts_in_a_row),
    ("correlated power loss", 12, faults::correlated_power_loss),
    ("full disks", 14, faults::full_disks),
    ("lost disk", 16, faults::lost_disk),
    ("administration", 14, faults::administration),
    ("outdated new member", 40, commands::outdated_new_member),
    ("admin commands", 6, commands::admin_commands),
    ("settings changes", 10, commands::settings_changes),
    ("memory pressure", 10, faults::memory_pressure),
    ("rate limits", 14, faults::rate_limits),
    ("enhanced authentication", 14, faults::enhanced_authentication),
    ("full sockets", 10, faults::full_sockets),
    ("backup", 8, backup::backup_or_salvage),
    ("faults at requests", 5, faults::faults_at_requests),
    ("single link outages", 13, link_outages::single_link_outages),
    ("handovers over slow links", 2, handovers::handovers_over_slow_links),
    ("restored copy", 20, faults::restored_copy),
    ("low replication limits", 3, settings::low_replication_limits),
    ("low thresholds", 2, sizes::low_thresholds),
    ("low quotas", 8, settings::low_quotas),
    ("disk budget", 3, sizes::disk_budget),
    ("damaged segments", 4, sizes::damaged_segments),
    ("damage behind a snapshot", 2, sizes::damage_behind_a_snapshot),
    ("will observer", 1, lifetimes::will_observer),
    ("probes", 1, subscribers::probes),
    ("annotations", 3, settings::annotations),
];

/// A base scenario with more operations than this gets few traits: each added subscriber multiplies its cost.
const FLOOD_OPERATIONS: u64 = 1_200;

/// Adds the traits of the scenario's seed. The base workloads begin at `start_ms`.
pub(super) fn apply(scenario: &mut Scenario, start_ms: u64) {
    let root = Rng::from_seed(scenario.seed).fork("traits");
    let mut builder = Builder::new(scenario, start_ms, root.clone());
    let is_flooded = builder.base_operations() > FLOOD_OPERATIONS;
    for (name, one_in, add) in drawn(&root) {
        builder.rng = root.fork(name);
        if is_flooded && *one_in > 1 && builder.rng.chance(3, 4) {
            continue;
        }
        add(&mut builder);
    }
    builder.finish();
}

fn drawn(root: &Rng) -> impl Iterator<Item = &'static Trait> + use<> {
    let switches = root.fork("switches");
    TRAITS.iter().filter(move |(name, one_in, _)| switches.fork(name).chance(1, *one_in))
}

#[cfg(test)]
mod tests;
