//! Recognizes the retained messages that another broker's bridge sends again on each connection.
//!
//! mosquitto sends a SUBSCRIBE or UNSUBSCRIBE for each of its bridge's topics, and then a copy of every
//! retained message that it forwards, including those that came from this site.

use super::bridge_state::InboundBridgeState;
use crate::auth::is_bridge_state_of;
use crate::base::ids::ConnId;
use crate::base::time::{Duration, Instant};
use crate::codec::ReasonCode;
use crate::codec::packet::Publish;
use crate::gateway::Gateway;
use crate::gateway::client::ClientHandle;
use crate::message::copy_detector::{RetainedCopyDetector, RetainedCopyTiming};
use crate::message::marks::ResendReason;
use crate::topic::{TopicFilter, TopicName};
use std::collections::BTreeMap;
use xxhash_rust::xxh64::xxh64;

/// Further subscriptions of a connection do not count as two-way.
const FILTERS_MAX: usize = 1_000;

/// The age from which a connection is assumed to have exchanged the retained messages of both sites.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// The time that a committed message is assumed to need from its shard to a connection.
const TRANSIT: Duration = Duration::from_secs(2);

/// The reasons for a close after which messages may have been waiting in their shards for longer.
const NODE_UNAVAILABLE: [ReasonCode; 3] =
    [ReasonCode::ServerBusy, ReasonCode::ServerShuttingDown, ReasonCode::UseAnotherServer];

/// The number of bridges whose last activity a gateway remembers.
const BRIDGES_MAX: usize = 1_000;

impl ClientHandle<'_> {
    /// Handles a SUBSCRIBE with these `filters`, or an UNSUBSCRIBE, if the client is such a bridge.
    pub(super) fn expect_copies(&mut self, filters: &mut dyn Iterator<Item = &TopicFilter>) {
        // Quorate's bridges identify themselves in MQTT 5.0, and send no copies to a session that exists.
        if self.conn.is_peer || self.conn.bridge.is_some() {
            return;
        }
        let (has_flag, now) = (self.conn.dialect.is_bridge, self.shared.turn.now);
        let Some(connected) = self.conn.connected_mut() else { return };
        // MQTT 5.0 has no bridge flag, so only the topic of its will message identifies a bridge.
        let will = connected.will.as_deref();
        if !has_flag && !will.is_some_and(|topic| is_bridge_state_of(&connected.client_id, topic)) {
            return;
        }
        let confirmed_at = self.shared.bridges_active_at.get(&hash(&connected.client_id)).copied();
        let copies = connected.cold.bridge_copies.get_or_insert_with(|| {
            let mut detector = RetainedCopyDetector::with_repetitions();
            detector.expect(&TopicFilter::parse(&"#".into()).expect("the filter is valid"), now);
            Box::new(InboundBridgeState { detector, subscribed: Vec::new(), confirmed_at, received: 0 })
        });
        copies.subscribed.extend(filters.take(FILTERS_MAX - copies.subscribed.len()).cloned());
    }

    /// Records that the connection works, if the client is such a bridge.
    pub(super) fn note_bridge_activity(&mut self) {
        let (now, known) = (self.shared.turn.now, &mut self.shared.bridges_active_at);
        if let Some(connected) = self.conn.connected().filter(|it| it.cold.bridge_copies.is_some())
            && now >= self.conn.counters.since + STABLE_AFTER
        {
            confirm(known, &connected.client_id, now);
        }
    }

    /// Called after a PUBACK or PUBCOMP.
    #[inline]
    pub(super) fn note_bridge_receipt(&mut self) {
        let sent = self.conn.counters.messages_sent;
        if let Some(connected) = self.conn.connected_mut()
            && connected.cold.bridge_copies.is_some()
            && connected.in_flight() == 0
            && let Some(copies) = &mut connected.cold.bridge_copies
        {
            copies.received = sent;
        }
    }

    /// Marks `publish` if it is a copy. Call this only for a connection that has [`InboundBridgeState`].
    #[cold]
    pub(super) fn mark_copy(&mut self, topic: &TopicName, publish: &mut Publish) {
        self.note_bridge_activity();
        let now = self.shared.turn.now;
        let connected = self.connected();
        let is_pipelined = connected.unacknowledged > 0;
        // The bridge announces its own state on the topic of its will message.
        let is_own_state = connected.will.as_deref() == Some(topic);
        let Some(copies) = connected.cold.bridge_copies.as_mut().filter(|_| !is_own_state) else { return };
        let resent = match copies.detector.on_publish(topic.as_str(), publish, is_pipelined, now) {
            None => return,
            Some(RetainedCopyTiming::Repeated(repetition)) => {
                return repetition.mark(&mut publish.properties);
            }
            Some(RetainedCopyTiming::Late) => ResendReason::Possibly,
            Some(RetainedCopyTiming::InBurst)
                if copies.subscribed.iter().any(|filter| filter.matches(topic)) =>
            {
                ResendReason::echo(copies.confirmed_at, now)
            }
            Some(RetainedCopyTiming::InBurst) => ResendReason::Copy,
        };
        resent.mark(&mut publish.properties);
    }
}

impl Gateway {
    /// Records that a bridge has missed no write before its close, if it has acknowledged every message.
    pub(in crate::gateway) fn note_bridge_close(&mut self, id: ConnId, reason: ReasonCode) {
        let Some(conn) = self.conns.get(id) else { return };
        let at = self.shared.turn.now.saturating_sub(TRANSIT);
        if let Some(connected) = conn.established()
            && let Some(copies) = &connected.cold.bridge_copies
            && copies.received == conn.counters.messages_sent
            && !NODE_UNAVAILABLE.contains(&reason)
            && at > conn.counters.since
        {
            confirm(&mut self.shared.bridges_active_at, &connected.client_id, at);
        }
    }
}

fn confirm(known: &mut BTreeMap<u64, Instant>, client_id: &str, at: Instant) {
    known.entry(hash(client_id)).and_modify(|earlier| *earlier = at.max(*earlier)).or_insert(at);
    if known.len() > BRIDGES_MAX {
        known.pop_first();
    }
}

fn hash(client_id: &str) -> u64 {
    xxh64(client_id.as_bytes(), 0)
}
