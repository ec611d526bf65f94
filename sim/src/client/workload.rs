//! A client's random workload: operations drawn by weight, at random intervals.

use super::outbound::PENDING_MAX;
use super::request::{Request, RequestKind};
use super::{ClientContext, SimClient};
use crate::history::{ClosedBy, Disconnect, QoS, Version};
use crate::scenario::{OpWeights, ProtocolViolation, PublishSpec, Workload};
use broker_core::time::Instant;

/// A client's random workload, and the client's progress through it.
#[derive(Debug)]
pub(super) struct WorkloadState {
    load: Workload,
    next: Option<Instant>,
    begun: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WorkloadOperation {
    Publish(QoS),
    Retain,
    Clear,
    Subscribe,
    Unsubscribe,
    Disconnect,
    DisconnectWithWill,
    Drop,
    Takeover,
    Forget,
    Ping,
    Misdeed,
}

impl WorkloadState {
    pub(super) fn new(load: Workload) -> Self {
        WorkloadState { next: Some(load.from), load, begun: false }
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        self.next
    }
}

impl SimClient {
    /// Performs the next operation if it is due.
    pub(super) fn work(&mut self, cx: &mut ClientContext<'_>) {
        let Some(mut work) = self.work.take() else {
            return;
        };
        if work.next.is_some_and(|next| next <= cx.now()) {
            if work.begun {
                if let Some(operation) = self.draw(&work.load.weights) {
                    self.operate(cx, &work.load, operation);
                }
            } else {
                work.begun = true;
                for index in 0..usize::from(work.load.initial).min(work.load.subscriptions.len()) {
                    self.subscribe_to(cx, &work.load, index);
                }
            }
            let next = cx.now() + self.rng.millis(work.load.pause_ms);
            // A zero pause would keep simulated time from advancing.
            let next = next.max(Instant::from_nanos(cx.now().as_nanos() + 100_000));
            work.next = (next < work.load.until).then_some(next);
        }
        self.work = Some(work);
    }

    fn draw(&mut self, weights: &OpWeights) -> Option<WorkloadOperation> {
        let table = [
            (weights.publish_qos0, WorkloadOperation::Publish(QoS::AtMostOnce)),
            (weights.publish_qos1, WorkloadOperation::Publish(QoS::AtLeastOnce)),
            (weights.publish_qos2, WorkloadOperation::Publish(QoS::ExactlyOnce)),
            (weights.retain, WorkloadOperation::Retain),
            (weights.clear, WorkloadOperation::Clear),
            (weights.subscribe, WorkloadOperation::Subscribe),
            (weights.unsubscribe, WorkloadOperation::Unsubscribe),
            (weights.disconnect, WorkloadOperation::Disconnect),
            (weights.disconnect_with_will, WorkloadOperation::DisconnectWithWill),
            (weights.drop, WorkloadOperation::Drop),
            (weights.takeover, WorkloadOperation::Takeover),
            (weights.forget, WorkloadOperation::Forget),
            (weights.ping, WorkloadOperation::Ping),
            (weights.violation, WorkloadOperation::Misdeed),
        ];
        let index = self.rng.weighted(&table.map(|(weight, _)| weight))?;
        Some(table[index].1)
    }

