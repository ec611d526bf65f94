//! The `chaos` command, with this crate's architectures and invariant.

mod broadcast_groups;
mod grid;
mod invariant;
mod placement;
mod routing;

use broker_core::extension::Extension;
use chaos_scenarios::check::Registry;
use chaos_scenarios::check::architectures::{Occasion, Shortcoming};
use std::process::ExitCode;

const ECHO_BUG: Extension =
    Extension::routing("rendezvous-echo", &routing::RendezvousRouting { echoes: true });

/// The design has no acknowledgements between groups, and no way to recognize a second copy.
const REGROUPED: Shortcoming = Shortcoming {
    what: "a message is lost, duplicated or reordered if the groups change while it is in transit",
    breaks: &[1, 2, 3, 4, 5, 15, 21, 22, 24, 25, 28, 29, 35],
    when: Occasion::Unrest,
};

fn main() -> Result<ExitCode, String> {
    Registry::default()
        .architecture(routing::RENDEZVOUS, &[])
        .architecture(grid::GRID, &[])
        .architecture(broadcast_groups::BROADCAST_GROUPS, &[REGROUPED])
        .architecture(ECHO_BUG, &[])
        .architecture(placement::LOWEST_LEADS, &[])
        .invariant(invariant::NO_ECHO)
        .install()?;
    Ok(chaos_scenarios::cli::main())
}
