//! The workload of an archive: the operator's commands, the faults of the stores, and the outages around them.
//!
//! The caller adds the sensors, which publish to [`TOPICS`]. Each ingredient has its own random stream.

mod builder;
mod commands;
mod outages;
mod settings;
mod store_faults;

pub(crate) use builder::{ArchiveIntensity, TOPICS};

use broker_core::internal::base::rng::Rng;
use builder::ArchiveBuilder;
use sim::scenario::{RandomRange, Scenario};

/// The name of an ingredient, its percentage for each [`ArchiveIntensity`], and its implementation.
type Ingredient = (&'static str, [u64; 3], fn(&mut ArchiveBuilder<'_>));

/// All ingredients, with their percentages in light, mild and harsh runs. The pairs count the effects of those
/// that nearly all light runs have.
const INGREDIENTS: &[Ingredient] = &[
    ("short interval", [100, 95, 92], settings::short_interval),
    ("few listed imports", [20, 25, 25], settings::few_listed_imports),
    ("end of an hour", [0, 30, 30], settings::end_of_an_hour),
    ("wrong clocks", [0, 0, 14], settings::wrong_clocks),
    ("short queues", [0, 0, 18], settings::short_queues),
    ("deletable queues", [30, 0, 12], settings::deletable_queues),
    ("first filter", [100, 100, 100], commands::first_filter),
    ("further filters", [15, 50, 50], commands::further_filters),
    ("retention changes", [5, 15, 25], commands::retention_changes),
    ("removal", [10, 20, 25], commands::removal),
    ("deletions", [100, 30, 40], commands::deletions),
    ("imports", [100, 35, 45], commands::imports),
    ("backups", [10, 25, 20], commands::backups),
    ("exports", [100, 100, 100], commands::exports),
    ("one store fault", [50, 100, 70], store_faults::single),
    ("another store fault", [0, 0, 40], store_faults::single),
    ("lost file", [90, 0, 10], store_faults::lost_file),
    ("overlapping store faults", [5, 0, 40], store_faults::overlapping),
    ("fault during a repair", [0, 0, 25], store_faults::during_repair),
    ("restore after a loss", [0, 0, 12], store_faults::restore_after_loss),
    ("absence", [0, 0, 55], outages::absence),
    ("another absence", [0, 0, 20], outages::absence),
    ("crash after a deletion", [0, 0, 25], outages::crash_after_deletion),
    ("partition", [0, 0, 20], outages::partition),
    ("blackout", [0, 0, 8], outages::blackout),
    ("rolling upgrade", [0, 0, 15], outages::rolling_upgrade),
    ("membership change", [0, 0, 30], outages::membership_change),
];

/// Adds an archive, whose commands and faults lie within `period`. That lasts at least 6 s, and the safety phase
/// must already cover it.
pub(crate) fn add(scenario: &mut Scenario, root: &Rng, period: RandomRange, intensity: ArchiveIntensity) {
    let mut builder = ArchiveBuilder::new(scenario, root.clone(), period, intensity);
    for (name, percents, add) in INGREDIENTS {
        builder.rng = root.fork(name);
        if builder.rng.chance(percents[intensity as usize], 100) {
            add(&mut builder);
        }
    }
}
