//! Swarm traits: independent ingredients that each seed adds to its base scenario.
//!
//! A trait adds clients, traffic, faults, time or unusual settings. Each trait has its own random
//! stream, so a new trait does not change the draws of the others. The *sparse* swarms draw few traits, and
//! expensive ones rarely. The *dense* swarm draws about a third of them, so that each pair of features meets.
//!
//! ```text
//! founding | base workloads and faults | idle period | fault-free period | probes | heal
//! ```

mod alerts;
mod archive;
mod backup;
mod bridge;
mod builder;
mod commands;
mod devices;
mod faults;
mod founding;
mod handovers;
mod lifetimes;
mod limits;
mod link_outages;
mod options;
mod settings;
mod single_faults;
pub(super) mod sites;
mod sizes;
mod subscribers;
mod traffic;

pub(crate) use sizes::low_threshold_range;

use broker_core::internal::base::rng::Rng;
use builder::SwarmBuilder;
use sim::scenario::Scenario;

/// The name of a trait, the inverse of its probability in the sparse swarms, its percentage in the dense
/// swarm, and its implementation.
type SwarmFeature = (&'static str, u64, u64, fn(&mut SwarmBuilder<'_>));

/// Keeps a trait out of a swarm. Regression seeds depend on the draws of the sparse swarms.
const NEVER: u64 = 0;

/// All traits, in the order in which they apply. A trait sees the clients, steps and time that earlier
/// traits have added.
const TRAITS: &[SwarmFeature] = &[
    ("clean sessions only", 7, 1, settings::clean_sessions_only),
    ("many topics", 4, 25, settings::many_topics),
    ("many shards", 40, 1, settings::many_shards),
    ("shard key", NEVER, 75, options::shard_key),
    ("crash", NEVER, 20, single_faults::crash),
    ("pause", NEVER, 30, single_faults::pause),
    ("disk error", NEVER, 38, single_faults::disk_error),
    ("stalled disk", NEVER, 45, single_faults::stalled_disk),
    ("long outage", NEVER, 20, single_faults::long_outage),
    ("clock fault", NEVER, 28, single_faults::clock_fault),
    ("partition", NEVER, 28, single_faults::partition),
    ("link fault", NEVER, 15, single_faults::link_fault),
    ("client network fault", NEVER, 20, single_faults::client_network_fault),
    ("client fault", NEVER, 15, single_faults::client_fault),
    ("short expiry", 5, 25, lifetimes::short_expiry),
    ("idle period", 8, 1, lifetimes::idle_period),
    ("outage with absent clients", 6, 5, lifetimes::outage_with_absent_clients),
    ("departures", 4, 8, lifetimes::departures),
    ("shortened session", 24, 1, lifetimes::shortened_session),
    ("clock steps", 10, 1, lifetimes::clock_steps),
    ("outage of an idle cluster", 20, 1, lifetimes::outage_of_an_idle_cluster),
    ("fault-free period", 5, 1, traffic::fault_free_period),
    ("small disks", 30, 2, faults::small_disks),
    ("offline subscriber", 2, 25, subscribers::offline_subscriber),
    ("roaming subscribers", 7, 3, subscribers::roaming_subscribers),
    ("short-lived subscribers", 5, 3, subscribers::short_lived_subscribers),
    ("shared group", 7, 10, subscribers::shared_group),
    ("crowd", 80, 1, subscribers::crowd),
    ("other user", 10, 40, subscribers::other_user),
    ("node statistics", 16, 33, subscribers::node_statistics),
    ("batched requests", 4, 25, traffic::batched_requests),
    ("bursts", 8, 1, traffic::bursts),
    ("flood", 100, NEVER, traffic::flood),
    ("large payloads", 20, 1, traffic::large_payloads),
    ("many retained messages", 14, 1, traffic::many_retained_messages),
    ("pipelining devices", 8, 35, traffic::pipelining_devices),
    ("message properties", 8, 33, traffic::message_properties),
    ("unlogged traffic", 5, 20, traffic::unlogged_traffic),
    ("backlog on disk", 2, 70, sizes::backlog_on_disk),
    ("presence", NEVER, 70, devices::presence),
    ("sleeping device", NEVER, 40, devices::sleeping_device),
    ("silent device", NEVER, 40, devices::silent_device),
    ("returning device", 20, 10, devices::returning_device),
    ("late connect", NEVER, 55, devices::late_connect),
    ("unnamed device", NEVER, 33, devices::unnamed_device),
    ("constrained device", NEVER, 33, devices::constrained_device),
    ("subscription options", NEVER, 33, devices::subscription_options),
    ("faulty device", NEVER, 33, devices::faulty_device),
    ("small files", 6, 5, settings::small_files),
    ("unequal disks", 7, 10, settings::unequal_disks),
    ("clock skew", 8, 8, settings::clock_skew),
    ("unequal links", 7, 1, faults::unequal_links),
    ("packet loss", 14, 5, faults::packet_loss),
    ("restarts in a row", 12, 1, faults::restarts_in_a_row),
    ("correlated power loss", 12, 1, faults::correlated_power_loss),
    ("full disks", 14, 40, faults::full_disks),
    ("lost disk", 16, 20, faults::lost_disk),
    ("disturbed founding", 8, 5, founding::disturbed_founding),
    ("administration", 14, 3, faults::administration),
    ("drain", NEVER, 45, faults::drain),
    ("replica count", NEVER, 40, faults::replica_count),
    ("replacement", NEVER, 15, faults::replacement),
    ("outdated new member", 40, 4, commands::outdated_new_member),
    ("admin commands", 6, 45, commands::admin_commands),
    ("balancing", NEVER, 35, commands::balancing),
    ("settings changes", 10, 15, commands::settings_changes),
    ("mistaken access rule", 16, 12, limits::mistaken_access_rule),
    ("stuck session", 24, 8, commands::stuck_session),
    ("memory pressure", 10, 42, faults::memory_pressure),
    ("narrow member", NEVER, 50, single_faults::narrow_member),
    ("buffer limits", NEVER, 38, limits::buffer_limits),
    ("rate limits", 14, 45, faults::rate_limits),
    ("enhanced authentication", 14, 35, faults::enhanced_authentication),
    ("full sockets", 10, 3, faults::full_sockets),
    ("backup", 8, 32, backup::backup_or_salvage),
    ("faults at requests", 5, 10, faults::faults_at_requests),
    ("single link outages", 13, 1, link_outages::single_link_outages),
    ("handovers over slow links", 2, 1, handovers::handovers_over_slow_links),
    ("restored copy", 20, 3, faults::restored_copy),
    ("low replication limits", 3, 20, settings::low_replication_limits),
    ("low thresholds", 2, 30, sizes::low_thresholds),
    ("low quotas", 8, NEVER, settings::low_quotas),
    ("disk budget", 3, 80, sizes::disk_budget),
    ("damaged segments", 4, 90, sizes::damaged_segments),
    ("damage behind a snapshot", 2, 1, sizes::damage_behind_a_snapshot),
    ("archive", NEVER, 40, archive::archive),
    ("alerts", NEVER, 35, alerts::alerts),
    ("access rules", NEVER, 33, limits::access_rules),
    ("wide subscriptions", NEVER, 85, options::wide_subscriptions),
    ("upgraded QoS 0", NEVER, 35, options::upgraded_qos0),
    ("control characters", NEVER, 35, options::control_characters),
    ("user names as identifiers", NEVER, 65, options::user_names_as_ids),
    ("identifier prefixes", NEVER, 54, options::client_id_prefixes),
    ("full queue", NEVER, 60, options::full_queue),
    ("MQTT 3.1 devices", NEVER, 35, devices::mqtt31_devices),
    ("topic limits", NEVER, 33, limits::topic_limits),
    ("client id limit", NEVER, 35, limits::client_id_limit),
    ("subscription limit", NEVER, 42, limits::subscription_limit),
    ("retained limit", NEVER, 33, limits::retained_limit),
    ("in flight limits", NEVER, 45, limits::in_flight_limits),
    ("session expiry limit", NEVER, 33, limits::session_expiry_limit),
    ("packet limit", NEVER, 35, limits::packet_limit),
    ("connection limit", NEVER, 35, limits::connection_limit),
    ("will observer", 1, 100, lifetimes::will_observer),
    ("probes", 1, 100, subscribers::probes),
    ("annotations", 3, 70, settings::annotations),
    ("keep alive limit", NEVER, 33, limits::keep_alive_limit),
    ("bridge", NEVER, 42, bridge::bridge),
    ("session limit", NEVER, 42, limits::session_limit),
    ("latency budget", NEVER, 5, options::latency_budget),
    ("long sync delay", NEVER, 8, options::long_sync_delay),
];

