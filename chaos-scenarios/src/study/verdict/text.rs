//! Formats the result of the search, with one statement on each line.

use super::design::{Design, nodes_down};
use super::trial::{DesignEvaluator, DesignTrial, HEADROOM, MissedTarget, ServiceTarget, TestCondition};
use super::tuning::ClientChange;
use crate::study::deployment::{Deployment, ServiceTargets};
use crate::study::experiment::format::format_value;
use crate::study::experiment::{Estimate, FaultClass, Metric, RunSample, SATURATED_PERCENT, significant};
use crate::study::sweep::{DesignRow, label};
use quorate_common::escape::shell_word;
use quorate_common::noun::counted;

/// The verdict on `trials`, which are in the order of their cost.
pub(super) fn verdict(evaluator: &DesignEvaluator<'_>, trials: &[DesignTrial]) -> String {
    let (mut lines, deployment) = (vec![targets(evaluator)], &evaluator.site.deployment);
    let chosen = trials.iter().find(|trial| trial.miss.is_none());
    match chosen {
        Some(chosen) => recommend(evaluator, chosen, trials, &mut lines),
        None => lines.push("No simulated design meets these targets.".to_owned()),
    }
    let closest = closest(trials, chosen.map_or(u32::MAX, |chosen| chosen.design.machines));
    if let Some((trial, miss)) = closest {
        let word = if chosen.is_some() { "Cheaper" } else { "Closest" };
        lines.push(format!("{word}: {} {}.", name(&trial.design), harm(trial, miss)));
        if chosen.is_none() {
            lines.extend(settings(deployment, &trial.design).map(|text| format!("That is with {text}.")));
            let is_saturated =
                trial.last().sample.get(&Metric::BusiestLinkPercent) >= Some(&SATURATED_PERCENT);
            let link = "A link is saturated. Raise its `kbit_per_s`, or send less over it.";
            lines.push(if is_saturated { link } else { remedy(miss.target) }.to_owned());
        }
    }
    let quoted = || chosen.into_iter().chain(closest.map(|(trial, _)| trial));
    for tried in trials.chunk_by(|one, next| one.design.family == next.design.family).filter_map(<[_]>::last)
    {
        if tried.design.is_always_tried && quoted().all(|trial| trial.design.family != tried.design.family) {
            let outcome = tried.miss.map_or("meets the targets too".to_owned(), |miss| harm(tried, miss));
            lines.push(format!("Also tried: {} {outcome}.", name(&tried.design)));
        }
    }
    lines.extend(quoted().next().map(|trial| command(evaluator, &trial.design)));
    lines.join("\n")
}

/// The command that measures `design` again, with the first failure at each node.
fn command(evaluator: &DesignEvaluator<'_>, design: &Design) -> String {
    let mut own = design.values(&evaluator.site.deployment);
    let fault = evaluator.failures.first().copied().unwrap_or(FaultClass::None);
    own.push(("fault".to_owned(), fault.name().into()));
    // The file's `fault_site` may have no node in this design.
    let (topology, subscribers) = (&evaluator.site.topology, evaluator.site.deployment.first_subscribers());
    if topology.fault_site.is_some() && evaluator.point.with(&own).is_err() {
        own.push((
            "fault_site".to_owned(),
            topology.name(topology.hosts(subscribers.unwrap_or(0))[0]).into(),
        ));
    }
    let kept = evaluator.point.values.iter().filter(|(key, _)| own.iter().all(|(other, _)| other != key));
    let vary =
        |(key, value): &(String, _)| format!(" --vary {}", shell_word(&format!("{key}={}", label(value))));
    let file = evaluator.point.path.display().to_string();
    let options = String::from_iter(kept.chain(&own).map(vary));
    format!(
        "To confirm it on real nodes: `chaos compare {}{options} --seeds {} --on process`",
        shell_word(&file),
        design.machines
    )
}

