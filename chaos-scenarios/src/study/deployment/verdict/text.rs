//! Formats the result of the search, with one statement on each line.

use super::design::{Design, nodes_down};
use super::trial::{Condition, Evaluator, HEADROOM, Miss, Target, Trial};
use crate::study::deployment::file::{Clients, Deployment};
use crate::study::deployment::targets::Targets;
use crate::study::experiment::page::format_value;
use crate::study::experiment::{Estimate, Estimates, FaultClass, Metric, estimates, significant};
use quorate_common::noun::counted;

/// The verdict on `trials`, of which only the last can have met the targets.
pub(super) fn verdict(evaluator: &Evaluator<'_>, trials: &[Trial]) -> String {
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
pub(super) fn outcome(trial: &Trial) -> String {
    let Some(Miss { target, value }) = trial.miss else { return "meets all".to_owned() };
    let missed = match target {
        Target::Loss => "misses loss_percent",
        Target::Throughput => &format!("falls behind ({} %)", figure(value)),
        Target::SharedSubscriptions => "splits $share",
        Target::Qos0Loss => "misses qos0_loss_percent",
        Target::Delay => "misses delay_s",
        Target::Latency | Target::LocalLatency => &format!("misses latency_ms ({})", figure(value)),
    };
    let condition = match trial.last().condition {
        Condition::Fault(FaultClass::None) => "no fault",
        Condition::Fault(fault) => fault.name(),
        Condition::LoadTest => "load test",
    };
    format!("{condition}: {missed}")
}

/// The runs of the chosen design that the verdict quotes in addition to its worst figures.
pub(super) fn quoted_runs(trial: &Trial) -> Vec<(String, Estimates)> {
    let runs = trial.runs.iter().filter(|_| trial.miss.is_none());
    let rows = runs.filter_map(|run| {
        let name = match run.condition {
            Condition::Fault(FaultClass::None) => "no fault".to_owned(),
            Condition::LoadTest => {
                format!("load test, steady p99 {} ms", cell(*run.sample.get(&Metric::SteadyP99Ms)?))
            }
            Condition::Fault(_) => return None,
        };
        Some((name, estimates(std::slice::from_ref(&run.sample))))
    });
    rows.collect()
}

fn targets(evaluator: &Evaluator<'_>) -> String {
    let Targets { loss_percent, qos0_loss_percent, latency_ms, delay_s, .. } = evaluator.targets;
    let failures: Vec<&str> = evaluator.failures.iter().map(|failure| failure.name()).collect();
    let qos0 =
        if *qos0_loss_percent < 100.0 { &format!(", qos0_loss_percent = {qos0_loss_percent}") } else { "" };
    format!(
        "Targets: failures = {failures:?}, loss_percent = {loss_percent}{qos0}, \
         latency_ms = {latency_ms}, delay_s = {delay_s}."
    )
}

fn recommend(evaluator: &Evaluator<'_>, chosen: &Trial, trials: &[Trial], lines: &mut Vec<String>) {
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
    let fault_free = Condition::Fault(FaultClass::None);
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
        value(Condition::LoadTest, Metric::SteadyP99Ms),
    ));
    if design.replicas().is_none() {
        lines.push("Sessions are not replicated: a lost disk takes its queued messages with it.".to_owned());
    }
    if let Some((trial, miss)) = closest(trials, machines) {
        lines.push(format!("Cheaper: {} {}.", name(&trial.design), harm(trial, miss)));
    }
}

/// The trial with the least severe miss, among those with fewer than `machines`.
fn closest(trials: &[Trial], machines: u32) -> Option<(&Trial, Miss)> {
    let rank = |miss: Miss| (miss.target, -miss.value);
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
        _ if layout.apart_ms > 0 && layout.sites > 1 => {
            format!("`{architecture}` on {nodes} nodes{replicas} across {} sites", nodes.min(layout.sites))
        }
        _ => format!("`{architecture}` on {nodes} nodes{replicas}"),
    }
}

/// The changes to the clients, as keys of the deployment file.
fn settings(deployment: &Deployment, Design { tuning, .. }: &Design) -> Option<String> {
    let mut settings = Vec::new();
    let mut add = |setting: &str, is_changed: &dyn Fn(&Clients) -> bool| {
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

fn harm(trial: &Trial, Miss { target, value }: Miss) -> String {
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
        Target::Loss => losses(Metric::LostPercent, "QoS 1 and 2"),
        Target::Throughput => format!("fails to make {shown} % of the deliveries"),
        Target::SharedSubscriptions => {
            format!("serves shared subscriptions at each site, with {shown} % duplicates")
        }
        Target::Qos0Loss => losses(Metric::LostQos0Percent, "QoS 0"),
        Target::Delay => format!("delays a reading by {} s", figure(value / 1_000.0)),
        Target::Latency => format!("has a steady p99 of {shown} ms"),
        Target::LocalLatency => format!("has a steady p99 of {shown} ms within a site"),
    };
    match run.condition {
        Condition::Fault(FaultClass::None) => format!("{harm} without a fault"),
        Condition::Fault(FaultClass::SlowLink) => format!("{harm} with a slow link"),
        Condition::Fault(fault) => format!("{harm} when {}", fault.words()),
        Condition::LoadTest => format!("{harm} in the load test"),
    }
}

fn remedy(target: Target) -> &'static str {
    match target {
        Target::Loss => "Raise `loss_percent`, or publish less often: a client's buffer is limited.",
        Target::Throughput => "Lower the load, or spread the busiest topic or subscriber.",
        Target::SharedSubscriptions => "Give each site a shared subscription to its own topics.",
        Target::Qos0Loss => "Raise `qos0_loss_percent`, or use `qos = 1`.",
        Target::Delay => "Raise `delay_s`: clients need time to notice a failed node, and to try the next.",
        Target::Latency | Target::LocalLatency => {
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
