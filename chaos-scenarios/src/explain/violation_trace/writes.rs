//! Follows the log entries of traced messages and requests into each node's write-ahead log (WAL). Reports
//! when an entry is written and synced, and whether it is lost in a restart or overwritten by another leader.

use super::faults;
use super::recording::TraceRecording;
use super::step::{
    DisplaySeconds, LossKind, RequestId, StepRelevance, TraceStep, describe_request, published_by, request_of,
};
use broker_core::event::Event;
use broker_core::ids::{Lsn, NodeId, ShardId, Term};
use broker_core::internal::inspect::MemberRecord;
use broker_core::internal::replication::local;
use broker_core::internal::replication::replica::EntryKind;
use broker_core::membership::META;
use broker_core::time::Instant;
use broker_core::wal::WalRecord;
use chaos_checkers::model::Model;
use sim::TraceEvent;
use sim::history::{EventKind, MessageId};
use sim::time::to_core;
use std::collections::{BTreeMap, BTreeSet};

/// A log entry of a traced message or request that a node has written to its WAL.
struct WalWrite {
    node: NodeId,
    /// The entry's shard, Raft index and term. `None` on a standalone node.
    place: Option<(ShardId, u64, Term)>,
    /// A noun phrase that describes the entry in a report.
    entry: String,
    /// The template for the report line about losing this write. The time and text are filled in at the loss.
    template: TraceStep,
    /// The report step for the loss, if the write is missing after a restart.
    loss: Option<TraceStep>,
}

