//! Places nodes and clients at sites, with the settings of a production node.

use super::costs::CpuCosts;
use super::site_map::SiteMap;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use chaos_checkers::architectures::{self, Architecture};
use sim::history::{ClientIndex, FaultId, QoS, Subscription, Version};
use sim::measure::{CpuModel, MeasurementEnvironment};
use sim::scenario::{
    self, Action, Backoff, ClientSpec, Fault, FaultKind, OpWeights, PhaseDurations, RandomRange, Scenario,
    ScriptStep, StepId, Trigger, Workload,
};

/// By this time a new cluster has balanced its leaders.
pub(crate) const READY_MS: u64 = 15_000;
/// The time after the workload in which clients may receive their queues.
const LIVENESS_MS: u64 = 300_000;

/// A compared option: one of the architectures, or `bridged`, which is an `ownership` cluster at each site
/// with bridges to the first site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ComparedArchitecture(pub(crate) usize);

impl ComparedArchitecture {
    pub(crate) const BRIDGED: ComparedArchitecture = ComparedArchitecture(architectures::ALL.len());

    /// The architectures in the order of [`architectures::ALL`], then `bridged`, then the registered ones.
    pub(crate) fn all() -> impl Iterator<Item = ComparedArchitecture> + Clone {
        (0..=architectures::all().len()).map(ComparedArchitecture)
    }

    /// The variant with this name.
    ///
    /// # Errors
    /// If the name is unknown.
    pub(crate) fn named(name: &str) -> Result<Self, String> {
        ComparedArchitecture::all()
            .find(|variant| variant.name() == name)
            .ok_or_else(|| format!("there is no architecture '{name}'"))
    }

    /// The name on the command line and in results.
    pub(crate) fn name(self) -> &'static str {
        let index = self.0 - usize::from(self > ComparedArchitecture::BRIDGED);
        if self == ComparedArchitecture::BRIDGED { "bridged" } else { architectures::all()[index].name }
    }

    pub(crate) fn architecture(self) -> &'static Architecture {
        let name = if self == ComparedArchitecture::BRIDGED { "ownership" } else { self.name() };
        architectures::find(name).expect("the architecture exists")
    }

    pub(crate) fn colour(self) -> &'static str {
        match self.name() {
            "flooding" => "#d97706",
            "flooding-memory" => "#e8b44c",
            "routes" => "#2f9e6e",
            "routes-refusing" => "#86cfae",
            "ownership" => "#0a6bc4",
            "single-log" => "#7a4510",
            "tree" => "#9b59c9",
            "bridged" => "#d6457a",
            _ if self > ComparedArchitecture::BRIDGED => ["#c0262d", "#3f3d99", "#6b7a00", "#0e9aa7"]
                [(self.0 - ComparedArchitecture::BRIDGED.0 - 1) % 4],
            _ => "#7a828c",
        }
    }
}

/// The nodes of a run and their sites.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLayout {
    pub(crate) variant: ComparedArchitecture,
    pub(crate) architecture: scenario::Architecture,
    pub(crate) is_bridged: bool,
    /// The size of each cluster. A single cluster is spread over the sites.
    pub(crate) cluster_nodes: u32,
    pub(crate) sites: u32,
    /// The one-way latency between any two sites.
    pub(crate) site_latency_ms: u64,
    pub(crate) costs_us: CpuCosts,
}

impl NodeLayout {
    /// The map of sites that are all alike.
    pub(crate) fn uniform_map(&self) -> SiteMap {
        let node_sites = (0..self.nodes()).map(|index| self.site_of(index)).collect();
        let sites = (0..self.sites as usize).map(|site| (site, (site + 1).to_string())).collect();
        SiteMap { sites, node_sites, site_latency_ms: self.site_latency_ms, ..SiteMap::default() }
    }

    /// A layout with one node at each site, or with three for the `bridged` variant.
    pub(crate) fn new(
        variant: ComparedArchitecture,
        sites: u32,
        site_latency_ms: u64,
        costs_us: CpuCosts,
    ) -> Self {
        let is_bridged = variant == ComparedArchitecture::BRIDGED;
        let cluster_nodes = if is_bridged { 3 } else { sites };
        NodeLayout {
            variant,
            architecture: variant.architecture().kind,
            is_bridged,
            cluster_nodes,
            sites,
            site_latency_ms,
            costs_us,
        }
    }

    pub(crate) fn nodes(&self) -> u32 {
        match self.architecture {
            scenario::Architecture::Centralized => 1,
            _ if self.is_bridged => self.cluster_nodes * self.sites,
            _ => self.cluster_nodes,
        }
    }

    pub(super) fn site_of(&self, node_index: u32) -> usize {
        // With bridges, the first cluster is site 0, and the others are numbered backwards from the last
        // site.
        let site = if self.is_bridged { self.sites - node_index / self.cluster_nodes } else { node_index };
        (site % self.sites) as usize
    }
}

