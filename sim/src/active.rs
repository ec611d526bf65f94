//! The active faults, and their combined effect on links, nodes and clients.

use crate::client::Mood;
use crate::history::{ClientNo, FaultId, What};
use crate::link::Weather;
use crate::node::Ground;
use crate::packet_loss::LossyStream;
use crate::scenario::{Direction, FaultKind, Scenario};
use crate::stage::{Happening, NodeIx, Stage};
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Duration;
use sans_io_sim::fault::{self, Fault};
use sans_io_sim::parts::link::PeerWeather;
use std::collections::{BTreeMap, BTreeSet};

/// The faults that have begun and have not ended.
#[derive(Debug)]
pub(crate) struct Active {
    kinds: BTreeMap<FaultId, FaultKind>,
    /// Those of each client.
    by_client: BTreeMap<ClientNo, BTreeSet<FaultId>>,
    /// Those of nodes and of the network between them.
    machines: fault::Active,
    /// The place of each node in the topology.
    places: BTreeMap<NodeId, NodeIx>,
    /// The upgrades that have not ended, with the node and the old program's level of each. This
    /// includes upgrades that have not begun.
    upgrades: BTreeMap<FaultId, (NodeId, FeatureLevel)>,
    /// The directions that lose packets, each with its sender and receiver.
    lossy: BTreeMap<FaultId, ((NodeIx, NodeIx), LossyStream)>,
    /// The capacity of each small disk. It outlasts its fault.
    capacities: BTreeMap<NodeId, u64>,
}

