//! Simulates one design under each condition, and checks the results against the targets.

use super::design::{Design, nodes_down};
use crate::study::deployment::{ServiceTargets, SiteModel};
use crate::study::experiment::{CpuCosts, FaultClass, Metric, READY_MS, RunSample, run_seeds};
use crate::study::sweep::SweepPoint;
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
    /// The links have their scheduled outages, which all other conditions omit.
    LinkOutages,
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

#[derive(Clone, Copy, Default)]
struct RunCase {
    /// The offset from the first seed.
    offset: u64,
    /// Whether a fault hits the first subscriber. A design must not pass because the seeds spared it.
    is_aimed: bool,
}

pub(super) struct DesignRun {
    pub(super) condition: TestCondition,
    case: RunCase,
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
    /// Returns false once the user has interrupted the command.
    pub(crate) goes_on: fn() -> bool,
}

pub(super) struct DesignEvaluator<'a> {
    pub(super) point: &'a SweepPoint,
    pub(super) site: &'a SiteModel,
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
    pub(super) fn new(point: &'a SweepPoint, effort: SearchBudget) -> Result<Self, String> {
        let site = point.site().ok_or("this is no site file")?;
        let failures = site.deployment.targets.failures_with(site.deployment.fault);
        let mut evaluator = DesignEvaluator { point, site, failures, effort, expected_deliveries: 0.0 };
        let mut unlimited = point.with(&[("architecture".to_owned(), "centralized".into())])?;
        unlimited.costs = CpuCosts::default();
        let links = unlimited.site_mut().into_iter().flat_map(|site| site.topology.links.values_mut());
        links.for_each(|link| link.kbit_per_s = None);
        let runs =
            evaluator.run_all(&unlimited, &[(TestCondition::Fault(FaultClass::None), RunCase::default())])?;
        evaluator.expected_deliveries = runs[0].sample[&Metric::SteadyDeliveries];
        if evaluator.expected_deliveries == 0.0 {
            return Err(
                "the second half of the run delivers no message; add a subscriber whose filter matches, or raise `duration`"
                    .to_owned(),
            );
        }
        Ok(evaluator)
    }

    /// Runs `design` until it misses a target. Most designs miss in their first run, so the first seed runs
    /// alone, and only the further seeds run in parallel.
    pub(super) fn trial(&self, design: Design) -> Result<DesignTrial, String> {
        let faults = || self.failures.iter().copied().map(TestCondition::Fault);
        let has_outages = self.site.topology.links.values().any(|link| link.outage.is_some());
        let first = faults().chain([TestCondition::LoadTest, TestCondition::Fault(FaultClass::None)]);
        let first = first.chain(has_outages.then_some(TestCondition::LinkOutages));
        let mut batches: Vec<Vec<_>> =
            first.map(|condition| vec![(condition, RunCase { offset: 0, is_aimed: true })]).collect();
        // Unless the nodes and sites are alike, a fault must hit each of them, and the subscriber at each of its sites.
        let SiteModel { deployment, topology, .. } = self.site;
        let (places, homes) = match deployment.first_subscribers().filter(|_| design.clusters.is_some()) {
            Some(group) => {
                (topology.site_count().max(design.machines as usize), topology.sites_of(group).len())
            }
            None => (0, 1),
        };
        let aimed = (1..homes as u64).map(|offset| RunCase { offset, is_aimed: true });
        let drawn =
            (0..self.effort.seeds.max(places as u64)).map(|offset| RunCase { offset, is_aimed: false });
        let point = self.point_of(&design)?;
        for fault in faults() {
            let further: Vec<_> = aimed.clone().chain(drawn.clone()).map(|case| (fault, case)).collect();
            batches.extend(further.chunks(self.effort.jobs.max(1)).map(<[_]>::to_vec));
        }
        let mut trial = DesignTrial { design, runs: Vec::new(), miss: None };
        for batch in batches {
            for run in self.run_all(&point, &batch)? {
                trial.miss = self.check(&trial.design, &run);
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
        if target == Some(ServiceTarget::Qos0Loss)
            && self.site.deployment.targets.qos0_loss_percent > Some(0.0)
        {
            return Ok(true);
        }
        let mut unlimited = self.point_of(&trial.design)?;
        unlimited.costs = CpuCosts::default();
        let runs = self.run_all(&unlimited, &[(trial.last().condition, trial.last().case)])?;
        Ok(self.check(&trial.design, &runs[0]).map(|miss| miss.target) != target)
    }

    fn point_of(&self, design: &Design) -> Result<SweepPoint, String> {
        // The file's fault may be at a site that has no node in this design.
        let no_fault = ("fault".to_owned(), "none".into());
        self.point.with(&[design.values(&self.site.deployment), vec![no_fault]].concat())
    }

    fn run_all(
        &self,
        point: &SweepPoint,
        cases: &[(TestCondition, RunCase)],
    ) -> Result<Vec<DesignRun>, String> {
        if !(self.effort.goes_on)() {
            return Err("interrupted".to_owned());
        }
        let run = |&(condition, case): &_, _| {
            Ok(DesignRun { condition, case, sample: self.run(point.clone(), condition, case)? })
        };
        let runs = run_seeds(cases, 0..1, point.jobs_that_fit(self.effort.jobs)?, run, &mut || {})?;
        Ok(runs.into_iter().flatten().collect())
    }

    fn run(
        &self,
        mut point: SweepPoint,
        condition: TestCondition,
        case: RunCase,
    ) -> Result<RunSample, String> {
        let (fault, down, cost_factor) = match condition {
            TestCondition::Fault(fault) => (fault, 0, 1.0),
            TestCondition::LoadTest => (FaultClass::None, nodes_down(&self.failures), HEADROOM),
            TestCondition::LinkOutages => (FaultClass::None, 0, 1.0),
        };
        point.costs = point.costs.scaled(cost_factor);
        let site = point.site_mut().expect("a design is a site file");
        site.deployment.fault = Some(fault);
        site.topology.fault_site.take_if(|_| fault != FaultClass::SiteCut);
        site.aims_at_subscriber = case.is_aimed && site.topology.fault_site.is_none();
        for link in site.topology.links.values_mut().filter(|_| condition != TestCondition::LinkOutages) {
            link.outage = None;
        }
        let mut experiment = point.experiment(self.effort.first_seed.wrapping_add(case.offset));
        let scenario = &mut experiment.scenario;
        for node in (1..=down).map(NodeId).take(scenario.topology.nodes.len()) {
            scenario.fault(READY_MS - 3_000, scenario.phases.safety_ms, FaultKind::Kill { node });
        }
        Ok(experiment.run()?.metrics(&experiment, &[]).sample)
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
        let ServiceTargets { loss_percent, qos0_loss_percent, latency_ms, delay_s, .. } =
            self.site.deployment.targets;
        let is_steady = matches!(condition, TestCondition::LoadTest | TestCondition::Fault(FaultClass::None));
        let is_cut =
            matches!(condition, TestCondition::Fault(FaultClass::SiteCut) | TestCondition::LinkOutages);
        let delivered = sample[&Metric::SteadyDeliveries] * 100.0 / self.expected_deliveries;
        let mut filters = self.site.deployment.clients.iter().flat_map(|group| &group.subscribe);
        // Each bridged cluster serves a shared subscription on its own.
        let splits_shares =
            design.architecture == "bridged" && filters.any(|filter| filter.starts_with("$share/"));
        let misses = [
            above(ServiceTarget::Loss, Metric::UndeliveredPercent, loss_percent),
            (is_steady && delivered < THROUGHPUT_MIN_PERCENT)
                .then_some(MissedTarget { target: ServiceTarget::Throughput, value: 100.0 - delivered }),
            above(ServiceTarget::SharedSubscriptions, Metric::DuplicatedPercent, 0.0)
                .filter(|_| is_steady && splits_shares),
            above(ServiceTarget::Qos0Loss, Metric::UndeliveredQos0Percent, qos0_loss_percent.unwrap_or(0.0)),
            // No design can deliver between sites during a cut, so local latency replaces the delay.
            above(ServiceTarget::Delay, Metric::LongestDelayMs, delay_s * 1_000.0).filter(|_| !is_cut),
            above(ServiceTarget::Latency, Metric::SteadyP99Ms, latency_ms).filter(|_| is_steady),
            above(ServiceTarget::LocalLatency, Metric::SteadyLocalP99Ms, latency_ms).filter(|_| is_cut),
        ];
        misses.into_iter().flatten().next()
    }
}
