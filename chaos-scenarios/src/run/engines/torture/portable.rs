//! Adapts scenarios and verdicts to a broker that is known only by its recipe.

use super::features::OptionalFeature;
use super::namespace;
use super::recipe::Recipe;
use super::{FAMILIES, PARTITION_FAMILY, PAUSE_FAMILY};
use crate::check::trial::{self, TrialResult};
use crate::explain::shrink::with_nodes;
use crate::generate::families::ScenarioFamily;
use crate::run::engines::{Engine, process};
use broker_core::TopicName;
use broker_core::ids::NodeId;
use broker_core::internal::annotation::ARRIVAL_PROPERTY;
use chaos_checkers::checkers::CONVERGES;
use quorate_common::escape::plain;
use sim::RunOutcome;
use sim::history::{EventKind, History, Packet};
use sim::measure::{MeasurementEnvironment, SiteLink};
use sim::scenario::{FaultKind, NodeSpec, Scenario};

/// The keep alive for clients that have none of their own, in seconds.
const KEEP_ALIVE_S: u16 = 60;

/// Invariants that are not checked here. They depend on broker events, on limits or deadlines that only
/// Quorate has, or on behaviour that MQTT leaves unspecified.
const QUORATE_ONLY: [u8; 14] = [2, 33, 36, 39, 41, 46, 50, 51, 52, 53, 69, 70, 71, 72];

/// The faults of nodes and links that a recipe can inject.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultCapabilities {
    pub(super) kill: bool,
    pub(super) pause: bool,
    pub(super) block: bool,
    /// Whether a node may stay down at the end of a run.
    pub(super) retire: bool,
    /// Whether a built-in fault moves to another node if the cluster lacks its own. Otherwise it is dropped.
    pub(super) moves_faults: bool,
}

impl FaultCapabilities {
    /// Checks that the fault can be injected. The error says what to do.
    fn check(self, kind: &FaultKind) -> Result<(), &'static str> {
        let require = |is_available: bool, advice| if is_available { Ok(()) } else { Err(advice) };
        match kind {
            // `process::adapted` turns the other crashes into kills.
            FaultKind::Kill { .. }
            | FaultKind::PowerLoss { .. }
            | FaultKind::CrashAtDiskOp { .. }
            | FaultKind::CrashInRecovery { .. } => require(self.kill, "add `kill` and `start` to the recipe"),
            FaultKind::Pause { .. } => require(self.pause, "add `pause` and `resume` to the recipe"),
            FaultKind::Partition { .. }
            | FaultKind::Isolate { .. }
            | FaultKind::Bridge { .. }
            | FaultKind::MajoritiesRing { .. }
            | FaultKind::PeerBlock { .. } => {
                require(self.block, "use a recipe with `hosts`, `block`, `unblock` and `check_link`")
            }
            FaultKind::CrashLeader { .. } | FaultKind::IsolateLeader { .. } => {
                Err("clients cannot see the leader; use `kill` or `isolate`")
            }
            FaultKind::Stranger { .. } => Err("remove the fault"),
            _ => require(kind.client().is_some() && Engine::Process.can(kind), "remove the fault"),
        }
    }
}

/// The scenario of a seed, adapted to the broker. A built-in scenario loses the faults that the recipe cannot
/// inject. A scenario file with such a fault is refused.
pub(super) fn scenario(
    recipe: &Recipe,
    capabilities: FaultCapabilities,
    family: &ScenarioFamily,
    seed: u64,
) -> Result<Scenario, String> {
    if let Some(feature) = recipe.missing_features().find(|feature| feature.is_required_by(family.name)) {
        let (family, feature) = (family.name, feature.name());
        return Err(format!("{family} needs {feature}, which the recipe excludes; choose another scenario"));
    }
    let scenario = family.scenario(seed);
    let scenario = if family.is_from_file() {
        process::check_file_with(family, "this recipe", &|kind| capabilities.check(kind))?;
        check_file(recipe, &scenario).map_err(|problem| format!("{}: {problem}", family.name))?;
        Some(scenario)
    } else {
        let is_portable = FAMILIES.iter().any(|name| family.name.ends_with(name))
            || (family.name == PARTITION_FAMILY && capabilities.block)
            || (family.name == PAUSE_FAMILY && capabilities.pause);
        resized(scenario, recipe.nodes, capabilities.moves_faults).filter(|_| is_portable)
    };
    let mut scenario = scenario.and_then(process::adapted).ok_or_else(|| {
        format!(
            "this scenario family does not apply to this broker; use a scenario file, or one of {}. \
             With `hosts`, {PARTITION_FAMILY} needs `block`, and {PAUSE_FAMILY} needs `pause`",
            recipe.families().collect::<Vec<_>>().join(", ")
        )
    })?;
    for fault in &mut scenario.faults {
        match fault.kind {
            FaultKind::CrashLeader { otherwise, .. } => fault.kind = FaultKind::Kill { node: otherwise },
            FaultKind::IsolateLeader { otherwise, .. } => fault.kind = FaultKind::Isolate { node: otherwise },
            _ => {}
        }
    }
    scenario.faults.retain(|fault| capabilities.check(&fault.kind).is_ok());
    adapt_clients(recipe, &mut scenario);
    Ok(scenario)
}