    fn operate(&mut self, cx: &mut ClientContext<'_>, load: &Workload, operation: WorkloadOperation) {
        match operation {
            WorkloadOperation::Publish(qos) => self.publish_random(cx, load, qos, false),
            WorkloadOperation::Retain => {
                let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][self.rng.index(3)];
                self.publish_random(cx, load, qos, true);
            }
            WorkloadOperation::Clear => {
                if let Some(topic) = self.pick_topic(load) {
                    let spec = PublishSpec::new(&topic, QoS::AtLeastOnce).retained();
                    self.publish(cx, &PublishSpec { payload_bytes: None, ..spec }, None);
                }
            }
            WorkloadOperation::Subscribe => {
                if !load.subscriptions.is_empty() {
                    let index = self.rng.index(load.subscriptions.len());
                    self.subscribe_to(cx, load, index);
                }
            }
            WorkloadOperation::Unsubscribe => {
                if !load.subscriptions.is_empty() {
                    let index = self.rng.index(load.subscriptions.len());
                    let filters = vec![load.subscriptions[index].filter.clone()];
                    self.request(cx, Request { kind: RequestKind::Unsubscribe { filters }, step: None });
                }
            }
            WorkloadOperation::Disconnect => {
                let session_expiry_s = self.pick_expiry(cx);
                self.disconnect_and_reconnect(cx, Some(Disconnect { reason: 0, session_expiry_s }));
            }
            WorkloadOperation::DisconnectWithWill => {
                let reason = if self.spec.version == Version::V5 { 0x04 } else { 0 };
                self.disconnect_and_reconnect(cx, Some(Disconnect { reason, session_expiry_s: None }));
            }
            WorkloadOperation::Drop => self.disconnect_and_reconnect(cx, None),
            WorkloadOperation::Takeover => {
                self.wants_connection = true;
                self.connect(cx, None, None, None);
            }
            WorkloadOperation::Forget => {
                if self.connection.is_some() {
                    self.close(cx, false, ClosedBy::Client);
                }
                cx.store.must_start_clean = true;
                self.wants_connection = true;
                self.reconnect_at.get_or_insert(cx.now());
            }
            WorkloadOperation::Ping => self.ping(cx),
            WorkloadOperation::Misdeed => {
                let violation = self.pick_violation();
                self.misbehave(cx, &violation);
            }
        }
    }

    fn publish_random(&mut self, cx: &mut ClientContext<'_>, load: &Workload, qos: QoS, retain: bool) {
        let is_refused = match self.library {
            Some(library) => self.connection.is_none() && !library.buffers_qos[qos as usize],
            None => self.pending.len() >= PENDING_MAX,
        };
        if is_refused {
            return self.record_reading(cx, None, qos);
        }
        let Some(topic) = self.pick_topic(load) else {
            return;
        };
        let bytes = u32::try_from(self.rng.span(load.payload_bytes)).unwrap_or(u32::MAX);
        let expires = self.rng.percent(load.expiry_percent);
        let expiry_s = if expires { u32::try_from(self.rng.span(load.expiry_s)).ok() } else { None };
        let spec =
            PublishSpec { retain, payload_bytes: Some(bytes), expiry_s, ..PublishSpec::new(&topic, qos) };
        self.publish(cx, &spec, None);
    }

    fn subscribe_to(&mut self, cx: &mut ClientContext<'_>, load: &Workload, index: usize) {
        let id = u32::try_from(index + 1).ok().filter(|_| load.subscription_ids);
        let kind = RequestKind::subscribe(self.spec.version, &load.subscriptions[index..=index], id);
        self.request(cx, Request { kind, step: None });
    }

    fn disconnect_and_reconnect(&mut self, cx: &mut ClientContext<'_>, disconnect: Option<Disconnect>) {
        if self.connection.is_none() {
            return;
        }
        self.disconnect(cx, disconnect);
        self.wants_connection = true;
        self.reconnect_at = Some(cx.now() + self.backoff());
    }

    /// Draws the optional Session Expiry Interval of a DISCONNECT. Only a session that already
    /// outlives its connection may get a new lifetime. \[MQTT-3.14.2-2\]
    /// A measured run keeps the lifetime, because an ended session would count as the broker's loss.
    fn pick_expiry(&mut self, cx: &ClientContext<'_>) -> Option<u32> {
        let is_measured = cx.traffic.readings.is_some();
        let may_change = self.spec.version == Version::V5 && self.spec.keeps_session() && !is_measured;
        (may_change && self.rng.percent(20)).then(|| [0, 2, 3_600, u32::MAX][self.rng.index(4)])
    }

    fn pick_topic(&mut self, load: &Workload) -> Option<String> {
        if load.topics.is_empty() {
            return None;
        }
        let index = self.rng.index(load.topics.len());
        Some(load.topics[index].clone())
    }

    fn pick_violation(&mut self) -> ProtocolViolation {
        match self.rng.below(6) {
            0 => ProtocolViolation::RandomBytes { count: 1 + self.rng.below(40) as u16 },
            1 => ProtocolViolation::HalfPacket,
            2 => ProtocolViolation::SecondConnect,
            3 => ProtocolViolation::StrayAcks,
            4 => ProtocolViolation::WildcardTopic,
            _ => ProtocolViolation::Bytes(vec![0x30, 0xff, 0xff, 0xff, 0xff, 0x01]),
        }
    }
}
