//! Recommends an architecture and a size for a deployment. `docs/guide/site-model.md` states the rules.

use super::file::Deployment;
use super::{memory, scenario};
use crate::study::experiment::{
    Experiment, FaultClass, Layout, Metric, READY_MS, Sample, Variant, significant,
};
use broker_core::ids::NodeId;
use sim::measure::Operations;
use sim::scenario::FaultKind;

/// From this latency on, replication between sites takes many times as long as a sync.
const DISTANT_MS: u64 = 10;
/// The cluster sizes that are tried.
const SIZES: [u32; 5] = [2, 3, 5, 9, 15];
/// Sizing multiplies the CPU costs by this factor, to cover the error of the model.
const HEADROOM: f64 = 1.5;
/// A cluster keeps up if nine of ten deliveries take less than this, plus four round trips between sites.
const LATENCY_MAX_MS: f64 = 500.0;
/// How long after the end of the workload deliveries are still counted.
const DRAIN_MS: u64 = 20_000;

struct Advisor<'a> {
    deployment: &'a Deployment,
    costs_us: Operations,
    seed: u64,
}

/// The recommendation in three sentences, one on each line: the architecture, the number of nodes, and the
/// cost.
pub(super) fn verdict(deployment: &Deployment, costs_us: Operations, seed: u64) -> Result<String, String> {
    let advisor = Advisor { deployment, costs_us, seed };
    let (variant, reason) = advisor.choose_variant()?;
    let (layout, size) = advisor.choose_size(variant)?;
    Ok(format!("{reason}\n{size}\n{}", advisor.price(&layout)?))
}