/// The row of a trial, and those of the further runs that the verdict quotes if it has met the targets.
pub(super) fn rows(trial: &DesignTrial) -> Vec<DesignRow> {
    let row = |mut metrics: RunSample, outcome| {
        metrics.values_mut().for_each(|value| *value = significant(*value, 7));
        DesignRow { design: trial.design.label(), metrics, outcome }
    };
    let quoted = trial.runs.iter().filter(|_| trial.miss.is_none()).filter_map(|run| {
        let name = match run.condition {
            TestCondition::Fault(FaultClass::None) => "no fault".to_owned(),
            TestCondition::LoadTest => {
                format!("load test, steady p99 {} ms", cell(*run.sample.get(&Metric::SteadyP99Ms)?))
            }
            TestCondition::Fault(_) | TestCondition::LinkOutages => return None,
        };
        Some(row(run.sample.clone(), name))
    });
    [row(trial.figures(), outcome(trial))].into_iter().chain(quoted).collect()
}

/// The last column of the trial's row.
fn outcome(trial: &DesignTrial) -> String {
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
        TestCondition::LinkOutages => "outages",
    };
    format!("{condition}: {missed}")
}

fn targets(evaluator: &DesignEvaluator<'_>) -> String {
    let ServiceTargets { loss_percent, qos0_loss_percent, latency_ms, delay_s, .. } =
        &evaluator.site.deployment.targets;
    let failures: Vec<&str> = evaluator.failures.iter().map(|failure| failure.name()).collect();
    let qos0 =
        qos0_loss_percent.map(|percent| format!(", qos0_loss_percent = {percent}")).unwrap_or_default();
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
    let machines = design.machines;
    lines.push(format!("Choose {}.", name(design)));
    // The first trial of a cluster has the clients of the file.
    let untuned =
        trials.iter().find(|trial| trial.design.family == design.family && trial.design.machines == machines);
    if let Some(settings) = settings(&evaluator.site.deployment, design) {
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
    if design.tuning.raises_qos {
        lines.push("To keep QoS 0, allow its loss with the target `qos0_loss_percent`.".to_owned());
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
    if design.replicas.is_none() {
        lines.push("Sessions are not replicated: a lost disk takes its queued messages with it.".to_owned());
    }
}

/// The trial with the least severe miss, among those with fewer than `machines`.
fn closest(trials: &[DesignTrial], machines: u32) -> Option<(&DesignTrial, MissedTarget)> {
    let rank = |miss: MissedTarget| (miss.target, -miss.value);
    trials
        .iter()
        .filter(|trial| trial.design.machines < machines)
        .filter_map(|trial| Some((trial, trial.miss?)))
        .reduce(|best, next| if rank(next.1) > rank(best.1) { next } else { best })
}

fn name(Design { architecture, clusters, machines, replicas, .. }: &Design) -> String {
    // From five nodes on, `quorate prepare` defaults to five replicas.
    let replicas = replicas.filter(|_| *machines >= 5).map(|count| format!(" with `--replicas {count}`"));
    let nodes = if *machines == 1 { "one node".to_owned() } else { format!("{machines} nodes") };
    let clusters = clusters.as_ref().map(|text| format!(" (`clusters = {text:?}`)"));
    format!("`{architecture}` on {nodes}{}{}", replicas.unwrap_or_default(), clusters.unwrap_or_default())
}

/// The changes to the clients, as keys of the site file.
fn settings(deployment: &Deployment, design: &Design) -> Option<String> {
    let describe = |ClientChange { key, value, groups }| {
        let names =
            groups.iter().map(|group| format!("`{}`", deployment.clients[*group].name.escape_debug()));
        let is_for_all = groups.len() == deployment.clients.len();
        format!(
            "`{key} = {value}` for {}",
            if is_for_all { "all clients".to_owned() } else { Vec::from_iter(names).join(", ") }
        )
    };
    let settings = Vec::from_iter(design.tuning.changes(deployment).into_iter().map(describe));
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
        TestCondition::LinkOutages => format!("{harm} with the outages of the links"),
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
    format_value(Some(Estimate { mean: figure(value), margin: None }), f64::INFINITY)
}

fn figure(value: f64) -> f64 {
    significant(value, 3)
}
