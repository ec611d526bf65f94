//! The plan that the user confirms before the first fault.

use super::checks::RequiredFeatures;
use super::injector::{InjectedEffect, schedule};
use super::recipe::Cluster;
use crate::run::engines::torture::namespace::{self, Namespace};
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::escape::plain;
use sim::scenario::Scenario;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The approximate time of a run beyond its workload: waiting for idle clients, and the cleanup.
const RUN_OVERHEAD: Duration = Duration::from_secs(7);

/// A summary of the scenarios of a campaign.
#[derive(Debug, Default)]
pub(super) struct CampaignPlan {
    pub(super) needs: RequiredFeatures,
    runs: usize,
    time: Duration,
    clients_max: usize,
    client_faults: usize,
    /// The number of kills, pauses and partitions.
    faults: [usize; 3],
    /// The nodes that each of those three kinds affects.
    targets: [BTreeSet<u32>; 3],
    /// The most nodes that are killed or paused at the same time.
    down_max: usize,
}

impl CampaignPlan {
    pub(super) fn add(&mut self, cluster: &Cluster, scenario: &Scenario) {
        self.runs += 1;
        self.time +=
            Duration::from_millis(scenario.phases.safety_ms + cluster.common.settles_ms) + RUN_OVERHEAD;
        self.clients_max = self.clients_max.max(scenario.clients.len());
        self.client_faults += scenario.faults_that_happen().filter(|it| it.kind.client().is_some()).count();
        self.needs.retain |= namespace::topics(scenario).values().any(|is_retained| *is_retained);
        let filters = namespace::filters(scenario);
        self.needs.shared_subscriptions |= filters.values().flatten().any(|(_, it)| it.share().is_some());
        let mut down = BTreeMap::new();
        for (_, starts, fault) in schedule(cluster, scenario) {
            if !starts {
                down.remove(&fault.id);
                continue;
            }
            for (position, disruption) in InjectedEffect::of(cluster, &fault.kind).into_iter().enumerate() {
                let (kind, node) = match disruption {
                    InjectedEffect::Kill(node) => (0, node),
                    InjectedEffect::Pause(node) => (1, node),
                    InjectedEffect::Block { node, .. } => (2, node),
                };
                self.faults[kind] += usize::from(position == 0);
                self.targets[kind].insert(node.0);
            }
            down.extend(fault.kind.node().map(|node| (fault.id, node)));
            self.down_max = self.down_max.max(down.values().collect_btree::<BTreeSet<_>>().len());
        }
    }

    pub(super) fn text(&self, cluster: &Cluster, namespace: &Namespace) -> String {
        let endpoints = &cluster.endpoints;
        let addresses: Vec<String> = endpoints.addresses.iter().map(ToString::to_string).collect();
        let tls = if endpoints.dialer.tls.is_some() { "with TLS" } else { "without TLS" };
        let user =
            endpoints.dialer.user.as_ref().map_or("anonymous".to_owned(), |it| format!("as {}", plain(it)));
        let mut rows = vec![
            ("nodes", format!("{}, {tls}, {user}", addresses.join(" "))),
            ("runs", format!("{}, one at a time, about {} min", self.runs, self.time.as_secs().div_ceil(60))),
            ("clients", format!("up to {}, named {}...", self.clients_max, namespace.clients)),
            ("topics", format!("{}/#", namespace.topics)),
            ("client faults", format!("{}, on these clients only", self.client_faults)),
        ];
        let kinds = [("kills", &cluster.kill), ("pauses", &cluster.pause), ("partitions", &cluster.block)];
        for (index, (label, commands)) in kinds.into_iter().enumerate() {
            let Some(commands) = commands.as_ref().filter(|_| self.faults[index] > 0) else { continue };
            let nodes: Vec<String> = self.targets[index].iter().map(u32::to_string).collect();
            rows.push((label, format!("{}, at node {}", self.faults[index], nodes.join(", "))));
            rows.push(("  inject", plain(commands.inject.trim()).into_owned()));
            rows.push(("  heal", plain(commands.heal.trim()).into_owned()));
        }
        let mut text = format!("Plan for {}\n", plain(&cluster.common.name));
        rows.iter().for_each(|(label, value)| text += &format!("  {label:<15}{value}\n"));
        if self.faults == [0; 3] {
            return text + "No node is killed, paused or partitioned.";
        }
        text += "These faults interrupt the cluster's other clients too.";
        if self.down_max > 0 {
            text += &format!(" Most nodes down at once: {} of {}.", self.down_max, addresses.len());
        }
        text
    }
}