/// The scenario of an experiment, adapted to the broker. It must keep all its faults, or the prediction would
/// be for another experiment.
pub(super) fn experiment(
    recipe: &Recipe,
    capabilities: FaultCapabilities,
    scenario: &Scenario,
    environment: &MeasurementEnvironment,
) -> Result<Scenario, String> {
    if environment.cpu.as_ref().is_some_and(|cpu| cpu.quota.is_some()) {
        return Err(
            "a recipe cannot limit its nodes' CPU time; measure the capacity with --on process".to_owned()
        );
    }
    let is_local =
        |link: &SiteLink| link.delay.is_zero() && link.kbit_per_s.is_none() && link.loss_percent == 0.0;
    if !environment.wan.links.values().all(is_local) {
        return Err(
            "a recipe cannot delay, limit or lose the traffic between sites; use --on process".to_owned()
        );
    }
    process::check_scenario(scenario, "this recipe", &|kind| match kind {
        FaultKind::CrashAtDiskOp { .. } | FaultKind::CrashInRecovery { .. } => {
            Err("use `kill` or `power-loss`")
        }
        FaultKind::PermanentFailure { .. } if capabilities.retire => Ok(()),
        FaultKind::PermanentFailure { .. } => Err("a running cluster must be healed; use a temporary fault"),
        _ => capabilities.check(kind),
    })?;
    check_file(recipe, scenario)?;
    let mut scenario = scenario.clone();
    adapt_clients(recipe, &mut scenario);
    Ok(scenario)
}

/// Makes the clients use only the features that the broker has.
fn adapt_clients(recipe: &Recipe, scenario: &mut Scenario) {
    scenario.phases.until_led = false;
    for client in &mut scenario.clients {
        // Some brokers reject clients without a keep alive.
        if client.keep_alive_s == 0 {
            client.keep_alive_s = KEEP_ALIVE_S;
        }
        // MQTT allows a second PUBREL only after a reconnect.
        client.conduct.double_pubrel_percent = 0;
    }
    recipe.missing_features().for_each(|feature| feature.remove_from(scenario));
}

/// Gives a built-in scenario exactly `count` nodes. Added nodes join the last group of a partition.
fn resized(mut scenario: Scenario, count: u8, moves_faults: bool) -> Option<Scenario> {
    let own = scenario.topology.nodes.len();
    if own > usize::from(count) {
        for fault in scenario.faults.iter_mut().filter(|_| moves_faults) {
            if let Some(node) = fault.kind.node() {
                fault.kind = fault.kind.clone().at_node(NodeId((node.0 - 1) % u32::from(count) + 1));
            }
        }
        return with_nodes(&scenario, count.into());
    }
    for node in (1..=count.into()).map(NodeId).skip(own) {
        scenario.topology.nodes.push(NodeSpec { node, ..scenario.topology.nodes[0].clone() });
        for fault in &mut scenario.faults {
            if let FaultKind::Partition { groups } = &mut fault.kind {
                groups.last_mut().into_iter().for_each(|group| group.push(node));
            }
        }
    }
    Some(scenario)
}

/// Checks that the checkers can judge a scenario file on this broker.
fn check_file(recipe: &Recipe, scenario: &Scenario) -> Result<(), String> {
    let (own, nodes) = (scenario.topology.nodes.len(), recipe.nodes);
    if own != usize::from(nodes) || scenario.topology.nodes.iter().any(|spec| spec.joins) {
        return Err(format!(
            "the recipe has {nodes} nodes; set `nodes = {nodes}`, and let no node join later"
        ));
    }
    let topics = namespace::topics(scenario);
    let topics: Vec<TopicName> = topics.keys().filter_map(|it| TopicName::parse((*it).into()).ok()).collect();
    for (client_id, filters) in namespace::filters(scenario).iter().filter(|(_, it)| it.len() > 1) {
        for topic in &topics {
            let mut matching = filters.iter().filter(|(_, it)| it.share().is_none() && it.matches(topic));
            if let (Some((first, _)), Some((second, _))) = (matching.next(), matching.next()) {
                return Err(format!(
                    "the filters \"{}\" and \"{}\" of \"{}\" overlap, and MQTT lets a broker send one \
                     copy or two; give the filters to different clients",
                    plain(first),
                    plain(second),
                    plain(client_id)
                ));
            }
        }
    }
    Ok(())
}

/// Removes the arrival times from a history. Quorate reserves that user property, and adds it if
/// `messages.arrival_property` is set, which a recipe does not reveal.
fn remove_arrival_times(history: &mut History) {
    for record in &mut history.records {
        if let EventKind::Sent { packet: Packet::Publish(publish), .. }
        | EventKind::Received { packet: Packet::Publish(publish), .. } = &mut record.kind
        {
            publish.user_properties.retain(|(name, _)| name != ARRIVAL_PROPERTY);
        }
    }
}

/// Checks the invariants that clients can observe, and that the recipe does not exclude.
pub(super) fn judge(
    recipe: &Recipe,
    family: &ScenarioFamily,
    scenario: &Scenario,
    outcome: &mut RunOutcome,
) -> TrialResult {
    remove_arrival_times(&mut outcome.history);
    let is_volatile = recipe.missing_features().any(|feature| feature == OptionalFeature::Persistence);
    let family = if is_volatile { family.may_forget() } else { *family };
    let mut trial = trial::judge(&family, scenario, outcome);
    trial.broken.retain(|broken| !QUORATE_ONLY.contains(&broken.number));
    for feature in recipe.missing_features() {
        trial.broken.retain(|broken| !feature.invariants().contains(&broken.number));
    }
    // Convergence is checked for clients only: leadership is not observable here.
    trial.broken.retain(|broken| broken.number != CONVERGES || broken.violation.client.is_some());
    trial
}
