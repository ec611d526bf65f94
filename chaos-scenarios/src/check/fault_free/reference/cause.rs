//! Explains a mismatch from the model's journal and the broker's internals.
//!
//! A failed script runs once more with an [`MismatchInspector`], which records the core's probes and reads
//! the state of the idle nodes in every round. It reports observations only, and never changes a verdict.

use super::journal::MessageKey;
use super::model::ReferenceModel;
use crate::check::operations::describe_operation;
use broker_core::codec::packet::Packet;
use broker_core::ids::{ConnId, LogIndex, ShardId};
use broker_core::internal::inspect::StateView;
use broker_core::internal::markers::{self, BuggifyPoint, HooksGuard, Marker, SimulationHooks};
use broker_core::internal::probe::ProbeEvent;
use broker_core::internal::shard::{CleanChange, GatewayId, Op, ShardState};
use broker_core::{Broker, TopicFilter};
use chaos_checkers::checkers::CAUSE_SEPARATOR;
use quorate_testbed::Testbed;
use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A list in an explanation shows this many items.
const ITEMS_MAX: usize = 4;

/// Collects the probes that an [`MismatchInspector`] reads.
#[derive(Default)]
struct ProbeRecorder(RefCell<Vec<ProbeEvent>>);

impl SimulationHooks for ProbeRecorder {
    fn reach(&self, _: Marker) {}

    fn buggify(&self, _: BuggifyPoint) -> bool {
        false
    }

    fn is_recording(&self) -> bool {
        true
    }

    fn record(&self, probe: Box<dyn Any>) {
        if let Ok(probe) = probe.downcast::<ProbeEvent>()
            && matches!(*probe, ProbeEvent::Proposed { is_accepted: true, .. } | ProbeEvent::LeaseLost { .. })
        {
            self.0.borrow_mut().push(*probe);
        }
    }
}

/// The requests with which a gateway has changed a shard's reference count of one filter.
#[derive(Clone, Copy, Debug, Default)]
struct FilterRefCounts {
    acquired: usize,
    released: usize,
}

impl FilterRefCounts {
    /// Describes a wrong reference count, as a phrase such as "leaked a reference in shard 0's count ...".
    /// Returns `None` if exactly one reference is left for each of the gateway's `subscribers`.
    fn imbalance(self, shard: ShardId, filter: &str, subscribers: usize) -> Option<String> {
        let FilterRefCounts { acquired, released } = self;
        let error = match acquired.cmp(&(released + subscribers)) {
            std::cmp::Ordering::Equal => return None,
            std::cmp::Ordering::Less => "released a reference that it did not own, or failed to acquire one",
            std::cmp::Ordering::Greater => "leaked a reference",
        };
        let error = if released > acquired { "released a reference that it did not own" } else { error };
        Some(format!(
            "{error} in shard {shard}'s count of the subscribers of '{filter}' (it acquired {acquired} and \
             released {released}, and {subscribers} of its clean sessions subscribe)"
        ))
    }
}

/// Observes the broker's internals during the rerun of a failed script, to explain the mismatch.
pub(super) struct MismatchInspector {
    recorder: Rc<ProbeRecorder>,
    _installed: HooksGuard,
    /// The sequence numbers of the gateways' requests so far, which identify a retransmission.
    proposed: BTreeSet<(GatewayId, ShardId, u64)>,
    references: BTreeMap<(GatewayId, ShardId), BTreeMap<TopicFilter, FilterRefCounts>>,
    /// Whether a gateway lost its lease. That drops its references without a request, so the reference counts
    /// can no longer be checked.
    has_lost_lease: bool,
    /// The wrong reference count, as of the round in which it became wrong.
    imbalance: Option<String>,
    /// The gateways' requests to the shards in the current round.
    operations: Vec<String>,
}

impl MismatchInspector {
    /// Records the probes of this thread until the inspector is dropped.
    pub(super) fn install() -> Self {
        let recorder = Rc::new(ProbeRecorder::default());
        MismatchInspector {
            _installed: markers::install(recorder.clone()),
            recorder,
            proposed: BTreeSet::new(),
            references: BTreeMap::new(),
            has_lost_lease: false,
            imbalance: None,
            operations: Vec::new(),
        }
    }

    /// Reads the idle broker, before its packets are matched with the model `states`.
    pub(super) fn begin_round(&mut self, testbed: &Testbed, states: &mut [ReferenceModel]) {
        self.operations.clear();
        self.recorder.0.take().into_iter().for_each(|probe| self.count(probe));
        let wills = stored_wills(testbed);
        states.iter_mut().for_each(|model| model.sessions.journal.begin_round(&wills));
        let requests = states.first().map(|model| list(model.sessions.journal.requests()));
        let earlier = self.imbalance.take();
        self.imbalance = self.find_imbalance(testbed).map(|imbalance| {
            earlier.unwrap_or_else(|| format!("{imbalance} when it handled {}", requests.unwrap_or_default()))
        });
    }

