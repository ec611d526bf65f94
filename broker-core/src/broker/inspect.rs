//! Shows the internals of a node to the simulator's state monitor.

use super::Node;
use crate::architecture::inspect::Inspect;

impl Node {
    /// The internals of the node's architecture.
    #[doc(hidden)]
    pub fn internals(&self) -> Option<&dyn Inspect> {
        self.routing.inspect()
    }

    /// See [`Inspect::outstanding_work`].
    #[doc(hidden)]
    pub fn outstanding_work(&self) -> Vec<String> {
        self.internals().map(|internals| internals.outstanding_work(&self.gateway)).unwrap_or_default()
    }
}
