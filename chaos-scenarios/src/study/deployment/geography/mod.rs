//! The sites of a site file, the links between them, and the rules that place its clients.
//! `docs/guide/experiments.md` describes the keys.
//!
//! A [`SiteTopology`] holds what the file states. For each seed, a [`SitePlacement`] decides all that it
//! leaves open.

mod arrangement;
mod clusters;
mod file;
mod link_file;
mod spread;

pub(crate) use arrangement::{ClientOverrides, SitePlacement};
pub(crate) use file::{GROUP_KEYS, KEYS, LinkDefaults};
pub(crate) use spread::SeededSampler;

use crate::study::experiment::Link;
use std::collections::BTreeMap;
use std::path::PathBuf;

const DELAY_MS_MAX: u64 = 10_000;

/// A link as a file states it.
struct NamedLink {
    between: [String; 2],
    link: Link,
}

/// The indices of sites are their positions in the file.
#[derive(Clone, Debug, Default)]
pub(crate) struct SiteTopology {
    sites: Vec<Site>,
    /// Whether the file names its sites, or places its nodes.
    is_named: bool,
    /// The link of each pair of sites, with the lower index first.
    pub(crate) links: BTreeMap<(usize, usize), Link>,
    /// The site of node 1.
    hub: Option<usize>,
    /// The first site of `clusters`, which is the default hub.
    first_listed: Option<usize>,
    pub(crate) fault_site: Option<usize>,
    /// One entry for each group of clients.
    groups: Vec<ClientGroupPlacement>,
    /// The file's own `locality`.
    pub(crate) locality_percent: Option<f64>,
    /// The time in which clients work before the measurement starts.
    pub(crate) warm_up_ms: u64,
    /// The CSV file that has the links.
    pub(crate) link_file: Option<PathBuf>,
}

#[derive(Clone, Debug)]
struct Site {
    name: String,
    nodes: u32,
    /// With `bridged`, the sites with the same number form one cluster.
    cluster: usize,
    /// Whether a verdict may place nodes here. `nodes = 0` forbids that.
    can_host: bool,
}

/// Where the clients of one group are, and which topics they use.
#[derive(Clone, Debug, Default)]
struct ClientGroupPlacement {
    /// The sites at which the clients can be. Empty for all.
    sites: Vec<usize>,
    /// The share of the clients that are at the site of one of their publishers.
    locality_percent: Option<f64>,
    /// The mean time between two moves of a client.
    move_every_s: Option<f64>,
    popularity: Option<ZipfDistribution>,
}

/// Zipf's law: the number `k`, from 0, is drawn in proportion to `(k + 1)` to the power of `-skew`.
#[derive(Clone, Copy, Debug)]
struct ZipfDistribution {
    topics: u64,
    skew: f64,
}

impl SiteTopology {
    pub(crate) fn is_named(&self) -> bool {
        self.is_named
    }

    pub(crate) fn site_count(&self) -> usize {
        self.sites.len()
    }

    pub(crate) fn node_count(&self) -> u32 {
        self.sites.iter().map(|site| site.nodes).sum()
    }

    pub(crate) fn name(&self, site: usize) -> &str {
        &self.sites[site].name
    }

    /// The link between two sites. A site has a LAN to itself.
    pub(crate) fn link(&self, one: usize, other: usize) -> Link {
        self.links.get(&(one.min(other), one.max(other))).copied().unwrap_or_default()
    }

    /// The sites at which the clients of the group with this index can be.
    pub(crate) fn sites_of(&self, group: usize) -> Vec<usize> {
        let listed = &self.groups[group].sites;
        if listed.is_empty() { (0..self.sites.len()).collect() } else { listed.clone() }
    }

    pub(crate) fn has_clients(&self, site: usize) -> bool {
        (0..self.groups.len()).any(|group| self.sites_of(group).contains(&site))
    }

    /// Whether the file tells its sites apart in any way, except by the topics of its clients.
    pub(crate) fn distinguishes_sites(&self) -> bool {
        self.is_named
            || self.hub.or(self.fault_site).is_some()
            || self.links.values().any(|link| *link != Link::default())
            || self
                .groups
                .iter()
                .any(|it| !it.sites.is_empty() || it.locality_percent.or(it.move_every_s).is_some())
    }

    /// The sites that can have nodes, nearest to the main site first. That is the hub, or else the most central of
    /// the sites that are nearest to the group `subscribers`.
    pub(crate) fn hosts(&self, subscribers: usize) -> Vec<usize> {
        let mut hosts = Vec::from_iter((0..self.sites.len()).filter(|site| self.sites[*site].can_host));
        let (homes, all) = (self.sites_of(subscribers), 0..self.sites.len());
        let rank = |site: &&usize| {
            let delay_ms = |other| self.link(**site, other).delay_ms;
            let nearest = homes.iter().map(|home| (delay_ms(*home), *home != **site)).min();
            (self.hub != Some(**site), nearest, all.clone().map(delay_ms).sum::<u64>())
        };
        let main = *hosts.iter().min_by_key(rank).expect("a site has a node");
        hosts.sort_by_key(|other| (*other != main, self.link(main, *other).delay_ms));
        hosts
    }
}