impl Active {
    /// The faults of `scenario`, before any has begun.
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let upgrades = scenario
            .faults_that_happen()
            .filter_map(|fault| Some((fault.id, (fault.kind.node()?, fault.kind.upgrades_from()?))));
        let nodes = scenario.topology.nodes.iter().enumerate();
        Active {
            kinds: BTreeMap::new(),
            by_client: BTreeMap::new(),
            machines: fault::Active::default(),
            places: nodes.map(|(place, spec)| (spec.node, NodeIx(place))).collect(),
            upgrades: upgrades.collect(),
            lossy: BTreeMap::new(),
            capacities: BTreeMap::new(),
        }
    }

    /// A fault of `scenario` begins. Returns what it does. For a fault that concerns a leader, this
    /// depends on who leads now.
    pub(crate) fn begin(&mut self, stage: &mut Stage, scenario: &Scenario, id: FaultId) -> Option<FaultKind> {
        // Unless some were removed, each fault is at the place of its id.
        let at_its_place = scenario.faults.get(id.0 as usize).filter(|fault| fault.id == id);
        let fault = at_its_place.or_else(|| scenario.faults.iter().find(|fault| fault.id == id))?;
        stage.note("fault", &[id.0.into()], fault.kind.name().as_bytes());
        stage.record(What::FaultStarted { fault: id });
        let kind = stage.resolved(&fault.kind);
        self.kinds.insert(id, kind.clone());
        if let Some(fault) = kind.of_machines(|node| self.places[&node]) {
            self.machines.begin(fault::FaultId(id.0), fault);
        }
        if let FaultKind::PacketLoss { from, to, percent } = kind {
            let rng = Rng::from_seed(scenario.seed).fork(&format!("packet loss {id}"));
            self.lossy.insert(id, ((self.places[&from], self.places[&to]), LossyStream::new(rng, percent)));
        }
        if let FaultKind::SmallDisk { node, bytes } = kind {
            self.capacities.insert(node, bytes);
        }
        self.plan_flap(stage, id);
        if let Some(client) = kind.client() {
            self.by_client.entry(client).or_default().insert(id);
        }
        Some(kind)
    }

    /// A fault ends; `None` if it was not active.
    pub(crate) fn end(&mut self, stage: &mut Stage, id: FaultId) -> Option<FaultKind> {
        let kind = self.kinds.remove(&id)?;
        self.machines.end(fault::FaultId(id.0));
        if let Some(own) = kind.client().and_then(|client| self.by_client.get_mut(&client)) {
            own.remove(&id);
        }
        self.upgrades.remove(&id);
        self.lossy.remove(&id);
        stage.note("fault end", &[id.0.into()], b"");
        stage.record(What::FaultEnded { fault: id });
        Some(kind)
    }

    /// What the fault with this id does, if it is active.
    pub(crate) fn get(&self, id: FaultId) -> Option<&FaultKind> {
        self.kinds.get(&id)
    }

    /// What the fault with this id does to nodes or to the network between them, if it is active.
    pub(crate) fn machine_fault(&self, id: FaultId) -> Option<&Fault> {
        self.machines.get(fault::FaultId(id.0))
    }

    fn of_client(&self, client: ClientNo) -> impl Iterator<Item = &FaultKind> {
        self.by_client.get(&client).into_iter().flatten().map(|id| &self.kinds[id])
    }

    /// A flapping link is cut or restored, or a lossy one stalls or flows again. Schedules the next
    /// change. Returns whether the link is cut now, or `None` if the fault is over.
    pub(crate) fn flap(&mut self, stage: &mut Stage, id: FaultId) -> Option<bool> {
        self.kinds.get(&id)?;
        let cut = self.machine_fault(id).is_some() && self.machines.flap(fault::FaultId(id.0));
        self.plan_flap(stage, id);
        Some(cut)
    }

    fn plan_flap(&mut self, stage: &mut Stage, id: FaultId) {
        if let Some(FaultKind::Flap { period_ms, .. }) = self.kinds.get(&id) {
            stage.after(Duration::from_millis((period_ms / 2).max(1)), Happening::Flap(id));
        }
        if let Some((_, stream)) = self.lossy.get_mut(&id) {
            stage.after(stream.step(), Happening::Flap(id));
        }
    }

    /// The state of the network from one node to another, without the stalls of packet loss.
    pub(crate) fn peer_weather(&self, from: NodeId, to: NodeId) -> PeerWeather {
        self.machines.weather(self.places[&from], self.places[&to])
    }

    /// The highest share of packets from one node to another that a fault loses, in percent.
    pub(crate) fn packet_loss(&self, from: NodeId, to: NodeId) -> u8 {
        let losses = self.kinds.values().filter_map(|kind| match *kind {
            FaultKind::PacketLoss { from: a, to: b, percent } if (a, b) == (from, to) => Some(percent),
            _ => None,
        });
        losses.max().unwrap_or(0)
    }

    /// The state of the network between the nodes at these places in the topology, with the stalls
    /// of packet loss.
    pub(crate) fn weather_between(&self, from: NodeIx, to: NodeIx) -> PeerWeather {
        let mut weather = self.machines.weather(from, to);
        weather.clogged |=
            self.lossy.values().any(|(ends, stream)| *ends == (from, to) && stream.is_stalled());
        weather
    }

    /// The ids of the active faults.
    pub(crate) fn names(&self) -> Vec<FaultId> {
        self.kinds.keys().copied().collect()
    }

    /// The state of the network between `client` and its node.
    pub(crate) fn weather(&self, client: ClientNo) -> Weather {
        let mut weather = Weather::default();
        for kind in self.of_client(client) {
            match kind {
                FaultKind::Latency { extra_ms, .. } => weather.extra += Duration::from_millis(*extra_ms),
                FaultKind::HalfOpen { .. } => weather.black_hole = true,
                FaultKind::Stall { direction, .. } => {
                    weather.stalled_to_broker |= *direction != Direction::ToClient;
                    weather.stalled_to_client |= *direction != Direction::ToBroker;
                }
                FaultKind::ClientStall { .. } => weather.stalled_to_client = true,
                FaultKind::SlowReader { bytes_per_10ms, .. } => {
                    weather.sip_bytes = Some(lower(weather.sip_bytes, *bytes_per_10ms));
                }
                FaultKind::Fragment { bytes_max, .. } => {
                    weather.fragment = Some(lower(weather.fragment, *bytes_max));
                }
                _ => {}
            }
        }
        weather
    }

    /// The combined effect of the active faults on `node`.
    pub(crate) fn ground(&self, node: NodeId) -> Ground {
        self.machines.ground(self.places[&node])
    }

    /// The combined effect of the active faults on the behaviour of `client`.
    pub(crate) fn mood(&self, client: ClientNo) -> Mood {
        let mut mood = Mood::default();
        for kind in self.of_client(client) {
            match kind {
                FaultKind::ClientStall { .. } => mood.stalled = true,
                FaultKind::LateAck { extra_ms, .. } => mood.late += Duration::from_millis(*extra_ms),
                FaultKind::NoAck { .. } => mood.mute = true,
                _ => {}
            }
        }
        mood
    }

    /// Whether an active fault keeps `client` down.
    pub(crate) fn keeps_down(&self, client: ClientNo) -> bool {
        self.of_client(client).any(|kind| *kind == FaultKind::ClientCrash { client })
    }

    /// Whether an active fault has stopped `node` and will start it at its end.
    pub(crate) fn keeps_stopped(&self, node: NodeId) -> bool {
        self.kinds.values().any(|kind| match kind {
            FaultKind::Stop { node: stopped }
            | FaultKind::Upgrade { node: stopped, orderly: true }
            | FaultKind::UpgradeFrom { node: stopped, orderly: true, .. } => *stopped == node,
            _ => false,
        })
    }

    /// The newest level of the program that `node` is started with now.
    pub(crate) fn program(&self, node: NodeId) -> FeatureLevel {
        let pending = self.upgrades.values().filter(|(old, _)| *old == node);
        pending.map(|(_, level)| *level).min().unwrap_or(FeatureLevel::NEWEST)
    }

    /// The capacity of the disk of `node`, if it is limited.
    pub(crate) fn capacity(&self, node: NodeId) -> Option<u64> {
        self.capacities.get(&node).copied()
    }

    /// Whether the disk of `node` is full.
    pub(crate) fn is_full(&self, node: NodeId) -> bool {
        self.machines.is_full(self.places[&node])
    }
}

fn lower(known: Option<u32>, other: u32) -> u32 {
    known.map_or(other, |known| known.min(other))
}
