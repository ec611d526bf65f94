//! The top level of a scenario file.

use super::faults::{self, FaultTargets, FaultTiming};
use super::fields::{EnumCodec, TableVisitor};
use super::limits::{LIST_MAX, PHASE_MS_MAX};
use super::numbers::{COUNT, MILLIS, NANOS};
use super::values::{BoolCodec, ClientRef, NodeRef, OptionalCodec, TextCodec};
use super::{clients, load, steps, topology};
use crate::generate::families::ScenarioTemplate;
use crate::generate::generator::LIVENESS_MS;
use crate::generate::seeded_bugs::SeededBug;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use sim::scenario::{AccessAction, AccessList, AccessRule, RandomRange, Scenario};

/// The default of `duration`.
const DURATION_MS: u64 = 10_000;

const ACCESS_ACTIONS: [(&str, AccessAction); 2] =
    [("publish", AccessAction::Publish), ("subscribe", AccessAction::Subscribe)];

/// The contents of a scenario file.
#[derive(Clone, Debug)]
pub(super) struct ScenarioDocument {
    pub(super) scenario: Scenario,
    pub(super) seeded_bug: SeededBug,
    /// The time ranges of each `[[fault]]`, from which a seed draws its times. Empty if all times are fixed.
    timings: Vec<FaultTiming>,
    has_seed: bool,
}

impl ScenarioDocument {
    pub(super) fn new(scenario: Scenario, seeded_bug: SeededBug) -> Self {
        ScenarioDocument { scenario, seeded_bug, timings: Vec::new(), has_seed: true }
    }

    /// Reads or writes the whole file.
    pub(super) fn visit(&mut self, fields: &mut TableVisitor<'_>) {
        let scenario = &mut self.scenario;
        fields.visit("name", &mut scenario.name, true, &TextCodec::Name);
        fields.visit("seed", &mut scenario.seed, true, &COUNT);
        self.has_seed = !fields.is_reading() || fields.contains("seed");
        let bugs = SeededBug::ALL.map(|bug| (bug.name(), bug));
        // Older files use the key `seeded_bug`.
        let key = if fields.contains("mistake") { "mistake" } else { "seeded_bug" };
        fields.optional(key, &mut self.seeded_bug, SeededBug::None, &EnumCodec(&bugs));
        let (nodes, architecture) = topology::visit_cluster(fields, scenario);
        let (phases, length) = (&mut scenario.phases, MILLIS.at_most(PHASE_MS_MAX));
        fields.optional("duration", &mut phases.safety_ms, DURATION_MS, &length);
        fields.optional("recovery_timeout", &mut phases.liveness_ms, LIVENESS_MS, &length.at_least(1));
        fields.optional("wait_for_leaders", &mut phases.until_led, false, &BoolCodec);

        let names = clients::visit(fields, scenario, &nodes);
        let targets = FaultTargets::new(NodeRef(&nodes), ClientRef(&names.clients), scenario.shards());
        steps::visit(fields, scenario, targets.nodes, targets.clients);
        self.timings = faults::visit(fields, scenario, targets, &names.groups);
        visit_access_lists(fields, &mut scenario.acl, targets.clients);
        topology::visit_network(fields, &mut scenario.topology);
        topology::visit_nodes(fields, scenario);
        if fields.is_reading() {
            load::check(fields, scenario);
            architecture.set_placement(scenario);
        }
        if scenario.clients.is_empty() {
            let message = "there is no [[client]], so the invariants have no messages to check";
            fields.warn(fields.diagnostic("client", message.to_owned()));
        }
    }
}

impl ScenarioTemplate for ScenarioDocument {
    fn records_run(&self) -> bool {
        self.has_seed
    }

    fn scenario(&self, seed: u64) -> Scenario {
        let mut scenario = Scenario { seed, ..self.scenario.clone() };
        let mut rng = Rng::from_seed(seed).fork("fault times");
        // Whole microseconds keep the times in reports and shrunk files readable.
        let mut draw = |span: RandomRange| span.min + rng.between(0, (span.max - span.min) / 1_000) * 1_000;
        let mut faults = scenario.faults.iter_mut();
        for timing in &self.timings {
            let start = draw(timing.start);
            let end = timing.length.map(|length| Instant::from_nanos(start + draw(length)));
            for fault in faults.by_ref().take(timing.faults) {
                (fault.from, fault.until) = (Instant::from_nanos(start), end.unwrap_or(fault.until));
            }
        }
        scenario
    }
}

fn visit_access_lists(fields: &mut TableVisitor<'_>, lists: &mut Vec<AccessList>, clients: ClientRef<'_>) {
    let blank_list = AccessList { from: Instant::ZERO, rules: Vec::new(), otherwise: true };
    let blank_rule = AccessRule::deny(None, AccessAction::Publish, "");
    fields.array("acl", (lists, &blank_list), LIST_MAX, |fields, list| {
        fields.optional("from", &mut list.from, Instant::ZERO, &NANOS);
        fields.optional("allow_by_default", &mut list.otherwise, true, &BoolCodec);
        fields.array("rule", (&mut list.rules, &blank_rule), LIST_MAX, |fields, rule| {
            fields.optional("client", &mut rule.client, None, &OptionalCodec(clients));
            fields.required("allow", &mut rule.allow, &BoolCodec);
            fields.required("action", &mut rule.action, &EnumCodec(&ACCESS_ACTIONS));
            fields.required("filter", &mut rule.filter, &TextCodec::Filter);
        });
    });
}
