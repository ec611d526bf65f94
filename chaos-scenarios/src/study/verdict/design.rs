//! The designs that a verdict can recommend. Each is a set of values for the keys of the site file.

use super::tuning::ClientTuning;
use crate::study::deployment::{Deployment, NODES_MAX, SiteModel};
use crate::study::experiment::{FaultClass, Link};
use toml::Value;

/// The cluster sizes that are tried.
const SIZES: [u32; 5] = [2, 3, 5, 9, 15];
/// The limits of a link that is good enough for the members of one cluster.
const NEAR_DELAY_MS_MAX: u64 = 5;
const NEAR_KBIT_PER_S_MIN: u64 = 1_000;

/// The sites of one cluster, each with its number of nodes.
type Cluster = Vec<(usize, u32)>;

#[derive(Clone)]
pub(super) struct Design {
    /// The designs of a family differ only in size.
    pub(super) family: usize,
    pub(super) architecture: &'static str,
    /// The value of `clusters`. `None` if the file's sites are not separate, so that each node is a site.
    pub(super) clusters: Option<String>,
    pub(super) machines: u32,
    /// The replicas of each shard, if the design is replicated.
    pub(super) replicas: Option<u32>,
    pub(super) tuning: ClientTuning,
    /// Whether the design is tried even if a cheaper one meets the targets.
    pub(super) is_always_tried: bool,
}

/// The most nodes that one of `failures` takes down permanently.
pub(super) fn nodes_down(failures: &[FaultClass]) -> u32 {
    let down = |failure: &FaultClass| match failure {
        FaultClass::TwoNodesLost => 2,
        FaultClass::NodeLost => 1,
        // These end by themselves, so a design may wait them out within the target for delay.
        FaultClass::None
        | FaultClass::Crash
        | FaultClass::LeaderCrash
        | FaultClass::Partition
        | FaultClass::SlowLink
        | FaultClass::RollingRestart
        | FaultClass::SiteCut => 0,
    };
    failures.iter().map(down).max().unwrap_or(0)
}

impl Design {
    /// The designs that keep a node, or a quorum, after `failures`, and the file's `own` clusters. They are ordered
    /// by their number of machines. Replicated designs win ties, and then those that span fewer sites.
    pub(super) fn all(site: &SiteModel, own: Option<&str>, failures: &[FaultClass]) -> Vec<Design> {
        let (down, has_cut, topology) =
            (nodes_down(failures), failures.contains(&FaultClass::SiteCut), &site.topology);
        let (replicas, is_separate) = (2 * down.max(1) + 1, site.has_separate_sites());
        let (near, all) = near_and_all_sites(site);
        let far =
            Vec::from_iter(all.iter().copied().filter(|it| !near.contains(it) && topology.has_clients(*it)));
        let (mut designs, mut family) = (Vec::new(), 0);
        let mut add =
            |architecture, min: u32, larger: &[u32], is_always_tried, place: &dyn Fn(u32) -> Vec<Cluster>| {
                family += 1;
                for size in std::iter::once(min).chain(larger.iter().copied().filter(|size| *size > min)) {
                    let clusters = place(size);
                    designs.push(Design {
                        family,
                        architecture,
                        machines: clusters.iter().flatten().map(|(_, nodes)| nodes).sum(),
                        clusters: is_separate.then(|| topology.clusters_text(&clusters)),
                        replicas: (architecture != "routes" && size > 1).then_some(replicas),
                        tuning: ClientTuning::default(),
                        is_always_tried: is_always_tried && size == min,
                    });
                }
            };
        let bridged = |nodes: u32, far_nodes: u32| {
            let others = far.iter().map(|site| vec![(*site, far_nodes)]);
            Vec::from_iter([spread(&near, nodes)].into_iter().chain(others))
        };
        if down == 0 {
            add("centralized", 1, &[], false, &|nodes| vec![spread(&near, nodes)]);
        }
        add("ownership", replicas, &SIZES, false, &|nodes| vec![spread(&near, nodes)]);
        if is_separate && near != all {
            add("ownership", replicas, &SIZES, false, &|nodes| vec![spread(&all, nodes)]);
        }
        if is_separate && !far.is_empty() {
            if down == 0 {
                add("bridged", 1, &[], false, &|nodes| bridged(nodes, 1));
            }
            add("bridged", replicas, &SIZES, topology.is_named(), &|nodes| bridged(nodes, 1));
            add("bridged", replicas, &SIZES, false, &|nodes| bridged(nodes, nodes));
        }
        let routers = (down.max(1) + 1).max(if has_cut { all.len() as u32 } else { 0 });
        add("routes", routers, &SIZES, false, &|nodes| vec![spread(&all, nodes)]);
        if let Some(own) = own {
            let (architecture, machines) = (site.variant.name(), topology.node_count());
            designs.retain(|it| (it.architecture, it.clusters.as_deref()) != (architecture, Some(own)));
            let replicas = ["ownership", "bridged"].contains(&architecture).then_some(replicas);
            let (clusters, tuning) = (Some(own.to_owned()), ClientTuning::default());
            designs.push(Design {
                family: 0,
                architecture,
                clusters,
                machines,
                replicas,
                tuning,
                is_always_tried: true,
            });
        }
        designs.retain(|design| design.machines <= NODES_MAX);
        designs.sort_by_key(|design| design.machines);
        designs
    }

    /// The keys and values that turn the site file into this design.
    pub(super) fn values(&self, deployment: &Deployment) -> Vec<(String, Value)> {
        let nodes = self
            .clusters
            .as_deref()
            .map_or(("nodes", self.machines.into()), |text| ("clusters", text.into()));
        let replicas = self.replicas.filter(|count| *count > 3).map(|count| ("replicas", count.into()));
        let own = [("architecture", self.architecture.into()), nodes].into_iter().chain(replicas);
        own.map(|(key, value)| (key.to_owned(), value)).chain(self.tuning.values(deployment)).collect()
    }

    /// The name of the design's row, such as `ownership north:2+south, durable, 10 s`.
    pub(super) fn label(&self) -> String {
        let clusters = self.clusters.as_ref().map(|text| format!(" {text}"));
        format!("{}{}{}", self.architecture, clusters.unwrap_or_default(), self.tuning.label())
    }
}

/// The sites that one cluster should span, and all that can have nodes. Both lists begin with the main site.
fn near_and_all_sites(site: &SiteModel) -> (Vec<usize>, Vec<usize>) {
    let (topology, mut near) = (&site.topology, Vec::new());
    let all = topology.hosts(site.deployment.first_subscribers().unwrap_or(0));
    let is_good = |link: Link| {
        link.delay_ms <= NEAR_DELAY_MS_MAX
            && link.kbit_per_s.is_none_or(|kbit_per_s| kbit_per_s >= NEAR_KBIT_PER_S_MIN)
            && link.loss_percent == 0.0
            && link.outage.is_none()
    };
    for &candidate in &all {
        if near.iter().all(|member| is_good(topology.link(*member, candidate))) {
            near.push(candidate);
        }
    }
    // If all sites are near, the alternatives to one cluster across them begin at the main site.
    if near == all {
        near.truncate(1);
    }
    (near, all)
}

/// Deals `nodes` to the `sites` in turn.
fn spread(sites: &[usize], nodes: u32) -> Cluster {
    let share = |(rank, site): (u32, &usize)| (*site, (nodes - rank).div_ceil(sites.len() as u32));
    (0..nodes).zip(sites).map(share).collect()
}