impl Advisor<'_> {
    fn choose_variant(&self) -> Result<(Variant, String), String> {
        let Deployment { clients, apart_ms, trouble, .. } = self.deployment;
        let reliable = || clients.iter().filter(|kind| kind.qos > 0);
        let has_queues = reliable().any(|kind| kind.publish.is_some())
            && reliable().any(|kind| !kind.subscribe.is_empty() && kind.keeps_session());
        if !has_queues && !clients.iter().any(|kind| kind.retain) {
            let reason = "Choose `routes`: this lab neither queues acknowledged messages nor retains any, so it needs no \
                          replication.";
            return Ok((Variant::named("routes")?, reason.to_owned()));
        }
        let mut reason = "Choose `ownership`: this lab queues or retains messages, which survive a lost node only if they \
                          are replicated".to_owned();
        if self.deployment.can_be_bridged()
            && (*apart_ms >= DISTANT_MS || *trouble == Some(FaultClass::SiteCut))
        {
            let duplicated =
                measure(&self.build(&self.layout(Variant::BRIDGED, 3))?)?.remove(&Metric::DuplicatedPercent);
            let has_shares =
                clients.iter().flat_map(|kind| &kind.subscribe).any(|filter| filter.starts_with("$share/"));
            if !has_shares || duplicated.is_none_or(|percent| percent == 0.0) {
                let reason = "Choose one `ownership` cluster a site, joined by bridges: stored messages survive a lost \
                              node, and no site waits for another.";
                return Ok((Variant::BRIDGED, reason.to_owned()));
            }
            reason += ", and bridged sites would duplicate the messages of its shared subscriptions";
        }
        Ok((Variant::named("ownership")?, reason + "."))
    }

    /// The smallest cluster that keeps up with one node down. If none does, the smallest cluster.
    fn choose_size(&self, variant: Variant) -> Result<(Layout, String), String> {
        let Deployment { nodes: sites, apart_ms, .. } = *self.deployment;
        let min = match variant.name() {
            "routes" if self.deployment.has_separate_sites() => sites.max(2),
            "routes" => 2,
            _ => 3,
        };
        let nodes = if variant == Variant::BRIDGED { "nodes a site" } else { "nodes" };
        let costs_us = Operations::from_array(self.costs_us.to_array().map(|cost| cost * HEADROOM));
        // Take the expected deliveries from a run without CPU costs: an overloaded cluster may deliver
        // nothing, and then shows no latency.
        let (expected, unloaded_ms) =
            self.run_degraded(&Layout { costs_us: Operations::default(), ..self.layout(variant, min) })?;
        let mut tried = min;
        for size in std::iter::once(min).chain(SIZES.into_iter().filter(|size| *size > min)) {
            let layout = self.layout(variant, size);
            if layout.nodes() > super::file::NODES_MAX {
                break;
            }
            let (delivered, latency_ms) = self.run_degraded(&Layout { costs_us, ..layout })?;
            let is_prompt =
                latency_ms.map_or(unloaded_ms.is_none(), |ms| ms < LATENCY_MAX_MS + 8.0 * apart_ms as f64);
            if is_prompt && delivered >= expected * 9 / 10 {
                let evidence = match latency_ms {
                    Some(ms) => format!(
                        "with one down, nine of ten deliveries take at most {} ms",
                        significant(ms, 2)
                    ),
                    None => {
                        "that is the minimum, and the run delivers too little to test its capacity".to_owned()
                    }
                };
                // The simulation used three replicas, but `quorate prepare` would choose five for this size.
                let replicas =
                    if size >= 5 && variant.name() != "routes" { " and `--replicas 3`" } else { "" };
                return Ok((layout, format!("Run {size} {nodes} with one core each{replicas}: {evidence}.")));
            }
            tried = size;
        }
        let advice = format!(
            "No size from {min} to {tried} {nodes} with one core each keeps up while a node is down, so spread \
             the busiest topic or subscriber, or measure faster machines."
        );
        Ok((self.layout(variant, min), advice))
    }

    /// The number of deliveries with one node down, and their steady latency.
    fn run_degraded(&self, layout: &Layout) -> Result<(u64, Option<f64>), String> {
        let mut experiment = self.build(layout)?;
        let scenario = &mut experiment.scenario;
        scenario.phases.liveness_ms = DRAIN_MS;
        scenario.fault(READY_MS - 3_000, scenario.phases.safety_ms, FaultKind::Kill { node: NodeId(1) });
        let (figures, mut sample) = super::measure(&experiment)?;
        Ok((figures.delivered, sample.remove(&Metric::SteadyP90Ms)))
    }

    fn price(&self, layout: &Layout) -> Result<String, String> {
        let chosen = measure(&self.build(layout)?)?;
        let single = measure(&self.build(&self.layout(Variant::named("centralized")?, 1))?)?;
        let value = |sample: &Sample, metric| sample.get(&metric).map(|value| significant(*value, 2));
        let latency =
            value(&chosen, Metric::P50Ms).zip(value(&single, Metric::P50Ms)).map(|(chosen, single)| {
                format!(", at a median latency of {chosen} ms against {single} ms on one node")
            });
        let traffic = value(&chosen, Metric::FrameKbPerS).unwrap_or(0.0);
        Ok(format!(
            "The price is {} machines and {traffic} kB/s of cluster traffic{}.",
            layout.nodes(),
            latency.unwrap_or_default()
        ))
    }

    fn layout(&self, variant: Variant, cluster_nodes: u32) -> Layout {
        // If the sites are not separate, each node is a site, so that clients are spread over all nodes.
        let sites = if self.deployment.has_separate_sites() { self.deployment.nodes } else { cluster_nodes };
        Layout { cluster_nodes, ..Layout::new(variant, sites, self.deployment.apart_ms, self.costs_us) }
    }

    /// Builds the experiment for the deployment, without its fault.
    fn build(&self, layout: &Layout) -> Result<Experiment, String> {
        memory::run_bytes(self.deployment, layout, memory::limit_bytes())?;
        Ok(scenario::build(&Deployment { trouble: None, ..self.deployment.clone() }, layout, self.seed))
    }
}

fn measure(experiment: &Experiment) -> Result<Sample, String> {
    Ok(super::measure(experiment)?.1)
}