/// The input of one measured run.
pub(crate) struct Experiment {
    pub(crate) scenario: Scenario,
    pub(crate) environment: MeasurementEnvironment,
    /// The end of the warm-up. Earlier readings are not measured.
    pub(crate) start_ms: u64,
    /// The end of the workload.
    pub(crate) end_ms: u64,
    pub(crate) map: SiteMap,
    /// See [`Experiment::with_locality`].
    pub(super) locality_percent: Option<f64>,
    pub(super) is_bridged: bool,
    /// The number of clients that have been assigned to the nodes of each site.
    assigned: Vec<usize>,
}

impl Experiment {
    /// Nodes with one core each, and no clients yet.
    pub(crate) fn new(layout: &NodeLayout, seed: u64, end_ms: u64, bridge_keep_alive_s: u16) -> Self {
        let mut scenario = Scenario::cluster("compare", seed, layout.nodes(), 1, 3);
        scenario.architecture = layout.architecture;
        layout.variant.architecture().set_placement(&mut scenario);
        scenario.phases =
            PhaseDurations { safety_ms: end_ms + 1_000, liveness_ms: LIVENESS_MS, until_led: false };
        layout.costs_us.configure(&mut scenario.topology);
        crate::generate::generator::use_production_timers(&mut scenario);
        for node in &mut scenario.topology.nodes {
            let limits = &mut node.limits;
            (limits.connections_max, limits.sessions_max, limits.subscriptions_max) =
                (1 << 20, 1 << 20, u32::MAX);
            limits.packet_bytes_max = 16 << 20;
            // The defaults of a scenario are tiny, to force frequent snapshots.
            (node.segment_bytes, node.snapshot_log_bytes) = (16 << 20, 64 << 20);
        }
        let counted = Instant::from_millis(READY_MS)..Instant::from_millis(end_ms);
        let cpu =
            CpuModel { costs_us: layout.costs_us.cpu_us, quota: None, charged_from: counted.start, counted };
        let mut environment = MeasurementEnvironment { cpu: Some(cpu), ..MeasurementEnvironment::default() };
        let map = layout.uniform_map();
        environment.wan.node_sites.clone_from(&map.node_sites);
        let assigned = vec![0; layout.sites as usize];
        let mut experiment = Experiment {
            scenario,
            environment,
            start_ms: READY_MS,
            end_ms,
            map,
            locality_percent: None,
            is_bridged: layout.is_bridged,
            assigned,
        };
        experiment.add_uplinks(layout, bridge_keep_alive_s);
        if layout.site_latency_ms > 0 && !layout.is_bridged {
            experiment.delay_links(layout);
        }
        experiment
    }

    /// Measures a finished `scenario`, whose clients start after [`READY_MS`]. Each node is a site, and each
    /// client is at the site of its first node.
    pub(crate) fn of_scenario(scenario: Scenario, site_latency_ms: u64, costs: CpuCosts) -> Self {
        let (end_ms, nodes) = (scenario.phases.safety_ms, &scenario.topology.nodes);
        let mut experiment =
            Experiment::new(&NodeLayout::new(ComparedArchitecture(0), 1, 0, costs), scenario.seed, end_ms, 0);
        let site = |client: &ClientSpec| nodes.iter().position(|it| it.node == client.nodes[0]).unwrap_or(0);
        experiment.environment.wan.node_sites = (0..nodes.len()).collect();
        experiment.environment.wan.client_sites = scenario.clients.iter().map(site).collect();
        let sites = nodes.iter().map(|spec| spec.node.to_string()).enumerate().collect();
        let node_sites = experiment.environment.wan.node_sites.clone();
        let map = SiteMap { sites, node_sites, site_latency_ms, ..SiteMap::default() };
        Experiment { scenario, map, ..experiment }
    }

    /// Starts the measurement at `start_ms`.
    pub(crate) fn warm_up_until(&mut self, start_ms: u64) {
        self.start_ms = start_ms;
        self.environment.cpu.iter_mut().for_each(|cpu| cpu.counted.start = Instant::from_millis(start_ms));
    }

    /// The middle of the measurement, from which on the `steady` metrics count.
    pub(super) fn midpoint_ms(&self) -> u64 {
        self.start_ms.midpoint(self.end_ms)
    }

    /// Adds a client at `site`.
    pub(crate) fn client(&mut self, site: u32, spec: ClientSpec) -> ClientIndex {
        self.environment.wan.client_sites.push(site as usize);
        self.scenario.client(spec)
    }

