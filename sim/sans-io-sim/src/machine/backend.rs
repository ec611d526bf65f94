//! The interface through which a campaign runs a system that is not a sans-IO state machine.

use super::api::Machine;
use super::driver::{CampaignSetup, RunOptions, RunOutcome};
use super::plan::RunPlan;
use crate::fault_class::FaultClass;
use crate::world::FaultPointReporter;

/// Runs the plans of a campaign in place of the driver. `M` supplies only the request and answer types.
pub(crate) trait SimulationBackend<M: Machine>: Sync {
    /// Panics if the campaign has a setting that this backend cannot honour. `plan` is any of its plans.
    fn validate(&self, setup: &CampaignSetup<M>, classes: &[FaultClass], plan: &RunPlan<M::Request>);

    /// Advice for the report of a run that does not repeat.
    fn determinism_advice(&self) -> &'static str;

    /// Runs `plan`. Calls `prepare` once, before the run starts.
    fn run(
        &self,
        setup: &CampaignSetup<M>,
        plan: &RunPlan<M::Request>,
        options: RunOptions,
        prepare: Box<dyn FnOnce(&FaultPointReporter) + '_>,
    ) -> RunOutcome<M>;
}
