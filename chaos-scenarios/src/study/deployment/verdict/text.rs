//! Formats the result of the search, with one statement on each line.

use super::design::{Design, nodes_down};
use super::trial::{DesignEvaluator, DesignTrial, HEADROOM, MissedTarget, ServiceTarget, TestCondition};
use crate::study::deployment::file::{ClientGroup, Deployment};
use crate::study::deployment::targets::ServiceTargets;
use crate::study::experiment::page::format_value;
use crate::study::experiment::{Estimate, FaultClass, Metric, MetricEstimates, estimates, significant};
use quorate_common::noun::counted;

/// The verdict on `trials`, of which only the last can have met the targets.
pub(super) fn verdict(evaluator: &DesignEvaluator<'_>, trials: &[DesignTrial]) -> String {
    let mut lines = vec![targets(evaluator)];
    match trials.last().filter(|trial| trial.miss.is_none()) {
        Some(chosen) => recommend(evaluator, chosen, trials, &mut lines),
        None => {
            lines.push("No simulated design meets these targets.".to_owned());
            if let Some((trial, miss)) = closest(trials, u32::MAX) {
                lines.push(format!("Closest: {} {}.", name(&trial.design), harm(trial, miss)));
                lines.extend(
                    settings(evaluator.deployment, &trial.design).map(|text| format!("That is with {text}.")),
                );
                lines.push(remedy(miss.target).to_owned());
            }
        }
    }
    lines.join("\n")
}

/// The last column of the trial's row.
pub(super) fn outcome(trial: &DesignTrial) -> String {
    let Some(MissedTarget { target, value }) = trial.miss else { return "meets all".to_owned() };
    let missed = match target {
        ServiceTarget::Loss => "misses loss_percent",
        ServiceTarget::Throughput => &format!("falls behind ({} %)", figure(value)),
        ServiceTarget::SharedSubscriptions => "splits $share",
        ServiceTarget::Qos0Loss => "misses qos0_loss_percent",
        ServiceTarget::Delay => "misses delay_s",
        ServiceTarget::Latency | ServiceTarget::LocalLatency => {
            &format!("misses latency_ms ({})", figure(value))
        }
    };
    let condition = match trial.last().condition {
        TestCondition::Fault(FaultClass::None) => "no fault",
        TestCondition::Fault(fault) => fault.name(),
        TestCondition::LoadTest => "load test",
    };
    format!("{condition}: {missed}")
}

/// The runs of the chosen design that the verdict quotes in addition to its worst figures.
pub(super) fn quoted_runs(trial: &DesignTrial) -> Vec<(String, MetricEstimates)> {
    let runs = trial.runs.iter().filter(|_| trial.miss.is_none());
    let rows = runs.filter_map(|run| {
        let name = match run.condition {
            TestCondition::Fault(FaultClass::None) => "no fault".to_owned(),
            TestCondition::LoadTest => {
                format!("load test, steady p99 {} ms", cell(*run.sample.get(&Metric::SteadyP99Ms)?))
            }
            TestCondition::Fault(_) => return None,
        };
        Some((name, estimates(std::slice::from_ref(&run.sample))))
    });
    rows.collect()
}

fn targets(evaluator: &DesignEvaluator<'_>) -> String {
    let ServiceTargets { loss_percent, qos0_loss_percent, latency_ms, delay_s, .. } = evaluator.targets;
    let failures: Vec<&str> = evaluator.failures.iter().map(|failure| failure.name()).collect();
    let qos0 =
        if *qos0_loss_percent < 100.0 { &format!(", qos0_loss_percent = {qos0_loss_percent}") } else { "" };
    format!(
        "Targets: failures = {failures:?}, loss_percent = {loss_percent}{qos0}, \
         latency_ms = {latency_ms}, delay_s = {delay_s}."
    )
}

