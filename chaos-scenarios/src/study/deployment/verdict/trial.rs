//! Simulates one design under each condition, and checks the results against the targets.

use super::design::{ClientTuning, Design, nodes_down};
use crate::study::deployment::file::{ClientGroup, Deployment};
use crate::study::deployment::geography::SitePlacement;
use crate::study::deployment::targets::ServiceTargets;
use crate::study::deployment::{RunMetrics, measure, memory, scenario};
use crate::study::experiment::{
    ComparedArchitecture, CpuCosts, FaultClass, Metric, NodeLayout, READY_MS, RunSample, run_seeds,
};
use broker_core::ids::NodeId;
use sim::scenario::FaultKind;

/// The load test multiplies the CPU costs by this factor, to cover the error of the model.
pub(super) const HEADROOM: f64 = 1.5;
/// The share of an unlimited node's deliveries that a design must make. Loss and latency can hide an
/// overload: a subscriber that never connects is owed nothing.
const THROUGHPUT_MIN_PERCENT: f64 = 90.0;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum TestCondition {
    /// The fault begins in the middle of the run.
    Fault(FaultClass),
    /// The nodes that may be lost are down from the start, and the CPU costs include the headroom.
    LoadTest,
}

/// A requirement, from the most to the least severe when it is missed.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum ServiceTarget {
    Loss,
    Throughput,
    SharedSubscriptions,
    Qos0Loss,
    Delay,
    Latency,
    LocalLatency,
}

#[derive(Clone, Copy)]
pub(super) struct MissedTarget {
    pub(super) target: ServiceTarget,
    pub(super) value: f64,
}

pub(super) struct DesignRun {
    pub(super) condition: TestCondition,
    /// The offset from the first seed.
    offset: u64,
    pub(super) sample: RunSample,
}

/// The runs of a design. If it misses a target, it does so in the last run.
pub(super) struct DesignTrial {
    pub(super) design: Design,
    pub(super) runs: Vec<DesignRun>,
    pub(super) miss: Option<MissedTarget>,
}

/// The seeds and threads of a verdict.
#[derive(Clone, Copy)]
pub(crate) struct SearchBudget {
    pub(crate) first_seed: u64,
    pub(crate) seeds: u64,
    pub(crate) jobs: usize,
}

pub(super) struct DesignEvaluator<'a> {
    pub(super) deployment: &'a Deployment,
    pub(super) targets: &'a ServiceTargets,
    pub(super) failures: Vec<FaultClass>,
    effort: SearchBudget,
    /// The steady deliveries of one node without CPU costs.
    expected_deliveries: f64,
}

impl DesignTrial {
    pub(super) fn last(&self) -> &DesignRun {
        self.runs.last().expect("a trial has a run")
    }

    /// The figures of the run that missed a target, or else the highest value of each metric.
    pub(super) fn figures(&self) -> RunSample {
        let mut worst = self.last().sample.clone();
        for run in self.runs.iter().filter(|_| self.miss.is_none()) {
            for (metric, value) in &run.sample {
                worst.insert(*metric, worst.get(metric).map_or(*value, |other| other.max(*value)));
            }
        }
        worst
    }
}

impl<'a> DesignEvaluator<'a> {
    pub(super) fn new(deployment: &'a Deployment, effort: SearchBudget) -> Result<Self, String> {
        let targets = &deployment.targets;
        let failures = targets.failures_with(deployment.fault);
        let mut evaluator =
            DesignEvaluator { deployment, targets, failures, effort, expected_deliveries: 0.0 };
        let variant = ComparedArchitecture::named("centralized")?;
        let layout =
            NodeLayout::new(variant, deployment.nodes, deployment.site_latency_ms, CpuCosts::default());
        let unlimited = Design { variant, layout, tuning: ClientTuning::default() };
        let runs = evaluator.run_all(&unlimited, &[(TestCondition::Fault(FaultClass::None), 0)])?;
        evaluator.expected_deliveries = runs[0].sample[&Metric::SteadyDeliveries];
        if evaluator.expected_deliveries == 0.0 {
            return Err("the second half of the run delivers no message; add a subscriber, or raise seconds"
                .to_owned());
        }
        Ok(evaluator)
    }

    /// Runs `design` until it misses a target. Most designs miss in their first run, so the first seed runs
    /// alone, and only the further seeds run in parallel.
    pub(super) fn trial(&self, design: Design) -> Result<DesignTrial, String> {
        let faults = || self.failures.iter().copied().map(TestCondition::Fault);
        let first = faults().chain([TestCondition::LoadTest, TestCondition::Fault(FaultClass::None)]);
        let mut batches: Vec<Vec<_>> = first.map(|condition| vec![(condition, 0)]).collect();
        for fault in faults() {
            let further: Vec<_> = (1..self.effort.seeds).map(|offset| (fault, offset)).collect();
            batches.extend(further.chunks(self.effort.jobs.max(1)).map(<[_]>::to_vec));
        }
        let mut trial = DesignTrial { design, runs: Vec::new(), miss: None };
        for batch in batches {
            for run in self.run_all(&design, &batch)? {
                trial.miss = self.check(&design, &run);
                trial.runs.push(run);
                if trial.miss.is_some() {
                    return Ok(trial);
                }
            }
        }
        Ok(trial)
    }

