//! Connects the sites of an [`Experiment`] by links, and its clusters by bridges.

use super::layout::Experiment;
use super::placement::salted;
use super::site_map::Link;
use broker_core::internal::bridge::RULES_MAX;
use broker_core::time::{Duration, Instant};
use sim::history::Version;
use sim::scenario::{Architecture, Backoff, ClientSpec, FaultKind};
use std::collections::BTreeSet;
use std::ops::Range;

impl Experiment {
    /// Gives the links of the map their properties. The warm-up must be set.
    pub(crate) fn connect_sites(&mut self) {
        for (sites, link) in self.map.links.clone().into_iter().filter(|(_, link)| *link != Link::default()) {
            let modelled = self.environment.wan.links.entry(sites).or_default();
            (modelled.delay, modelled.kbit_per_s, modelled.loss_percent) =
                (Duration::from_millis(link.delay_ms), link.kbit_per_s, link.loss_percent);
            let measured_ms = self.start_ms..self.end_ms;
            for period_ms in link.outage.iter().flat_map(|outage| outage.periods_ms(measured_ms.clone())) {
                self.cut_link(sites, &period_ms);
                self.block_peers(sites, &period_ms);
            }
        }
        if matches!(self.scenario.architecture, Architecture::Federated(_)) {
            let map = &self.map;
            for (from, to) in map
                .nodes()
                .flat_map(|to| map.nodes().filter(move |from| *from < to).map(move |from| (from, to)))
            {
                let cost = map.link(map.site_of(from), map.site_of(to)).delay_ms as u32;
                self.environment.routing.set_link_cost(from, to, cost);
            }
        }
    }

    /// Makes a link lose all packets. The simulated nodes notice a silent peer only if a fault blocks it too.
    pub(super) fn cut_link(&mut self, (one, other): (usize, usize), period_ms: &Range<u64>) {
        let link = self.environment.wan.links.entry((one.min(other), one.max(other))).or_default();
        link.outages.push(Instant::from_millis(period_ms.start)..Instant::from_millis(period_ms.end));
    }

    fn block_peers(&mut self, (one, other): (usize, usize), period_ms: &Range<u64>) {
        let map = &self.map;
        let pairs =
            map.nodes_at(one).flat_map(|from| map.nodes_at(other).map(move |to| [(from, to), (to, from)]));
        for (from, to) in Vec::from_iter(pairs.flatten().filter(|_| map.clusters[one] == map.clusters[other]))
        {
            self.fault(period_ms.start, period_ms.end, FaultKind::PeerBlock { from, to });
        }
    }

    /// Bridges each other cluster to the first one. `filters` has the subscriptions at each cluster. A bridge carries
    /// only the topics that have a subscriber beyond it.
    pub(crate) fn bridge_clusters(&mut self, keep_alive_s: u16, filters: &[BTreeSet<String>]) {
        let seed = self.scenario.seed;
        let beyond = |is_beyond: &dyn Fn(usize) -> bool| {
            let wanted = (0..filters.len()).filter(|cluster| is_beyond(*cluster)).flat_map(|it| &filters[it]);
            let wanted = BTreeSet::from_iter(wanted.map(|filter| salted(filter, seed)));
            // A bridge needs at least one filter.
            match wanted.len() > RULES_MAX || filters.iter().all(BTreeSet::is_empty) {
                true => vec!["#".to_owned()],
                false => Vec::from_iter(wanted),
            }
        };
        // Each fault takes its cluster from the end of the remaining nodes.
        for cluster in (1..self.map.cluster_count()).rev() {
            let mut spec =
                ClientSpec { connect_at: None, keep_alive_s, ..ClientSpec::clean("", Version::V5) };
            // The defaults of `[[bridge]]`.
            spec.conduct.backoff = Backoff { first_ms: 500, max_ms: 10_000 };
            let client = self.client(0, spec);
            let nodes = self.map.node_sites.iter().filter(|site| self.map.clusters[**site] == cluster);
            let remote_nodes = u8::try_from(nodes.count()).expect("the nodes are limited");
            self.fault(0, 0, FaultKind::BridgedSites { remote_nodes, client, both_dial: false });
            self.environment
                .wan
                .bridge_filters
                .push([beyond(&|it| it != cluster), beyond(&|it| it == cluster)]);
        }
    }
}