fn recommend(
    evaluator: &DesignEvaluator<'_>,
    chosen: &DesignTrial,
    trials: &[DesignTrial],
    lines: &mut Vec<String>,
) {
    let (design, worst) = (&chosen.design, chosen.figures());
    let machines = design.layout.nodes();
    lines.push(format!("Choose {}.", name(design)));
    // The first trial of a cluster has the clients of the file.
    let untuned = trials
        .iter()
        .find(|trial| trial.design.variant == design.variant && trial.design.layout.nodes() == machines);
    if let Some(settings) = settings(evaluator.deployment, design) {
        lines.push(format!("Set {settings}."));
        lines.extend(
            untuned
                .and_then(|trial| Some(format!("With unchanged clients, it {}.", harm(trial, trial.miss?)))),
        );
    }
    let mut results = Vec::new();
    for (metric, text) in [
        (Metric::UnacceptedPercent, "% of the readings unaccepted"),
        (Metric::LostPercent, "% of QoS 1 and 2 lost"),
        (Metric::LostQos0Percent, "% of QoS 0 lost"),
    ] {
        results.extend(worst.get(&metric).map(|value| format!("{} {text}", cell(*value))));
    }
    results
        .extend(worst.get(&Metric::LongestDelayMs).map(|ms| format!("{} s of delay", figure(ms / 1_000.0))));
    lines.push(format!("The worst of {} runs: {}.", chosen.runs.len(), results.join(", ")));
    let loses_qos0 = worst.get(&Metric::UndeliveredQos0Percent).is_some_and(|percent| *percent > 0.0);
    if loses_qos0 && evaluator.targets.qos0_loss_percent == 100.0 {
        lines.push("If the QoS 0 loss matters, limit it with the target `qos0_loss_percent`.".to_owned());
    }
    let value = |condition, metric| {
        let run = chosen.runs.iter().find(|run| run.condition == condition);
        run.and_then(|run| run.sample.get(&metric)).map_or("-".to_owned(), |value| cell(*value))
    };
    let fault_free = TestCondition::Fault(FaultClass::None);
    lines.push(format!(
        "The price is {} with one core, {} kB/s of cluster traffic, and a median \
         latency of {} ms.",
        counted(machines.into(), "machine"),
        value(fault_free, Metric::FrameKbPerS),
        value(fault_free, Metric::P50Ms),
    ));
    lines.push(format!(
        "In the load test, with {}{HEADROOM} times the CPU costs, the steady p99 is {} ms.",
        ["", "one node down and ", "two nodes down and "][nodes_down(&evaluator.failures) as usize],
        value(TestCondition::LoadTest, Metric::SteadyP99Ms),
    ));
    if design.replicas().is_none() {
        lines.push("Sessions are not replicated: a lost disk takes its queued messages with it.".to_owned());
    }
    if let Some((trial, miss)) = closest(trials, machines) {
        lines.push(format!("Cheaper: {} {}.", name(&trial.design), harm(trial, miss)));
    }
}

/// The trial with the least severe miss, among those with fewer than `machines`.
fn closest(trials: &[DesignTrial], machines: u32) -> Option<(&DesignTrial, MissedTarget)> {
    let rank = |miss: MissedTarget| (miss.target, -miss.value);
    trials
        .iter()
        .filter(|trial| trial.design.layout.nodes() < machines)
        .filter_map(|trial| Some((trial, trial.miss?)))
        .reduce(|best, next| if rank(next.1) > rank(best.1) { next } else { best })
}

fn name(design: &Design) -> String {
    let (layout, nodes) = (&design.layout, design.layout.cluster_nodes);
    // From five nodes on, `quorate prepare` defaults to five replicas.
    let replicas =
        design.replicas().filter(|_| nodes >= 5).map(|count| format!(" with `--replicas {count}`"));
    let (architecture, replicas) = (design.variant.name(), replicas.unwrap_or_default());
    match nodes {
        1 => format!("`{architecture}` on one node"),
        _ if layout.is_bridged => {
            format!("a bridged `ownership` cluster of {nodes} nodes{replicas} at each site")
        }
        _ if layout.site_latency_ms > 0 && layout.sites > 1 => {
            format!("`{architecture}` on {nodes} nodes{replicas} across {} sites", nodes.min(layout.sites))
        }
        _ => format!("`{architecture}` on {nodes} nodes{replicas}"),
    }
}