    /// Whether a larger cluster might meet the target that `trial` missed.
    pub(super) fn could_scale(&self, trial: &DesignTrial) -> Result<bool, String> {
        let target = trial.miss.map(|miss| miss.target);
        // With more nodes, a failed node has a smaller share of the clients.
        if target == Some(ServiceTarget::Qos0Loss) && self.targets.qos0_loss_percent > 0.0 {
            return Ok(true);
        }
        let mut unlimited = trial.design;
        unlimited.layout.costs_us = CpuCosts::default();
        let runs = self.run_all(&unlimited, &[(trial.last().condition, trial.last().offset)])?;
        Ok(self.check(&unlimited, &runs[0]).map(|miss| miss.target) != target)
    }

    fn run_all(&self, design: &Design, cases: &[(TestCondition, u64)]) -> Result<Vec<DesignRun>, String> {
        let (tuned, limit) = (design.tuning.apply(self.deployment), memory::limit_bytes());
        let bytes = memory::run_bytes(
            &tuned,
            &design.layout,
            &SitePlacement::in_turn(&tuned, &design.layout, 0),
            limit,
        )?;
        let jobs = self.effort.jobs.min((limit / bytes) as usize);
        let run = |&(condition, offset): &_, _| self.run(tuned.clone(), design.layout, condition, offset);
        let mut results = run_seeds(cases, 0..1, jobs, run, &mut || {})?;
        let mut runs = Vec::new();
        for (index, &(condition, offset)) in cases.iter().enumerate() {
            runs.push(DesignRun { condition, offset, sample: results[index].swap_remove(0).1 });
        }
        Ok(runs)
    }

    fn run(
        &self,
        mut deployment: Deployment,
        mut layout: NodeLayout,
        condition: TestCondition,
        offset: u64,
    ) -> Result<(RunMetrics, RunSample), String> {
        let (fault, down, cost_factor) = match condition {
            TestCondition::Fault(fault) => (fault, 0, 1.0),
            TestCondition::LoadTest => (FaultClass::None, nodes_down(&self.failures), HEADROOM),
        };
        deployment.fault = Some(fault);
        layout.costs_us = layout.costs_us.scaled(cost_factor);
        // A design must not pass because the fault spared its subscriber. So the first seed puts a subscriber
        // at the faulty site, and each further seed moves all clients on by one site.
        let sites = u64::from(layout.sites);
        let faulty_site = if fault == FaultClass::SiteCut { sites - 1 } else { 0 };
        let rotation = (faulty_site + offset + sites - self.first_subscriber() % sites) % sites;
        let seed = self.effort.first_seed.wrapping_add(offset);
        let arrangement = SitePlacement::in_turn(&deployment, &layout, rotation as u32);
        let mut experiment = scenario::build(&deployment, &layout, seed, arrangement);
        let scenario = &mut experiment.scenario;
        for node in (1..=down).map(NodeId) {
            scenario.fault(READY_MS - 3_000, scenario.phases.safety_ms, FaultKind::Kill { node });
        }
        measure(&experiment)
    }

    /// The index of the first subscriber with a durable queue, or else of any subscriber.
    fn first_subscriber(&self) -> u64 {
        let groups = &self.deployment.clients;
        let subscribes = |group: &ClientGroup| !group.subscribe.is_empty();
        let durable =
            groups.iter().position(|group| subscribes(group) && group.qos > 0 && group.keeps_session());
        let index = durable.or_else(|| groups.iter().position(subscribes)).unwrap_or(0);
        groups[..index].iter().map(|group| group.count).sum()
    }

    /// The most severe miss of `run`.
    fn check(
        &self,
        design: &Design,
        DesignRun { condition, sample, .. }: &DesignRun,
    ) -> Option<MissedTarget> {
        let above = |target, metric, limit: f64| {
            sample.get(&metric).filter(|value| **value > limit).map(|&value| MissedTarget { target, value })
        };
        let ServiceTargets { loss_percent, qos0_loss_percent, latency_ms, delay_s, .. } = *self.targets;
        let is_steady = matches!(condition, TestCondition::LoadTest | TestCondition::Fault(FaultClass::None));
        let is_cut = *condition == TestCondition::Fault(FaultClass::SiteCut);
        let delivered = sample[&Metric::SteadyDeliveries] * 100.0 / self.expected_deliveries;
        let mut filters = self.deployment.clients.iter().flat_map(|group| &group.subscribe);
        // Each bridged cluster serves a shared subscription on its own.
        let splits_shares = design.layout.is_bridged && filters.any(|filter| filter.starts_with("$share/"));
        let misses = [
            above(ServiceTarget::Loss, Metric::UndeliveredPercent, loss_percent),
            (is_steady && delivered < THROUGHPUT_MIN_PERCENT)
                .then_some(MissedTarget { target: ServiceTarget::Throughput, value: 100.0 - delivered }),
            above(ServiceTarget::SharedSubscriptions, Metric::DuplicatedPercent, 0.0)
                .filter(|_| is_steady && splits_shares),
            above(ServiceTarget::Qos0Loss, Metric::UndeliveredQos0Percent, qos0_loss_percent),
            // No design can deliver between sites during a cut, so local latency replaces the delay.
            above(ServiceTarget::Delay, Metric::LongestDelayMs, delay_s * 1_000.0).filter(|_| !is_cut),
            above(ServiceTarget::Latency, Metric::SteadyP99Ms, latency_ms).filter(|_| is_steady),
            above(ServiceTarget::LocalLatency, Metric::SteadyLocalP99Ms, latency_ms).filter(|_| is_cut),
        ];
        misses.into_iter().flatten().next()
    }
}