    /// The nodes in the order in which the next client that prefers `site` tries them, nearest first.
    /// Successive clients start with different nodes. A client never fails over to another cluster.
    pub(crate) fn assign_nodes(&mut self, site: u32) -> Vec<NodeId> {
        let (site, sites) = (site as usize, &self.environment.wan.node_sites);
        let (mut local, mut remote): (Vec<usize>, Vec<usize>) =
            (0..sites.len()).map(|step| (site + step) % sites.len()).partition(|index| sites[*index] == site);
        for nodes in [&mut local, &mut remote] {
            let first = self.assigned[site].checked_rem(nodes.len()).unwrap_or(0);
            nodes.rotate_left(first);
        }
        self.assigned[site] += 1;
        remote.sort_by_key(|index| self.map.link(site, sites[*index]).delay_ms);
        local.extend(remote.into_iter().filter(|_| !self.is_bridged));
        local.into_iter().map(|index| NodeId(index as u32 + 1)).collect()
    }

    /// Like [`Scenario::step`], in constant time.
    pub(crate) fn step(&mut self, at: Instant, client: ClientIndex, action: Action) {
        let id = StepId(u32::try_from(self.scenario.steps.len()).expect("the number of steps is limited"));
        self.scenario.steps.push(ScriptStep { id, when: Trigger::At(at), client, action });
    }

    /// Like [`Scenario::fault`], in constant time.
    pub(super) fn fault(&mut self, from_ms: u64, until_ms: u64, kind: FaultKind) {
        let id = FaultId(u32::try_from(self.scenario.faults.len()).expect("the number of faults is limited"));
        let (from, until) = (Instant::from_millis(from_ms), Instant::from_millis(until_ms));
        self.scenario.faults.push(Fault { id, from, until, kind });
    }

    pub(crate) fn subscribe(&mut self, at: Instant, client: ClientIndex, filter: String, qos: QoS) {
        let filters = vec![Subscription::plain(filter, qos)];
        self.step(at, client, Action::Subscribe { filters, subscription_id: None });
    }

    fn add_uplinks(&mut self, layout: &NodeLayout, keep_alive_s: u16) {
        for site in 1..layout.sites {
            let mut spec =
                ClientSpec { connect_at: None, keep_alive_s, ..ClientSpec::clean("", Version::V5) };
            // The defaults of `[[bridge]]`.
            spec.conduct.backoff = Backoff { first_ms: 500, max_ms: 10_000 };
            let client = self.client(site, spec);
            self.environment.wan.uplinks.push(client);
            self.scenario.fault(
                0,
                self.scenario.phases.safety_ms,
                FaultKind::Latency { client, extra_ms: layout.site_latency_ms },
            );
            if layout.is_bridged {
                let remote_nodes = u8::try_from(layout.cluster_nodes).expect("a site has few nodes");
                self.scenario.fault(0, 0, FaultKind::BridgedSites { remote_nodes, client, both_dial: false });
            }
        }
    }

    fn delay_links(&mut self, layout: &NodeLayout) {
        if layout.nodes() <= layout.sites {
            let latency_us = &mut self.scenario.topology.peers.latency_us;
            latency_us.min += layout.site_latency_ms * 1_000;
            latency_us.max += layout.site_latency_ms * 1_000;
            return;
        }
        for from in 0..layout.nodes() {
            for to in (0..layout.nodes()).filter(|to| layout.site_of(*to) != layout.site_of(from)) {
                let kind = FaultKind::PeerLatency {
                    from: NodeId(from + 1),
                    to: NodeId(to + 1),
                    extra_ms: layout.site_latency_ms,
                };
                self.scenario.fault(0, self.scenario.phases.safety_ms, kind);
            }
        }
    }
}

/// The QoS with this number.
pub(crate) fn qos(number: u8) -> QoS {
    match number {
        0 => QoS::AtMostOnce,
        1 => QoS::AtLeastOnce,
        _ => QoS::ExactlyOnce,
    }
}

/// A workload that publishes to `topic`, if there is one.
pub(crate) fn periodic(
    topic: Option<String>,
    qos: QoS,
    payload_bytes: u32,
    pause_ms: RandomRange,
    time: std::ops::Range<Instant>,
) -> Workload {
    let weight = |wanted| u16::from(qos == wanted);
    Workload {
        from: time.start,
        until: time.end,
        pause_ms,
        weights: OpWeights {
            publish_qos0: weight(QoS::AtMostOnce),
            publish_qos1: weight(QoS::AtLeastOnce),
            publish_qos2: weight(QoS::ExactlyOnce),
            ..OpWeights::default()
        },
        topics: topic.into_iter().collect(),
        subscriptions: Vec::new(),
        initial: 0,
        subscription_ids: false,
        payload_bytes: RandomRange::exactly(payload_bytes.into()),
        expiry_percent: 0,
        expiry_s: RandomRange::default(),
    }
}
