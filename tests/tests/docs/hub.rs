//! The simulator, with an architecture in which all messages pass through one node.

use broker_core::extension::{Extension, Hop, Overlay, RoutingStrategy};
use chaos_scenarios::check::Registry;
use std::process::ExitCode;

struct Hub;

impl RoutingStrategy for Hub {
    fn forwards(&self, hop: &Hop<'_>) -> bool {
        let hub = hop.members().max();
        if Some(hop.node()) == hub {
            // Every node needs the retained messages, for its future subscribers.
            let is_needed = hop.has_subscriber() || hop.is_retained();
            is_needed && hop.from() != Some(hop.to())
        } else {
            // Send the messages of this node's own clients to the hub.
            hop.from().is_none() && Some(hop.to()) == hub
        }
    }

    fn overlay(&self) -> Overlay {
        Overlay::MeshWithSubscriptions
    }
}

fn main() -> Result<ExitCode, String> {
    Registry::default().architecture(Extension::routing("hub", &Hub), &[]).install()?;
    Ok(chaos_scenarios::cli::main())
}
