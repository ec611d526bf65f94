//! Reductions: ways to remove a part of a scenario and leave the rest valid.

use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::ClientIndex;
use sim::scenario::{Architecture, FaultKind, Scenario, Trigger};
use std::ops::Range;

/// The idle time that is kept when a gap in the schedule is shortened, in milliseconds.
const PAUSE_MS: u64 = 20;

/// The kinds of removable items in a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RemovableItemKind {
    Faults,
    /// Clients that connect or have steps.
    Clients,
    Steps,
}

impl RemovableItemKind {
    pub(super) fn count(self, scenario: &Scenario) -> usize {
        match self {
            RemovableItemKind::Faults => scenario.faults.len(),
            RemovableItemKind::Clients => scenario.busy_clients().count(),
            RemovableItemKind::Steps => scenario.steps.len(),
        }
    }

    /// The scenario without the items in `range`.
    pub(super) fn without(self, scenario: &Scenario, range: Range<usize>) -> Scenario {
        let mut reduced = scenario.clone();
        let range = range.start..range.end.min(self.count(scenario));
        match self {
            RemovableItemKind::Faults => drop(reduced.faults.drain(range)),
            RemovableItemKind::Steps => drop(reduced.steps.drain(range)),
            RemovableItemKind::Clients => {
                for number in scenario.busy_clients().skip(range.start).take(range.len()) {
                    deactivate_client(&mut reduced, number);
                }
            }
        }
        reduced
    }
}

/// Makes a client idle. It keeps its index, so the other clients keep their numbers and random streams.
fn deactivate_client(scenario: &mut Scenario, number: ClientIndex) {
    let spec = &mut scenario.clients[number.index()];
    (spec.connect_at, spec.workload, spec.will) = (None, None, None);
    scenario.steps.retain(|step| step.client != number);
    scenario.faults.retain(|fault| fault.kind.client() != Some(number));
}

/// Removes the clients that do nothing. The other clients get new numbers.
pub(super) fn compact(scenario: &Scenario) -> Scenario {
    let busy: Vec<ClientIndex> = scenario.busy_clients().collect();
    let new = |old: ClientIndex| {
        let index = busy.iter().position(|number| *number == old);
        index.map(|index| ClientIndex(u32::try_from(index).expect("a number became smaller")))
    };
    let mut reduced = scenario.clone();
    reduced.clients = busy.iter().map(|number| scenario.clients[number.index()].clone()).collect();
    for step in &mut reduced.steps {
        step.client = new(step.client).unwrap_or_default();
        if let Trigger::Received { client, .. } = &mut step.when {
            // A step that waits for a removed client never ran. Use an invalid client number, so it still
            // never runs.
            *client = new(*client).unwrap_or(ClientIndex(u32::MAX));
        }
    }
    reduced.faults.retain(|fault| fault.kind.client().is_none_or(|client| new(client).is_some()));
    for fault in &mut reduced.faults {
        if let Some(client) = fault.kind.client().and_then(new) {
            fault.kind = fault.kind.clone().at_client(client);
        }
    }
    for list in &mut reduced.acl {
        list.rules.retain(|rule| rule.client.is_none_or(|client| new(client).is_some()));
        list.rules.iter_mut().for_each(|rule| rule.client = rule.client.and_then(new));
    }
    reduced
}

/// Reduces the scenario to its first `count` nodes. Returns `None` if it already has at most `count` nodes.
pub(crate) fn with_nodes(scenario: &Scenario, count: usize) -> Option<Scenario> {
    let mut reduced = scenario.clone();
    if count >= reduced.topology.nodes.len() {
        return None;
    }
    reduced.topology.nodes.truncate(count);
    let nodes: Vec<NodeId> = reduced.topology.nodes.iter().map(|node| node.node).collect();
    for (index, client) in reduced.clients.iter_mut().enumerate() {
        client.nodes.retain(|node| nodes.contains(node));
        if client.nodes.is_empty() {
            client.nodes.push(nodes[index % count]);
        }
    }
    reduced.faults = reduced
        .faults
        .into_iter()
        .filter_map(|mut fault| {
            fault.kind = fault.kind.among(&nodes)?;
            Some(fault)
        })
        .collect();
    reduced.steps.iter_mut().for_each(|step| {
        if let sim::scenario::Action::Connect { node, .. } = &mut step.action {
            *node = node.filter(|node| nodes.contains(node));
        }
    });
    Some(reduced)
}

/// Reduces the scenario to `count` shards. Returns `None` if it already has at most `count` shards.
pub(super) fn with_shards(scenario: &Scenario, count: u16) -> Option<Scenario> {
    let mut reduced = scenario.clone();
    let Architecture::Ownership { shards, .. } = &mut reduced.architecture else { return None };
    if *shards <= count {
        return None;
    }
    *shards = count;
    for fault in &mut reduced.faults {
        if let FaultKind::CrashLeader { shard, .. } | FaultKind::IsolateLeader { shard, .. } = &mut fault.kind
        {
            *shard = ShardId(shard.0 % count);
        }
    }
    Some(reduced)
}

/// An interval in which no step or fault begins or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdleInterval {
    from: Instant,
    until: Instant,
}

/// The idle intervals of a scenario, in which no step or fault begins or ends, the longest first.
pub(super) fn gaps(scenario: &Scenario) -> Vec<IdleInterval> {
    let mut moments = vec![Instant::ZERO, scenario.phases.heal_at()];
    let mut scenario = scenario.clone();
    for_each_instant(&mut scenario, |moment| moments.push(*moment));
    moments.sort_unstable();
    let pairs = moments.windows(2).map(|pair| IdleInterval { from: pair[0], until: pair[1] });
    let mut gaps: Vec<IdleInterval> =
        pairs.filter(|gap| gap.length() > Duration::from_millis(PAUSE_MS)).collect();
    gaps.sort_by_key(|gap| std::cmp::Reverse(gap.length()));
    gaps
}

impl IdleInterval {
    fn length(&self) -> Duration {
        self.until.saturating_since(self.from)
    }
}

/// Shortens the idle interval `gap` by `1 / part` of its length, by scheduling all later events earlier.
pub(super) fn earlier(scenario: &Scenario, gap: &IdleInterval, part: u32) -> Option<Scenario> {
    let pause = if part == 1 { Duration::from_millis(PAUSE_MS) } else { Duration::ZERO };
    let by = u64::try_from(((gap.length() - pause) / part).as_nanos()).ok()?;
    let sooner = |moment: Instant| Instant::from_nanos(moment.as_nanos() - by);
    let mut reduced = scenario.clone();
    if reduced.phases.heal_at() >= gap.until {
        reduced.phases.safety_ms = sooner(reduced.phases.heal_at()).as_millis() + 1;
    }
    for_each_instant(&mut reduced, |moment| {
        if *moment >= gap.until {
            *moment = sooner(*moment);
        }
    });
    Some(reduced)
}

/// Calls `each` on every timestamp in the scenario, except the time at which all faults end.
fn for_each_instant(scenario: &mut Scenario, mut each: impl FnMut(&mut Instant)) {
    for client in &mut scenario.clients {
        client.connect_at.iter_mut().for_each(&mut each);
        if let Some(load) = &mut client.workload {
            each(&mut load.from);
            each(&mut load.until);
        }
    }
    for step in &mut scenario.steps {
        if let Trigger::At(at) = &mut step.when {
            each(at);
        }
    }
    for fault in &mut scenario.faults {
        each(&mut fault.from);
        each(&mut fault.until);
    }
    scenario.acl.iter_mut().filter(|list| list.from > Instant::ZERO).for_each(|list| each(&mut list.from));
}
