//! The `chaos` command, with this crate's architectures and invariant.

mod invariant;
mod placement;
mod routing;

use broker_core::extension::Extension;
use chaos_scenarios::check::Registry;
use std::process::ExitCode;

const ECHO_BUG: Extension = Extension::routing("rendezvous-echo", &routing::Rendezvous { echoes: true });

fn main() -> Result<ExitCode, String> {
    Registry::default()
        .architecture(routing::RENDEZVOUS, &[])
        .architecture(ECHO_BUG, &[])
        .architecture(placement::LOWEST_LEADS, &[])
        .invariant(invariant::NO_ECHO)
        .install()?;
    Ok(chaos_scenarios::cli::main())
}
