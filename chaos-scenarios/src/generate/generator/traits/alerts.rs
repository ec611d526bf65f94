//! The trait that raises alerts while the other traits act.

use super::builder::SwarmBuilder;
use crate::generate::generator::alerts;

/// Adds conditions and failing destinations. The other traits supply the faults of the nodes.
pub(super) fn alerts(builder: &mut SwarmBuilder<'_>) {
    alerts::add(builder.scenario, &mut builder.rng, builder.base, [0, 20]);
}