/// The report lines on the WAL writes of log entries that publish a traced message or carry one of
/// `requests`. Also returns a sentence for each written message that was acknowledged before any sync.
pub(super) fn steps(
    model: &Model<'_>,
    recording: &TraceRecording,
    trace: &[TraceEvent],
    requests: &BTreeSet<RequestId>,
) -> (Vec<TraceStep>, Vec<String>) {
    let trace = &trace[..trace.partition_point(|event| to_core(event.at) <= recording.until)];
    let (mut steps, mut writes) = (Vec::new(), Vec::<WalWrite>::new());
    let mut syncs = BTreeMap::<MessageId, Vec<Instant>>::new();
    for (position, event) in trace.iter().enumerate().filter(|(_, event)| event.kind == "persist") {
        let [host, _, lsn, _] = event.numbers[..] else {
            unreachable!("a write is traced with four numbers")
        };
        let node = model.scenario.topology.nodes[usize::try_from(host).expect("a host has an index")].node;
        let written_at = to_core(event.at);
        let record = WalRecord { lsn: Lsn(lsn), body: event.bytes.clone().into() };
        let mut entries = Vec::new();
        if !model.faults.is_cluster() {
            entries.extend(local::decode(&record).ok().map(|entry| (None, entry)));
        } else if let Ok(MemberRecord::Update { group, first, entries: written, .. }) =
            MemberRecord::decode(&record)
            && group != META
            && let Some(head) = written.first()
        {
            // This WAL record overwrites the Raft group's log from index `first` on.
            let replaced = writes.extract_if(.., |write| {
                write.node == node
                    && write.loss.as_ref().is_none_or(|loss| loss.at > written_at)
                    && write.place.is_some_and(|(shard, index, _)| shard == group && index >= first.0)
            });
            for WalWrite { place, entry, template, .. } in replaced {
                if !(first.0..).zip(&written).any(|(index, new)| place == Some((group, index, new.term))) {
                    let text = format!("node {node} overwrites {entry} with entries of term {}", head.term);
                    steps.push(TraceStep { at: written_at, text, ..template });
                }
            }
            let commands = (first.0..).zip(&written).filter(|(_, it)| it.kind == EntryKind::State);
            entries.extend(commands.filter_map(|(index, it)| {
                Some((Some((group, index, it.term)), local::decode_entry(&it.data).ok()?))
            }));
        }
        for (place, entry) in entries {
            let request = place.and_then(|(shard, ..)| request_of(shard, &entry));
            let message = published_by(&entry.op).filter(|tag| recording.subject.follows(*tag));
            if message.is_none() && !request.is_some_and(|request| requests.contains(&request)) {
                continue;
            }
            let name = place
                .map_or("an entry".to_owned(), |(shard, index, _)| format!("entry {index} of shard {shard}"));
            let entry = format!("{name} ({})", describe_request(&entry.op, request));
            let stopped_at = faults::next_stop(model, node, written_at).map(|stop| stop.at);
            let end = stopped_at.map_or(recording.until, |at| at.min(recording.until));
            let synced_at = sync_of(&trace[position..], end);
            if let Some(tag) = message {
                syncs.entry(tag).or_default().extend(synced_at);
            }
            // Only the report is known: a sync can finish unreported, and a faulty WAL can report a
            // sync that it has not made.
            let sync = synced_at.map_or(format!("with no sync reported by {}", DisplaySeconds(end)), |at| {
                format!("reported as synced at {}", DisplaySeconds(at))
            });
            let text = format!("node {node} writes {entry} as WAL record {lsn}, {sync}");
            let is_copy = place.is_some() && writes.iter().any(|write| write.place == place);
            let roles = if message.is_some() {
                [StepRelevance::Detail, StepRelevance::Own]
            } else {
                [StepRelevance::Routine, StepRelevance::Context]
            };
            let step =
                TraceStep { request, is_copy, ..TraceStep::new(written_at, Some(node), roles[0], text) };
            let template = TraceStep { role: roles[1], loss: Some(LossKind::Write), ..step.clone() };
            steps.push(TraceStep { messages: message.into_iter().collect(), ..step });
            let (status, lost) = match synced_at {
                Some(_) => ("was reported as synced", LossKind::Write),
                None => ("was not reported as synced", LossKind::UnsyncedWrite),
            };
            let loss = recovery_without(model, node, written_at, record.lsn)
                .filter(|(at, _)| *at <= recording.until);
            let loss = loss.map(|(at, crash)| {
                let text = format!(
                    "node {node} restarts without WAL record {lsn}, which held {entry} and {status}, \
                     after {crash}"
                );
                TraceStep { at, text, loss: Some(lost), ..template.clone() }
            });
            writes.push(WalWrite { node, place, entry, template, loss });
        }
    }
    steps.extend(writes.into_iter().filter_map(|write| write.loss));
    let early = syncs.iter().filter_map(|(tag, syncs)| {
        let at = model.record(model.published.get(tag)?.acknowledged?).at;
        (at <= recording.until && syncs.iter().all(|synced_at| at < *synced_at)).then(|| {
            format!(
                "{tag} was acknowledged at {}, before any node had reported its sync to disk",
                DisplaySeconds(at)
            )
        })
    });
    (steps, early.collect())
}

/// The time at which the disk write `trace[0]` is reported as synced, if that happens by the time `end`.
fn sync_of(trace: &[TraceEvent], end: Instant) -> Option<Instant> {
    let (host, write) = (trace[0].numbers[0], trace[0].numbers[1]);
    let mut later = trace.iter().take_while(|event| to_core(event.at) <= end);
    later
        .find(|it| it.kind == "persisted" && it.numbers[0] == host && it.numbers[1] >= write)
        .map(|it| to_core(it.at))
}

/// Finds the first restart of `node` that lost the WAL record `lsn`, written at the time `at`. Returns the
/// time of the recovery, and a description of the preceding crash.
fn recovery_without(model: &Model<'_>, node: NodeId, at: Instant, lsn: Lsn) -> Option<(Instant, String)> {
    let mut crash = None;
    for record in model.history.records.iter().skip_while(|record| record.at < at) {
        match &record.kind {
            EventKind::NodeDown { node: other, .. } if *other == node => crash = crash.or(Some(record)),
            EventKind::Broker { node: other, event: Event::Recovered { last, .. } } if *other == node => {
                if let Some(crash) = crash.take().filter(|_| *last < lsn) {
                    return Some((record.at, faults::describe(model, crash, record.at, &[node])));
                }
            }
            _ => {}
        }
    }
    None
}
