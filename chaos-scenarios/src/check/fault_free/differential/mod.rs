//! A single node is the reference for a cluster: whatever it delivers, the cluster delivers.
//!
//! The simulator runs one crowded workload with small limits on both. The comparison needs no model of
//! the limits, and accepts no recorded reason for a drop.

mod workload;

use super::CheckReport;
use broker_core::internal::base::collect::CollectBTree as _;
use sim::history::{EventKind, History, MessageId, Packet, QoS};
use sim::scenario::{Action, Architecture, Scenario};
use sim::{BrokerFactory, CoreFactory, RunOptions};
use std::collections::{BTreeMap, BTreeSet};
use workload::{DifferentialWorkload, MessageReceiver};

/// A delivered message with its topic, QoS and RETAIN flag.
type DeliveredMessage<'h> = (MessageId, &'h str, QoS, bool);

/// Runs the workload of `seed` on a single node, and on a cluster whose cores `factory` opens.
///
/// # Errors
/// If `architecture` has no replicated shards.
pub fn compare_with_single_node(
    architecture: Architecture,
    seed: u64,
    factory: &dyn BrokerFactory,
) -> Result<CheckReport, String> {
    let Architecture::Ownership { shards, replicas } = architecture else {
        return Err("the differential check needs the architecture ownership or single-log".to_owned());
    };
    let workload = DifferentialWorkload::new(seed, shards, replicas);
    let single = sim::run(&on_single_node(&workload.scenario), &CoreFactory, RunOptions::default());
    let cluster = sim::run(&workload.scenario, factory, RunOptions::default());
    let (expected, actual) =
        (deliveries(&workload, &single.history), deliveries(&workload, &cluster.history));
    let (mut lines, mut problems) = (vec![workload.summary.clone()], Vec::new());
    problems.extend([single.crash.as_ref(), cluster.crash.as_ref()].into_iter().flatten().cloned());
    for (receiver, expected) in &expected {
        let actual = &actual[receiver];
        lines.push(format!(
            "{}: {} on one node, {} in the cluster",
            receiver.0,
            expected.len(),
            actual.len()
        ));
        problems.extend(compare(receiver, expected, actual));
    }
    let violation = problems.first().map(|first| format!("{first} ({} differences in all)", problems.len()));
    lines.append(&mut problems);
    Ok(CheckReport { lines, violation })
}

/// The same clients and steps on the first node alone.
pub(super) fn on_single_node(scenario: &Scenario) -> Scenario {
    let mut single = Scenario { architecture: Architecture::Centralized, ..scenario.clone() };
    single.topology.nodes.truncate(1);
    single.clients.iter_mut().for_each(|client| client.nodes = vec![single.topology.nodes[0].node]);
    for step in &mut single.steps {
        if let Action::Connect { node, .. } = &mut step.action {
            *node = None;
        }
    }
    single
}

fn deliveries<'w, 'h>(
    workload: &'w DifferentialWorkload,
    history: &'h History,
) -> BTreeMap<&'w MessageReceiver, BTreeSet<DeliveredMessage<'h>>> {
    let mut all: BTreeMap<_, _> = workload.receivers.values().map(|it| (it, BTreeSet::new())).collect_btree();
    for record in &history.records {
        if let EventKind::Received { client, packet: Packet::Publish(publish), .. } = &record.kind {
            let delivered = publish.tag().map(|tag| (tag, &*publish.topic, publish.qos, publish.retain));
            all.entry(&workload.receivers[client]).or_default().extend(delivered);
        }
    }
    all
}

fn compare(
    MessageReceiver(name): &MessageReceiver,
    expected: &BTreeSet<DeliveredMessage<'_>>,
    actual: &BTreeSet<DeliveredMessage<'_>>,
) -> Option<String> {
    let (wanted, got) = (expected.len(), actual.len());
    if wanted == 0 {
        return Some(format!("one node delivers nothing to '{name}', so the workload tests nothing"));
    }
    let (tag, topic, ..) = expected.difference(actual).next()?;
    Some(format!("'{name}' lacks {tag} on '{topic}'; it got {got} messages, and {wanted} from one node"))
}