    fn count(&mut self, probe: ProbeEvent) {
        let ProbeEvent::Proposed { shard, entry, .. } = probe else {
            self.has_lost_lease = true;
            return;
        };
        let Some(stamp) = entry.stamp else { return };
        let Some(gateway) = stamp.producer.gateway() else { return };
        if !self.proposed.insert((gateway, shard, stamp.sequence)) {
            return;
        }
        let operation = describe_operation(&entry.op);
        self.operations.push(format!("node {} to shard {shard} ({operation})", gateway.node));
        let references = self.references.entry((gateway, shard)).or_default();
        match entry.op {
            Op::SubscribeClean { filter, .. } => references.entry(filter).or_default().acquired += 1,
            Op::UnsubscribeClean { filter } => references.entry(filter).or_default().released += 1,
            Op::CleanBatch(changes) => {
                for change in changes {
                    match change {
                        CleanChange::Subscribe { filter, .. } => {
                            references.entry(filter).or_default().acquired += 1;
                        }
                        CleanChange::Unsubscribe { filter } => {
                            references.entry(filter).or_default().released += 1;
                        }
                    }
                }
            }
            _ => {}
        }
    }

    /// Compares each gateway's subscription reference counts with its clean sessions. Skips gateways that
    /// have an unanswered request.
    fn find_imbalance(&self, testbed: &Testbed) -> Option<String> {
        self.references.iter().filter(|_| !self.has_lost_lease).find_map(|((gateway, shard), references)| {
            let internals = testbed.nodes().find(|(id, _)| *id == gateway.node.0)?.1.internals();
            internals.answered_requests(*shard)?;
            let (_, filters) = internals.gateway_at(*shard).filter(|(current, _)| current == gateway)?;
            references.iter().find_map(|(filter, references)| {
                let subscribers = filters.iter().filter(|held| **held == filter).count();
                let imbalance = references.imbalance(*shard, filter.as_str(), subscribers)?;
                Some(format!("the gateway of node {} {imbalance}", gateway.node))
            })
        })
    }

    /// The suffix of the violation for a `packet` that `model` rejects, or for a rejected close.
    pub(super) fn explain_unexpected(
        &self,
        model: &ReferenceModel,
        conn: ConnId,
        packet: Option<&Packet>,
    ) -> String {
        let message = match packet {
            Some(Packet::Publish(publish)) => Some(MessageKey::new(&publish.topic, &publish.payload)),
            _ => None,
        };
        self.explain(model, conn, message.as_ref(), None)
    }

    /// The suffix of the violation for the first packet that `model` still owes to `conn`.
    pub(super) fn explain_missing(&self, model: &ReferenceModel, conn: ConnId, testbed: &Testbed) -> String {
        let node = testbed.nodes().find(|(_, node)| node.connected().iter().any(|it| it.conn == conn));
        let pending = node.map(|(id, node)| (id, node.outstanding_work())).filter(|(_, it)| !it.is_empty());
        let pending = pending.map(|(id, work)| format!("still pending at node {id}: {}", list(&work)));
        self.explain(model, conn, model.expected_message(conn).as_ref(), pending)
    }

    fn explain(
        &self,
        model: &ReferenceModel,
        conn: ConnId,
        message: Option<&MessageKey>,
        pending: Option<String>,
    ) -> String {
        let journal = &model.sessions.journal;
        let mut parts: Vec<String> = self.imbalance.iter().cloned().collect();
        if let Some(message) = message {
            parts.extend(journal.stale_will(message));
            parts.push(journal.history(message, model.client_id(conn)));
        } else {
            let requests = list(journal.requests());
            if !parts.iter().any(|part| part.ends_with(&requests)) {
                parts.push(format!("the broker was handling {requests}"));
            }
            if !self.operations.is_empty() {
                parts.push(format!("this caused the requests {}", list(&self.operations)));
            }
        }
        parts.extend(pending);
        format!("{CAUSE_SEPARATOR}{}", parts.join("; "))
    }
}

/// The wills in the most advanced replica of each shard, with their locations.
fn stored_wills(testbed: &Testbed) -> Vec<(MessageKey, String)> {
    let mut newest: BTreeMap<ShardId, (LogIndex, &ShardState)> = BTreeMap::new();
    for (_, node) in testbed.nodes() {
        node.internals().visit_replicas(&mut |replica| {
            if let StateView::Shard(state) = replica.state
                && newest.get(&replica.group).is_none_or(|(applied, _)| *applied < replica.applied)
            {
                newest.insert(replica.group, (replica.applied, state));
            }
        });
    }
    let records = newest.iter().flat_map(|(shard, (_, state))| state.sessions().map(move |it| (shard, it)));
    let wills = records.filter_map(|(shard, record)| {
        let message = &record.will.as_ref()?.message;
        let location = format!("shard {shard}'s record of the session '{}'", record.client_id);
        Some((MessageKey::new(message.topic.as_str(), &message.payload), location))
    });
    wills.collect()
}

fn list(items: &[String]) -> String {
    match items.split_at_checked(ITEMS_MAX) {
        Some((shown, rest)) if !rest.is_empty() => format!("{}, and {} more", shown.join(", "), rest.len()),
        _ if items.is_empty() => "no request".to_owned(),
        _ => items.join(", "),
    }
}

#[cfg(test)]
mod tests;
