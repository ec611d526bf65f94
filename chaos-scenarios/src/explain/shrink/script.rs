//! Converts the clients' random workloads into explicit steps.

use broker_core::internal::base::collect::CollectBTree as _;
use sim::history::{ClientIndex, ClosedBy, Connect, Disconnect, EventKind, History, Packet, Publish, Record};
use sim::scenario::{Action, PublishSpec, Scenario, Trigger};
use std::collections::BTreeSet;

/// Replaces each workload by the steps that it performed in `history`, a run of the scenario. Returns `None`
/// if no client has a workload. Automatic behaviour (reconnects and retransmissions) and deliberate protocol
/// violations are omitted.
pub(super) fn of(scenario: &Scenario, history: &History) -> Option<Scenario> {
    let with_workload: BTreeSet<ClientIndex> = (0..scenario.clients.len())
        .filter(|index| scenario.clients[*index].workload.is_some())
        .map(|index| ClientIndex(index as u32))
        .collect_btree();
    if with_workload.is_empty() {
        return None;
    }
    let mut scripted = scenario.clone();
    // Drop the existing explicit steps of clients with a workload: they are recreated from the history below.
    scripted.steps.retain(|step| !with_workload.contains(&step.client));
    let records = history.records.iter().take_while(|record| !matches!(record.kind, EventKind::Healed));
    let records: Vec<&Record> = records.collect();
    for number in with_workload {
        scripted.clients[number.index()].workload = None;
        let mut actor = ClientState::default();
        for record in records.iter().filter(|record| record.kind.client() == Some(number)) {
            if let Some(action) = actor.action_for(&record.kind) {
                scripted.step(Trigger::At(record.at), number, action);
            }
        }
    }
    scripted.steps.sort_by_key(|step| match step.when {
        Trigger::At(at) => Some(at),
        _ => None,
    });
    Some(scripted)
}

/// A client's connection state, tracked while its recorded history is converted to explicit steps.
#[derive(Default)]
struct ClientState {
    connections: u32,
    open: u32,
    /// Whether the client closed its connection deliberately, so that reconnecting needs an explicit step.
    left: bool,
    sent_disconnect: bool,
}

impl ClientState {
    fn action_for(&mut self, kind: &EventKind) -> Option<Action> {
        match kind {
            EventKind::Opened { .. } => {
                self.connections += 1;
                self.open += 1;
                None
            }
            EventKind::Closed { by, .. } => {
                self.open = self.open.saturating_sub(1);
                let dropped =
                    *by == ClosedBy::Client && !std::mem::take(&mut self.sent_disconnect) && self.open == 0;
                self.left |= dropped;
                dropped.then_some(Action::Drop)
            }
            EventKind::Sent { packet, .. } => self.sent(packet),
            _ => None,
        }
    }

    fn sent(&mut self, packet: &Packet) -> Option<Action> {
        match packet {
            Packet::Connect(Connect { clean_start, .. }) => {
                let is_scripted = self.connections > 1 && (std::mem::take(&mut self.left) || self.open > 1);
                is_scripted.then_some(Action::Connect { clean_start: Some(*clean_start), node: None })
            }
            Packet::Disconnect(disconnect) => {
                (self.left, self.sent_disconnect) = (true, true);
                Some(Action::Disconnect(Disconnect { ..*disconnect }))
            }
            Packet::Publish(publish) if !publish.dup => Some(Action::Publish(spec(publish))),
            Packet::Subscribe(subscribe) => Some(Action::Subscribe {
                filters: subscribe.filters.clone(),
                subscription_id: subscribe.subscription_id,
            }),
            Packet::Unsubscribe(unsubscribe) => Some(Action::Unsubscribe {
                filters: unsubscribe.filters.iter().map(ToString::to_string).collect(),
            }),
            _ => None,
        }
    }
}

fn spec(publish: &Publish) -> PublishSpec {
    let bytes = u32::try_from(publish.payload.len()).unwrap_or(u32::MAX);
    PublishSpec {
        retain: publish.retain,
        payload_bytes: (bytes > 0).then_some(bytes),
        expiry_s: publish.expiry_s,
        ..PublishSpec::new(&publish.topic, publish.qos)
    }
}
