//! The sites of a site file, the links between them, and the rules that place its clients.
//! `docs/guide/geography.md` describes the keys.
//!
//! A [`SiteTopology`] holds what the file states. For each seed, an [`SitePlacement`] decides all that it
//! leaves open.

mod arrangement;
mod file;
mod link_file;
mod spread;

pub(crate) use arrangement::{ClientOverrides, SitePlacement};
pub(crate) use file::{GROUP_KEYS, KEYS};
pub(crate) use spread::SeededSampler;

use super::Deployment;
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
    /// The link of each pair of named sites, with the lower index first. Empty if all sites are alike.
    links: BTreeMap<(usize, usize), Link>,
    /// The site of node 1.
    hub: Option<usize>,
    fault_site: Option<usize>,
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
    /// Sites that are all alike, and no warm-up.
    pub(crate) fn uniform(deployment: &Deployment) -> Self {
        SiteTopology {
            sites: (1..=deployment.nodes).map(|number| Site { name: number.to_string(), nodes: 1 }).collect(),
            groups: vec![ClientGroupPlacement::default(); deployment.clients.len()],
            ..SiteTopology::default()
        }
    }

    pub(crate) fn nodes(&self) -> u32 {
        self.sites.iter().map(|site| site.nodes).sum()
    }

    /// Whether the file names its sites.
    pub(crate) fn is_named(&self) -> bool {
        !self.links.is_empty()
    }

    /// The name of a site that has no node, if there is one.
    pub(crate) fn site_without_nodes(&self) -> Option<&str> {
        self.sites.iter().find(|site| site.nodes == 0).map(|site| site.name.as_str())
    }
}
