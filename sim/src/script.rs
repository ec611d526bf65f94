//! Schedules the steps of a scenario.

use crate::context::{BrokerTimeScheduler, ClientEvent, SimContext, SimEvent};
use crate::history::ClientIndex;
use crate::scenario::{Scenario, ScriptStep, StepId, StepProgress, Trigger};
use broker_core::time::Duration;
use std::collections::BTreeMap;

/// The steps that wait for one event, each with its delay after that event.
type WaitingSteps = Vec<(StepId, Duration)>;

/// The steps that wait for an event.
#[derive(Debug, Default)]
pub(crate) struct ScriptScheduler {
    after: BTreeMap<(StepId, StepProgress), WaitingSteps>,
    received: BTreeMap<(ClientIndex, u32), WaitingSteps>,
}

impl ScriptScheduler {
    /// Schedules the steps that run at a fixed time, and stores the steps that an event triggers.
    pub(crate) fn begin(scenario: &Scenario, context: &mut SimContext) -> Self {
        let mut script = ScriptScheduler::default();
        for step in &scenario.steps {
            match step.when {
                Trigger::At(at) => context.schedule_at(at, SimEvent::Client(ClientEvent::Step(step.id))),
                Trigger::After { step: earlier, milestone, delay_ms } => {
                    let delay = Duration::from_millis(delay_ms);
                    script.after.entry((earlier, milestone)).or_default().push((step.id, delay));
                }
                Trigger::Received { client, count, delay_ms } => {
                    let delay = Duration::from_millis(delay_ms);
                    script.received.entry((client, count)).or_default().push((step.id, delay));
                }
            }
        }
        script
    }

    /// Schedules the steps that wait for `step` to reach `milestone`.
    pub(crate) fn reached(&mut self, context: &mut SimContext, step: StepId, milestone: StepProgress) {
        schedule(context, self.after.remove(&(step, milestone)));
    }

    /// Schedules the steps that wait for the `count`-th PUBLISH that `client` receives.
    pub(crate) fn received(&mut self, context: &mut SimContext, client: ClientIndex, count: u32) {
        schedule(context, self.received.remove(&(client, count)));
    }

    /// Looks up a step by its id.
    pub(crate) fn step(scenario: &Scenario, id: StepId) -> Option<&ScriptStep> {
        let steps = &scenario.steps;
        // Unless steps were removed, a step's id equals its index.
        let at_index = steps.get(id.0 as usize).filter(|step| step.id == id);
        at_index.or_else(|| steps.iter().find(|step| step.id == id))
    }
}

fn schedule(context: &mut SimContext, waiting: Option<WaitingSteps>) {
    for (step, delay) in waiting.into_iter().flatten() {
        context.schedule_in(delay, SimEvent::Client(ClientEvent::Step(step)));
    }
}
