//! The sites of a run and the links between them.

use broker_core::ids::NodeId;
use std::collections::BTreeMap;

/// One byte a millisecond.
const KBIT_PER_S_MIN: u64 = 8;

/// The properties of a link, in both directions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Link {
    pub(crate) delay_ms: u64,
    pub(crate) kbit_per_s: Option<u64>,
    pub(crate) loss_percent: u8,
}

impl Link {
    pub(crate) fn check(self) -> Result<(), String> {
        if self.kbit_per_s.is_some_and(|kbit| kbit < KBIT_PER_S_MIN) {
            return Err(format!("kbit_per_s must be at least {KBIT_PER_S_MIN}"));
        }
        (self.loss_percent <= 100).then_some(()).ok_or("loss must be at most 100".to_owned())
    }
}

/// Sites are numbered as in the [`NodeLayout`](super::NodeLayout).
#[derive(Clone, Debug, Default)]
pub(crate) struct SiteMap {
    /// Each site's position in the file, and its name.
    pub(crate) sites: Vec<(usize, String)>,
    pub(crate) node_sites: Vec<usize>,
    /// The links of named sites, with the lower number first.
    pub(crate) links: BTreeMap<(usize, usize), Link>,
    /// The delay of all other links.
    pub(super) site_latency_ms: u64,
}

impl SiteMap {
    /// The site at this position in the file.
    pub(crate) fn index_of(&self, position: usize) -> usize {
        self.sites.iter().position(|(it, _)| *it == position).expect("the map has each site of the file")
    }

    /// The value of `{site}` in a topic.
    pub(crate) fn number(&self, site: usize) -> u32 {
        self.sites[site].0 as u32 + 1
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.node_sites.len() as u32).map(NodeId)
    }

    pub(crate) fn site_of(&self, node: NodeId) -> usize {
        self.node_sites[node.0 as usize - 1]
    }

    pub(super) fn link(&self, one: usize, other: usize) -> Link {
        let delay_ms = if one == other { 0 } else { self.site_latency_ms };
        self.links
            .get(&(one.min(other), one.max(other)))
            .copied()
            .unwrap_or(Link { delay_ms, ..Link::default() })
    }
}