/// A base scenario with more operations than this gets few traits: each added subscriber multiplies its cost.
const FLOOD_OPERATIONS: u64 = 1_200;

/// Adds the traits of the scenario's seed. The base workloads begin at `start_ms`.
pub(super) fn apply(scenario: &mut Scenario, start_ms: u64) {
    let root = Rng::from_seed(scenario.seed).fork("traits");
    let mut builder = SwarmBuilder::new(scenario, start_ms, root.clone());
    let is_flooded = builder.base_operations() > FLOOD_OPERATIONS;
    for (name, one_in, _, add) in drawn(&root) {
        builder.rng = root.fork(name);
        if is_flooded && *one_in > 1 && builder.rng.chance(3, 4) {
            continue;
        }
        add(&mut builder);
    }
    builder.finish();
}

/// Like [`apply`], with the probabilities of the dense swarm.
pub(super) fn apply_densely(scenario: &mut Scenario, start_ms: u64) {
    let root = Rng::from_seed(scenario.seed).fork("dense traits");
    let mut builder = SwarmBuilder::new(scenario, start_ms, root.clone());
    builder.is_dense = true;
    for (name, _, percent, add) in TRAITS {
        builder.rng = root.fork(name);
        if builder.rng.chance(*percent, 100) {
            add(&mut builder);
        }
    }
    builder.finish();
}

fn drawn(root: &Rng) -> impl Iterator<Item = &'static SwarmFeature> + use<> {
    let switches = root.fork("switches");
    TRAITS.iter().filter(move |(name, one_in, ..)| *one_in != NEVER && switches.fork(name).chance(1, *one_in))
}

#[cfg(test)]
mod tests;
