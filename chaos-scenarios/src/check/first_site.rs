//! Judges the first of two bridged sites by the checkers that assume a single cluster.
//!
//! Wildcards do not match topics that begin with `$`. If only such topics enter the first site, the clients
//! that do not subscribe to them must notice nothing of the bridge.

use broker_core::ids::{ConnId, NodeId};
use chaos_checkers::checkers::{self, Checker, Verdict};
use chaos_checkers::model::Model;
use sim::history::{BackupEvent, ClientIndex, EventKind, History, MessageId, Packet};
use sim::scenario::{FaultKind, Scenario};
use std::collections::BTreeSet;

/// `RetainedLatest` and `CloseJustified` judge bridged sites too, but are stricter with one cluster.
const STRICTER: [u8; 2] = [27, 52];

/// The first levels of the topics that enter the first site. `None` without a bridge, or if a wildcard can
/// match these topics.
pub(super) fn incoming_roots(scenario: &Scenario) -> Option<Vec<&str>> {
    let filters = scenario.faults.iter().find_map(|fault| match &fault.kind {
        FaultKind::BridgeRules { incoming, .. } => Some(incoming),
        _ => None,
    })?;
    let is_cluster = scenario.topology.nodes.get(1).is_some_and(|spec| scenario.site_of(spec.node) == 0);
    if scenario.bridge_count() == 0 || !is_cluster || filters.is_empty() {
        return None;
    }
    filters.iter().map(|filter| filter.split('/').next().filter(|root| root.starts_with('$'))).collect()
}

/// Adds the verdicts of the checkers that `verdicts` lacks.
pub(super) fn judge(model: &Model<'_>, verdicts: &mut Vec<(&'static Checker, Verdict)>) {
    let Some((scenario, history, indexes)) = project(model) else { return };
    let site = Model::new(&scenario, &history);
    for checker in checkers::all() {
        let found = verdicts.binary_search_by_key(&checker.number, |(it, _)| it.number);
        if found.is_ok_and(|nth| !STRICTER.contains(&checker.number) || verdicts[nth].1 != Verdict::Holds) {
            continue;
        }
        let mut verdict = (checker.check)(&site);
        if let Verdict::Violated(violation) = &mut verdict {
            violation.causes.iter_mut().for_each(|index| *index = indexes[*index]);
        }
        match found {
            Ok(nth) => verdicts[nth].1 = verdict,
            Err(nth) => verdicts.insert(nth, (checker, verdict)),
        }
    }
}

/// Whether the run, or its first site, violates any of the invariants with these `numbers`.
pub(crate) fn violates_any(model: &Model<'_>, numbers: &[u8]) -> bool {
    let skipped: Vec<u8> = numbers
        .iter()
        .copied()
        .filter(|it| STRICTER.contains(it) || !checkers::applies(model, *it))
        .collect();
    checkers::violates_any(model, numbers)
        || project(model).is_some_and(|(scenario, history, _)| {
            checkers::violates_any(&Model::new(&scenario, &history), &skipped)
        })
}

/// The scenario and history of the first site, and the index of each of its records in the whole history.
fn project(model: &Model<'_>) -> Option<(Scenario, History, Vec<usize>)> {
    let roots = incoming_roots(model.scenario)?;
    let scenario = without_other_sites(model.scenario);
    let indexes = local_records(model, &scenario, &roots);
    let mut history = History { records: indexes.iter().map(|index| model.record(*index).clone()).collect() };
    hide_restored_incoming_messages(model.scenario, &mut history);
    Some((scenario, history, indexes))
}

fn without_other_sites(whole: &Scenario) -> Scenario {
    let mut scenario = whole.clone();
    scenario.topology.nodes.retain(|spec| whole.site_of(spec.node) == 0);
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    scenario.faults.retain_mut(|fault| match fault.kind.clone().among(&nodes) {
        // The bridge's rules stay, because its queue is part of the first site.
        None | Some(FaultKind::BridgedSites { .. }) => false,
        Some(kind) => {
            fault.kind = kind;
            true
        }
    });
    scenario
}

/// The indexes of the records of `site`, without the exchanges of clients that receive incoming topics.
fn local_records(model: &Model<'_>, site: &Scenario, roots: &[&str]) -> Vec<usize> {
    let is_local = |node: &NodeId| site.topology.nodes.iter().any(|spec| spec.node == *node);
    let is_incoming = |filter: &str| roots.iter().any(|root| filter.contains(root));
    let records = &model.history.records;
    let receivers = records.iter().filter_map(|record| match &record.kind {
        EventKind::Sent { client, packet: Packet::Subscribe(request), .. } => {
            request.filters.iter().any(|it| is_incoming(&it.filter)).then_some(*client)
        }
        _ => None,
    });
    let receivers: BTreeSet<ClientIndex> = receivers.collect();
    let is_local_conn = |conn: ConnId| model.conns.get(&conn).is_none_or(|conn| is_local(&conn.node));
    let is_kept = |index: &usize| match &records[*index].kind {
        EventKind::LogRead { node, .. }
        | EventKind::NodeUp { node }
        | EventKind::NodeDown { node, .. }
        | EventKind::NodeRefused { node, .. }
        | EventKind::Broker { node, .. }
        | EventKind::DiskSpace { node, .. }
        | EventKind::Cluster { node, .. } => is_local(node),
        EventKind::PeerUp { node, peer } | EventKind::PeerDown { node, peer } => {
            is_local(node) && is_local(peer)
        }
        EventKind::Health(health) => is_local(&health.node),
        EventKind::FaultStarted { fault } | EventKind::FaultEnded { fault } => {
            site.faults.iter().any(|it| it.id == *fault)
        }
        EventKind::Sent { client, packet, .. } | EventKind::Received { client, packet, .. }
            if receivers.contains(client) && is_of_a_message(packet) =>
        {
            false
        }
        kind => kind.conn().is_none_or(is_local_conn),
    };
    (0..records.len()).filter(is_kept).collect()
}

/// Removes the deliveries of other sites' messages from the run of a restored backup.
fn hide_restored_incoming_messages(whole: &Scenario, history: &mut History) {
    let is_remote = |tag: MessageId| {
        whole.clients.get(tag.publisher.index()).is_some_and(|it| whole.site_of(it.nodes[0]) > 0)
    };
    for record in &mut history.records {
        let EventKind::Backup(BackupEvent::Restored(run)) = &mut record.kind else { continue };
        run.history.records.retain(|record| match &record.kind {
            EventKind::Received { packet: Packet::Publish(publish), .. } => {
                !publish.tag().is_some_and(is_remote)
            }
            _ => true,
        });
    }
}

fn is_of_a_message(packet: &Packet) -> bool {
    matches!(
        packet,
        Packet::Publish(_) | Packet::PubAck(_) | Packet::PubRec(_) | Packet::PubRel(_) | Packet::PubComp(_)
    )
}
