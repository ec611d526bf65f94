//! Places nodes and clients at sites, with the settings of a production node.

use super::costs::CpuCosts;
use super::site_map::{Link, SiteMap};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use chaos_checkers::architectures::{self, Architecture};
use sim::history::{ClientIndex, FaultId, QoS, Subscription};
use sim::measure::{CpuModel, MeasurementEnvironment};
use sim::scenario::{
    self, Action, ClientSpec, Fault, FaultKind, OpWeights, PhaseDurations, RandomRange, Scenario, ScriptStep,
    StepId, Trigger, Workload,
};
use std::ops::Range;

/// By this time a new cluster has balanced its leaders.
pub(crate) const READY_MS: u64 = 15_000;
/// The time after the workload in which clients may receive their queues.
pub(crate) const LIVENESS_MS: u64 = 300_000;

/// A compared option: one of the architectures, or `bridged`, which has several `ownership` clusters or single
/// nodes, and bridges from the others to the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ComparedArchitecture(pub(crate) usize);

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

    pub(crate) fn is_centralized(self) -> bool {
        self.architecture().kind == scenario::Architecture::Centralized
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
    /// The name of each group of clients, and their indices.
    pub(crate) groups: Vec<(String, Range<usize>)>,
    /// The number of clients that have been assigned to the nodes of each site.
    assigned: Vec<usize>,
}

impl Experiment {
    /// One node at each of `sites` on a LAN, or a single one for `centralized`.
    pub(crate) fn local(
        variant: ComparedArchitecture,
        sites: u32,
        costs: CpuCosts,
        seed: u64,
        end_ms: u64,
    ) -> Self {
        let nodes = if variant.is_centralized() { 1 } else { sites };
        Experiment::new(variant, SiteMap::local(sites as usize, nodes as usize), costs, seed, end_ms)
    }

    /// Nodes with one core each, and no clients yet.
    pub(crate) fn new(
        variant: ComparedArchitecture,
        map: SiteMap,
        costs: CpuCosts,
        seed: u64,
        end_ms: u64,
    ) -> Self {
        let mut scenario = Scenario::cluster("compare", seed, map.node_sites.len() as u32, 1, 3);
        scenario.architecture = variant.architecture().kind;
        variant.architecture().set_placement(&mut scenario);
        scenario.phases =
            PhaseDurations { safety_ms: end_ms + 1_000, liveness_ms: LIVENESS_MS, until_led: false };
        costs.configure(&mut scenario.topology);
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
        let cpu = CpuModel { costs_us: costs.cpu_us, quota: None, charged_from: counted.start, counted };
        let mut environment = MeasurementEnvironment { cpu: Some(cpu), ..MeasurementEnvironment::default() };
        environment.wan.node_sites.clone_from(&map.node_sites);
        let (assigned, groups) = (vec![0; map.names.len()], Vec::new());
        Experiment {
            scenario,
            environment,
            start_ms: READY_MS,
            end_ms,
            map,
            locality_percent: None,
            groups,
            assigned,
        }
    }

    /// Measures a finished `scenario`, whose clients start after [`READY_MS`]. Each node is a site, and each
    /// client is at the site of its first node.
    pub(crate) fn of_scenario(scenario: Scenario, delay_ms: u64, costs: CpuCosts) -> Self {
        let (end_ms, nodes) = (scenario.phases.safety_ms, &scenario.topology.nodes);
        let mut map = SiteMap::local(nodes.len(), nodes.len());
        map.names = nodes.iter().map(|spec| spec.node.to_string()).collect();
        let pairs = (0..nodes.len()).flat_map(|other| (0..other).map(move |one| (one, other)));
        map.links = pairs.map(|sites| (sites, Link { delay_ms, ..Link::default() })).collect();
        let mut experiment = Experiment::local(ComparedArchitecture(0), 1, costs, scenario.seed, end_ms);
        let site = |client: &ClientSpec| nodes.iter().position(|it| it.node == client.nodes[0]).unwrap_or(0);
        let wan = &mut experiment.environment.wan;
        (wan.node_sites, wan.are_clients_local) = (map.node_sites.clone(), true);
        wan.client_sites = scenario.clients.iter().map(site).collect();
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
        local.extend(
            remote.into_iter().filter(|index| self.map.clusters[sites[*index]] == self.map.clusters[site]),
        );
        local.into_iter().map(|index| NodeId(index as u32 + 1)).collect()
    }

    /// Like [`Scenario::step`], in constant time.
    pub(crate) fn step(&mut self, at: Instant, client: ClientIndex, action: Action) {
        let id = StepId(u32::try_from(self.scenario.steps.len()).expect("the number of steps is limited"));
        self.scenario.steps.push(ScriptStep { id, when: Trigger::At(at), client, action });
    }

    /// Like [`Scenario::fault`], in constant time.
    pub(crate) fn fault(&mut self, from_ms: u64, until_ms: u64, kind: FaultKind) {
        let id = FaultId(u32::try_from(self.scenario.faults.len()).expect("the number of faults is limited"));
        let (from, until) = (Instant::from_millis(from_ms), Instant::from_millis(until_ms));
        self.scenario.faults.push(Fault { id, from, until, kind });
    }

    pub(crate) fn subscribe(&mut self, at: Instant, client: ClientIndex, filter: String, qos: QoS) {
        let filters = vec![Subscription::plain(filter, qos)];
        self.step(at, client, Action::Subscribe { filters, subscription_id: None });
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
    time: Range<Instant>,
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