/// The changes to the clients, as keys of the deployment file.
fn settings(deployment: &Deployment, Design { tuning, .. }: &Design) -> Option<String> {
    let mut settings = Vec::new();
    let mut add = |setting: &str, is_changed: &dyn Fn(&ClientGroup) -> bool| {
        let groups = deployment.clients.iter().filter(|group| is_changed(group));
        let names: Vec<String> = groups.map(|group| format!("`{}`", group.name.escape_debug())).collect();
        match names.len() {
            0 => {}
            count if count == deployment.clients.len() => {
                settings.push(format!("`{setting}` for all clients"));
            }
            _ => settings.push(format!("`{setting}` for {}", names.join(", "))),
        }
    };
    add("session = \"durable\"", &|group| tuning.changes_session(group));
    if let Some(seconds) = tuning.keep_alive_s {
        add(&format!("keep_alive_s = {seconds}"), &|group| tuning.changes_keep_alive(group));
    }
    (!settings.is_empty()).then(|| settings.join(", and "))
}

fn harm(trial: &DesignTrial, MissedTarget { target, value }: MissedTarget) -> String {
    let (run, shown) = (trial.last(), figure(value));
    let losses = |lost: Metric, kind: &str| {
        let share = |metric: Metric| run.sample.get(&metric).copied().filter(|it| *it > 0.0).map(cell);
        let parts = [
            share(lost).map(|share| format!("loses {share} % of the {kind} deliveries")),
            share(Metric::UnacceptedPercent).map(|share| format!("never accepts {share} % of the readings")),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(" and ")
    };
    let harm = match target {
        ServiceTarget::Loss => losses(Metric::LostPercent, "QoS 1 and 2"),
        ServiceTarget::Throughput => format!("fails to make {shown} % of the deliveries"),
        ServiceTarget::SharedSubscriptions => {
            format!("serves shared subscriptions at each site, with {shown} % duplicates")
        }
        ServiceTarget::Qos0Loss => losses(Metric::LostQos0Percent, "QoS 0"),
        ServiceTarget::Delay => format!("delays a reading by {} s", figure(value / 1_000.0)),
        ServiceTarget::Latency => format!("has a steady p99 of {shown} ms"),
        ServiceTarget::LocalLatency => format!("has a steady p99 of {shown} ms within a site"),
    };
    match run.condition {
        TestCondition::Fault(FaultClass::None) => format!("{harm} without a fault"),
        TestCondition::Fault(FaultClass::SlowLink) => format!("{harm} with a slow link"),
        TestCondition::Fault(fault) => format!("{harm} when {}", fault.words()),
        TestCondition::LoadTest => format!("{harm} in the load test"),
    }
}

fn remedy(target: ServiceTarget) -> &'static str {
    match target {
        ServiceTarget::Loss => "Raise `loss_percent`, or publish less often: a client's buffer is limited.",
        ServiceTarget::Throughput => "Lower the load, or spread the busiest topic or subscriber.",
        ServiceTarget::SharedSubscriptions => "Give each site a shared subscription to its own topics.",
        ServiceTarget::Qos0Loss => "Raise `qos0_loss_percent`, or use `qos = 1`.",
        ServiceTarget::Delay => {
            "Raise `delay_s`: clients need time to notice a failed node, and to try the next."
        }
        ServiceTarget::Latency | ServiceTarget::LocalLatency => {
            "Raise `latency_ms`, keep traffic within a site, or spread the busiest topic or subscriber."
        }
    }
}

/// A value as the table shows it.
fn cell(value: f64) -> String {
    format_value(Some(Estimate { mean: figure(value), margin: None }), "", f64::INFINITY)
}

fn figure(value: f64) -> f64 {
    significant(value, 3)
}
