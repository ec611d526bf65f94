//! The designs that a verdict can recommend: an architecture, a size, and changes to the clients.

use crate::study::deployment::file::{ClientGroup, Deployment, NODES_MAX, SessionKind};
use crate::study::experiment::{ComparedArchitecture, CpuCosts, FaultClass, NodeLayout};
use sim::scenario::Architecture;

/// The cluster sizes that are tried.
const SIZES: [u32; 5] = [2, 3, 5, 9, 15];
/// The keep-alive intervals that are tried. Below the last, the clients' timeouts dominate a failover.
const KEEP_ALIVES_S: [u16; 2] = [10, 3];

#[derive(Clone, Copy)]
pub(super) struct Design {
    pub(super) variant: ComparedArchitecture,
    pub(super) layout: NodeLayout,
    pub(super) tuning: ClientTuning,
}

/// Changes to the clients of the deployment file.
#[derive(Clone, Copy, Default)]
pub(super) struct ClientTuning {
    pub(super) durable_publishers: bool,
    pub(super) durable_subscribers: bool,
    pub(super) keep_alive_s: Option<u16>,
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
    /// The designs that keep a node, or a quorum, after `failures`. They are ordered by their number of
    /// machines, and replicated designs win ties.
    pub(super) fn all(
        deployment: &Deployment,
        failures: &[FaultClass],
        costs_us: CpuCosts,
    ) -> Result<Vec<Design>, String> {
        let (down, has_cut) = (nodes_down(failures), failures.contains(&FaultClass::SiteCut));
        let has_sites = deployment.has_separate_sites() || has_cut;
        let mut designs: Vec<Design> = Vec::new();
        let mut add = |variant, min: u32, larger: &[u32]| {
            for cluster_nodes in std::iter::once(min).chain(larger.iter().copied().filter(|size| *size > min))
            {
                // Without separate sites, each node is a site, so that clients are spread over all nodes.
                let sites = if has_sites { deployment.nodes } else { cluster_nodes };
                let mut layout = NodeLayout {
                    cluster_nodes,
                    ..NodeLayout::new(variant, sites, deployment.site_latency_ms, costs_us)
                };
                if let Architecture::Ownership { replicas, .. } = &mut layout.architecture
                    && down == 2
                {
                    *replicas = 5;
                }
                if layout.nodes() <= NODES_MAX {
                    let index = designs.partition_point(|other| other.layout.nodes() <= layout.nodes());
                    designs.insert(index, Design { variant, layout, tuning: ClientTuning::default() });
                }
            }
        };
        if down == 0 {
            add(ComparedArchitecture::named("centralized")?, 1, &[]);
        }
        let replicas = 2 * down.max(1) + 1;
        add(ComparedArchitecture::named("ownership")?, replicas, &SIZES);
        if has_sites && deployment.can_be_bridged() {
            add(ComparedArchitecture::BRIDGED, replicas, &SIZES);
        }
        add(
            ComparedArchitecture::named("routes")?,
            (down.max(1) + 1).max(if has_cut { deployment.nodes } else { 0 }),
            &SIZES,
        );
        Ok(designs)
    }

    /// The replicas of each shard, if the design is replicated.
    pub(super) fn replicas(&self) -> Option<u32> {
        let Architecture::Ownership { replicas, .. } = self.layout.architecture else { return None };
        Some(replicas.into())
    }

    /// The name of the design's row, such as `ownership, durable, 10 s`.
    pub(super) fn label(&self) -> String {
        let sessions = match (self.tuning.durable_publishers, self.tuning.durable_subscribers) {
            (false, false) => "",
            (true, true) => ", all durable",
            _ => ", durable",
        };
        let keep_alive = self.tuning.keep_alive_s.map(|seconds| format!(", {seconds} s"));
        format!("{}{sessions}{}", self.variant.name(), keep_alive.unwrap_or_default())
    }
}

impl ClientTuning {
    pub(super) fn changes_session(self, group: &ClientGroup) -> bool {
        let is_chosen = self.durable_publishers && group.publish.is_some()
            || self.durable_subscribers && !group.subscribe.is_empty();
        is_chosen && group.qos > 0 && !group.keeps_session()
    }

    pub(super) fn changes_keep_alive(self, group: &ClientGroup) -> bool {
        self.keep_alive_s.is_some_and(|seconds| !(1..=seconds).contains(&group.keep_alive_s))
    }

    /// This tuning with each shorter keep-alive, longest first.
    pub(super) fn shorter_keep_alives(self) -> impl Iterator<Item = ClientTuning> {
        KEEP_ALIVES_S
            .into_iter()
            .filter(move |seconds| self.keep_alive_s.is_none_or(|current| *seconds < current))
            .map(move |seconds| ClientTuning { keep_alive_s: Some(seconds), ..self })
    }

    pub(super) fn apply(self, deployment: &Deployment) -> Deployment {
        let mut tuned = deployment.clone();
        for group in &mut tuned.clients {
            if self.changes_session(group) {
                group.session = SessionKind::Kept;
            }
            if let Some(seconds) = self.keep_alive_s.filter(|_| self.changes_keep_alive(group)) {
                group.keep_alive_s = seconds;
            }
        }
        tuned
    }
}
