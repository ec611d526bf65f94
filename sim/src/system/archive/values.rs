//! Stores the operator's value rules, and samples each node's findings as often as its alerts would.

use super::{record, wake_in};
use crate::context::{ArchiveWake, BrokerTimeScheduler as _};
use crate::history::{ArchiveEvent, ReportedExcursion, ValueFindings, WatchRule};
use crate::scenario::{ArchiveCommand, FaultKind, Scenario, VALUE_DEADLINE, WATCHED_STATE};
use crate::system::BrokerSystem;
use broker_core::internal::activity::Diagnostics;
use broker_core::internal::admin::SettingsChange;
use broker_core::internal::alerts::EVALUATION_INTERVAL_S;
use broker_core::internal::values::{ActiveRule, RuleSet, ValueFinding, ValueRule};
use broker_core::time::Duration;
use sans_io_sim::Node;
use sans_io_sim::world::World;
use std::collections::BTreeSet;

const SAMPLE_PERIOD: Duration = Duration::from_secs(EVALUATION_INTERVAL_S as u64);

impl BrokerSystem<'_> {
    /// Stores a rule, as `quorate topics watch` does. A short payload is a state, and a long one is unreadable.
    pub(super) fn watch_values(&mut self, world: &mut World<Self>, node: Node, filter: &str, for_s: u32) {
        let is = Some(WATCHED_STATE.to_owned());
        let rule = ValueRule { filter: filter.to_owned(), is, for_s, ..ValueRule::default() };
        // The command refuses a filter that the archive cannot record.
        let Ok(rule) = ActiveRule::new(rule, world.host(node).clock.wall(world.now()) as i64) else { return };
        let change = SettingsChange { expected_revision: None, entries: vec![rule.entry()] };
        self.with_process(world, node, |process, cx| process.change_settings(cx, vec![change]));
    }

    pub(super) fn start_value_samples(&mut self, world: &mut World<Self>, node: Node) {
        self.archive.nodes[node.0].violations.clear();
        if has_value_rules(self.scenario) {
            wake_in(world, node, SAMPLE_PERIOD, ArchiveWake::Values);
        }
    }

    pub(super) fn sample_values(&mut self, world: &mut World<Self>, node: Node) {
        wake_in(world, node, SAMPLE_PERIOD, ArchiveWake::Values);
        let Some(RuleSet { rules, .. }) = self.member_settings(node).map(RuleSet::of) else { return };
        let firing = BTreeSet::from_iter(self.archive.nodes.iter().flat_map(|it| it.violations.clone()));
        let is_firing = |alert: &str, subject: &str| firing.contains(&(alert, subject.to_owned()));
        let report = self.with_process(world, node, |process, cx| {
            Diagnostics::of(process.broker_mut()).map(|it| it.observe_values(cx.local_now(), &is_firing))
        });
        let Some(report) = report.flatten() else { return };
        let alerts = report.current.iter().map(|it| (it.alert.name(), it.rule.rule.subject(&it.topic)));
        self.archive.nodes[node.0].violations = alerts.collect();
        let findings = ValueFindings {
            rules: rules.iter().map(|rule| watch_rule(rule)).collect(),
            is_decided: !report.is_undecided,
            current: report.current.iter().map(excursion).collect(),
            past: report.past.iter().map(excursion).collect(),
        };
        record(&mut world.context, ArchiveEvent::Values { node: self.id(node), findings });
    }

    /// Whether the run has lasted so long that each node has a sample from after the deadline of the last reading.
    pub(in crate::system) fn are_values_settled(&self, world: &World<Self>) -> bool {
        let settled_at = self.scenario.phases.heal_at() + VALUE_DEADLINE + 2 * SAMPLE_PERIOD;
        !has_value_rules(self.scenario) || world.context.core_now() > settled_at
    }
}

fn has_value_rules(scenario: &Scenario) -> bool {
    let mut faults = scenario.faults.iter();
    faults.any(|it| matches!(it.kind, FaultKind::Archive { command: ArchiveCommand::Watch { .. }, .. }))
}

fn watch_rule(ActiveRule { rule, created_ms, .. }: &ActiveRule) -> WatchRule {
    WatchRule { filter: rule.filter.clone(), for_s: rule.for_s, created_ms: *created_ms }
}

fn excursion(ValueFinding { alert, rule, topic, excursion, .. }: &ValueFinding) -> ReportedExcursion {
    let arrivals = excursion.since_ms..=excursion.last_at.arrived_ms;
    ReportedExcursion { alert: alert.name(), rule: watch_rule(rule), topic: topic.clone(), arrivals }
}
