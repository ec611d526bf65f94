//! Evaluates the traffic between the sites of a run.

use super::layout::Experiment;
use super::metric::{Metric, RunSample};
use super::observation::IndexedHistory;
use super::significant;
use serde::{Deserialize, Serialize};

/// The sites of one run in the order of the file, and the load from each to each other.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SiteTraffic {
    pub(crate) sites: Vec<SiteNodes>,
    pub(crate) links: Vec<LinkLoad>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SiteNodes {
    pub(crate) name: String,
    pub(crate) nodes: Vec<u32>,
}

/// One direction of a link. Its ends are indices of [`SiteTraffic::sites`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LinkLoad {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) delay_ms: u64,
    /// Data, subscriptions and upkeep.
    pub(crate) kb_per_s: [f64; 3],
}

impl SiteTraffic {
    /// Whether a stored value can be drawn.
    pub(crate) fn is_valid(&self) -> bool {
        self.links.iter().all(|link| link.from.max(link.to) < self.sites.len())
    }
}

impl IndexedHistory {
    /// The totals over all links, and the load of each. Neither exists if there is only one site.
    pub(crate) fn traffic(&self, experiment: &Experiment) -> (RunSample, SiteTraffic) {
        let (map, ms) = (&experiment.map, (experiment.end_ms - experiment.start_ms).max(1) as f64);
        let (mut traffic, mut totals, mut busiest) = (SiteTraffic::default(), [0.0; 3], None);
        for (from, name) in map.names.iter().enumerate() {
            let nodes = experiment.scenario.topology.nodes.iter().zip(&map.node_sites);
            let nodes = nodes.filter(|(_, site)| **site == from).map(|(spec, _)| spec.node.0).collect();
            traffic.sites.push(SiteNodes { name: name.clone(), nodes });
            for to in (0..map.names.len()).filter(|to| *to != from) {
                let (link, bytes) =
                    (map.link(from, to), self.link_bytes.get(&(from, to)).copied().unwrap_or_default());
                let kb_per_s = [bytes.data, bytes.subscriptions, bytes.upkeep].map(|bytes| bytes as f64 / ms);
                totals = std::array::from_fn(|index| totals[index] + kb_per_s[index]);
                let percent = link.kbit_per_s.map(|_| bytes.busy.as_secs_f64() * 1e5 / ms);
                busiest = busiest.into_iter().chain(percent).reduce(f64::max);
                let kb_per_s = kb_per_s.map(|rate| significant(rate, 5));
                traffic.links.push(LinkLoad { from, to, delay_ms: link.delay_ms, kb_per_s });
            }
        }
        let initial: u64 = self.link_bytes.values().map(|bytes| bytes.initial_subscriptions).sum();
        let values = [
            Metric::LinkKbPerS.with(totals.iter().sum::<f64>()),
            Metric::LinkDataKbPerS.with(totals[0]),
            Metric::LinkSubscriptionsKbPerS.with(totals[1]),
            Metric::LinkUpkeepKbPerS.with(totals[2]),
            Metric::InitialSubscriptionsKb.with(initial as f64 / 1_000.0),
            Metric::BusiestLinkPercent.with(busiest),
        ];
        (values.into_iter().flatten().filter(|_| map.names.len() > 1).collect(), traffic)
    }
}
