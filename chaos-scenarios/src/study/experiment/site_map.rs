//! The sites of a run, their nodes, and the links between them.

use broker_core::ids::NodeId;
use std::collections::BTreeMap;
use std::ops::Range;

/// One byte a millisecond.
const KBIT_PER_S_MIN: u64 = 8;

/// The properties of a link, in both directions. The default is a LAN.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Link {
    pub(crate) delay_ms: u64,
    pub(crate) kbit_per_s: Option<u64>,
    pub(crate) loss_percent: f64,
    pub(crate) outage: Option<OutageSchedule>,
}

/// The times at which a link is down, from the start of the measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct OutageSchedule {
    pub(crate) at_ms: u64,
    pub(crate) for_ms: u64,
    /// The time from the start of one outage to that of the next. `None` for a single outage.
    pub(crate) every_ms: Option<u64>,
}

impl Link {
    pub(crate) fn check(self) -> Result<(), String> {
        if self.kbit_per_s.is_some_and(|kbit| kbit < KBIT_PER_S_MIN) {
            return Err(format!("kbit_per_s must be at least {KBIT_PER_S_MIN}"));
        }
        let is_share = (0.0..=100.0).contains(&self.loss_percent);
        is_share.then_some(()).ok_or("loss must be from 0 to 100 percent".to_owned())
    }
}

impl OutageSchedule {
    /// The outages within `measured_ms`. The last one ends with it at the latest.
    pub(super) fn periods_ms(self, measured_ms: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let starts =
            std::iter::successors(Some(measured_ms.start + self.at_ms), move |at| Some(at + self.every_ms?));
        starts
            .take_while(move |at| *at < measured_ms.end)
            .map(move |at| at..measured_ms.end.min(at + self.for_ms))
    }
}

/// The indices of sites are their positions in the file.
#[derive(Clone, Debug, Default)]
pub(crate) struct SiteMap {
    pub(crate) names: Vec<String>,
    /// The site of each node, from node 1 on. The nodes of a cluster are adjacent.
    pub(crate) node_sites: Vec<usize>,
    /// The cluster that serves the clients of each site. All others have a bridge to cluster 0.
    pub(crate) clusters: Vec<usize>,
    /// The links, with the lower site first.
    pub(crate) links: BTreeMap<(usize, usize), Link>,
}

impl SiteMap {
    /// Sites on one LAN, of which the first `nodes` have one node each.
    pub(super) fn local(sites: usize, nodes: usize) -> Self {
        let names = (1..=sites).map(|number| number.to_string()).collect();
        SiteMap { names, node_sites: (0..nodes).collect(), clusters: vec![0; sites], links: BTreeMap::new() }
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + Clone + use<> {
        (1..=self.node_sites.len() as u32).map(NodeId)
    }

    pub(crate) fn nodes_at(&self, site: usize) -> impl Iterator<Item = NodeId> + Clone {
        self.nodes().filter(move |node| self.site_of(*node) == site)
    }

    pub(crate) fn site_of(&self, node: NodeId) -> usize {
        self.node_sites[node.0 as usize - 1]
    }

    pub(crate) fn cluster_count(&self) -> usize {
        self.clusters.iter().max().map_or(1, |last| last + 1)
    }

    pub(crate) fn link(&self, one: usize, other: usize) -> Link {
        self.links.get(&(one.min(other), one.max(other))).copied().unwrap_or_default()
    }
}
