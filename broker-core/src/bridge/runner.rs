//! The state machine of one bridge on one node.
//!
//! ```text
//!   standby ──elected──► attach and subscribe ──► dial, CONNECT ──CONNACK──► verify the epoch ──► relay
//!      ▲                                            ▲        │                                      │
//!      │                                            └backoff─┘                                      │
//!      └──────────────────────────────── either connection ends ────────────────────────────────────┘
//! ```
//!
//! Verifying the local epoch after the remote CONNACK makes both brokers see the runners in the same order.
//! Otherwise a suspended runner could take the remote session back, and repeat a completed QoS 2 message.

use super::backoff::Backoff;
use super::config::{BridgeConfig, BridgeProtocol};
use super::context::BridgeContext;
use super::dead_letter_writer::DeadLetterWriter;
use super::election::{BridgeElection, ElectionDecision, home_shard};
use super::local::LocalConnection;
use super::poison_messages::PoisonMessageTracker;
use super::port::{SocketCommand, SocketEvent, SocketId};
use super::relay::RelayEndpoints;
use super::remote::{ReceivedPacket, RemoteConnection, describe, quote, sets_bridge_flag};
use super::retained_buffer::RetainedBuffer;
use super::retained_repair::RetainedRepair;
use super::stage::{BridgeStage, Failure, OwnershipVerification, RelayState};
use super::status::{BridgeCounters, BridgeState, BridgeStatus};
use super::warnings::BridgeWarnings;
use crate::admin::AdminError;
use crate::api::Output;
use crate::architecture::admin::AdminStepResult;
use crate::base::rng::Rng;
use crate::base::time::{Duration, Instant};
use crate::codec::packet::Publish;
use crate::codec::{Packet, ReasonCode};
use crate::event::{DropReason, Event};
use crate::gateway::ClientHandle;
use crate::ids::{ConnId, PacketId};
use crate::message::BRIDGE_ID_PREFIX;
use crate::topic::TopicFilter;
use bytestring::ByteString;

/// Upper bound on the time from dialling to CONNACK, and on the time for verifying the epoch.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before a node competes again for a session that it has lost or was refused.
const REELECTION_DELAY: Duration = Duration::from_millis(500);

/// A connection that has lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// Minimum time for which a bridge keeps forwarding in one direction before it reconnects, after a message in
/// the other direction was temporarily refused.
const REFUSAL_DELAY_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct BridgeRunner {
    /// Identifies the version of the bridge's configuration. A new key restarts the bridge.
    pub(super) key: usize,
    pub(super) config: BridgeConfig,
    /// The client identifier of the local session.
    pub(super) session: ByteString,
    election: BridgeElection,
    backoff: Backoff,
    local: Option<LocalConnection>,
    /// Exists only while `local` is ready.
    remote: Option<(RemoteConnection, BridgeStage)>,
    retained: RetainedBuffer,
    repair: RetainedRepair,
    /// The index of the remote address at which the bridge's session is known to have all its subscriptions.
    subscribed_at: Option<usize>,
    /// Whether the outgoing queue has drained since the retained messages were last queued, so that they must
    /// be queued again if the remote broker loses its data.
    has_sent_retained: bool,
    /// The address of the last accepted CONNECT.
    connected_to: Option<usize>,
    /// When the last stable connection was last known to work. Earlier messages have reached the remote
    /// broker or are queued. `None` if another node may have run the bridge since.
    confirmed_at: Option<Instant>,
    isolation: PoisonMessageTracker,
    dead_letters: DeadLetterWriter,
    /// The exchange whose acknowledgement the remote broker has withheld, and a description. Kept on
    /// reconnect.
    stall: Option<(PacketId, String)>,
    warnings: BridgeWarnings,
    counters: BridgeCounters,
    error: Option<String>,
}

impl BridgeRunner {
    pub(super) fn new(key: usize, config: BridgeConfig, rng: Rng) -> Self {
        assert!(!config.addresses.is_empty(), "a bridge needs an address");
        BridgeRunner {
            key,
            session: format!("{BRIDGE_ID_PREFIX}{}", config.name).into(),
            config,
            election: BridgeElection::starting_at(Instant::ZERO),
            backoff: Backoff::new(rng),
            local: None,
            remote: None,
            retained: RetainedBuffer::default(),
            repair: RetainedRepair::default(),
            subscribed_at: None,
            has_sent_retained: false,
            connected_to: None,
            confirmed_at: None,
            isolation: PoisonMessageTracker::default(),
            dead_letters: DeadLetterWriter::default(),
            stall: None,
            warnings: BridgeWarnings::default(),
            counters: BridgeCounters::default(),
            error: None,
        }
    }

    /// Closes both connections. Returns true if this node was running the bridge.
    pub(super) fn stop(&mut self, cx: &mut BridgeContext<'_>) -> bool {
        cx.shared
            .commands
            .extend(self.remote.take().map(|(remote, _)| (remote.socket, SocketCommand::Close)));
        self.close_local(cx)
    }

    /// Returns false if there is no local connection.
    fn close_local(&mut self, cx: &mut BridgeContext<'_>) -> bool {
        let Some(mut local) = self.local.take() else { return false };
        self.dead_letters.on_local_closed();
        local.publish_status(self.config.local_status_topic.as_ref(), false);
        local.close(cx);
        true
    }

    /// Continues the work of `old`, which has the same name and an earlier configuration.
    pub(super) fn continue_from(&mut self, mut old: BridgeRunner, cx: &mut BridgeContext<'_>) {
        if old.stop(cx) {
            self.take_over(old.config.outgoing.iter().map(|rule| rule.filter().clone()).collect(), cx);
        }
        (self.counters, self.retained, self.repair) = (old.counters, old.retained, old.repair);
        (self.has_sent_retained, self.dead_letters) = (old.has_sent_retained, old.dead_letters);
    }

    pub(super) fn has_conn(&self, conn: ConnId) -> bool {
        self.local.as_ref().is_some_and(|local| local.conn == conn)
    }

    pub(super) fn has_socket(&self, socket: SocketId) -> bool {
        self.remote.as_ref().is_some_and(|(remote, _)| remote.socket == socket)
    }

    /// Handles an output of the gateway for the local connection.
    pub(super) fn on_output(&mut self, output: Output, cx: &mut BridgeContext<'_>) {
        let Some(local) = &mut self.local else { return };
        let result = match output {
            Output::SendClient { bytes, .. } => {
                local.on_bytes(bytes);
                self.forward(cx)
            }
            Output::ReadClient { on, .. } => return local.is_writable = on,
            Output::CloseClient { .. } => Err(Failure::Local("the local session was closed".to_owned())),
            // Ignore the gateway's events for this connection, because the bridge emits its own.
            _ => return,
        };
        result.unwrap_or_else(|failure| self.fail(failure, cx));
    }

    pub(super) fn on_socket_event(&mut self, event: SocketEvent, cx: &mut BridgeContext<'_>) {
        let Some((remote, stage)) = &mut self.remote else { return };
        let result = match event {
            SocketEvent::Connected(password) => {
                if let BridgeStage::Dialling { until } = *stage {
                    *stage = BridgeStage::AwaitingConnAck { until };
                }
                return remote.send_connect(&self.config, password, cx);
            }
            SocketEvent::Sent(bytes) => return remote.on_written(bytes, cx.now),
            SocketEvent::Received(bytes) => {
                remote.on_bytes(bytes, cx.now);
                if matches!(stage, BridgeStage::AwaitingConnAck { .. }) {
                    self.read_connack(cx)
                } else {
                    self.forward(cx)
                }
            }
            SocketEvent::Closed(reason) if matches!(stage, BridgeStage::AwaitingConnAck { .. }) => {
                let remedy = "it may need other settings for `tls`, `protocol` or `try_private`";
                Err(Failure::Remote(format!("no CONNACK: {reason}; {remedy}")))
            }
            SocketEvent::Closed(reason) => Err(Failure::Closed(match stage {
                BridgeStage::Relaying(relaying) => relaying.explain_close(reason, remote.version),
                _ => reason,
            })),
        };
        result.unwrap_or_else(|failure| self.fail(failure, cx));
    }

    /// Handles a shard's response, if it belongs to this bridge.
    pub(super) fn on_response(
        &mut self,
        number: u64,
        response: &Result<AdminStepResult, AdminError>,
        cx: &mut BridgeContext<'_>,
    ) {
        if let Some(local) = &mut self.local {
            self.dead_letters.on_response(&self.config.name, number, response, local, cx);
        }
        if let Some((_, BridgeStage::Verifying { verification, .. })) = &mut self.remote {
            verification.on_response(number, response).unwrap_or_else(|failure| self.fail(failure, cx));
        }
    }

    /// Handles due timers, and flushes both connections.
    pub(super) fn advance(&mut self, cx: &mut BridgeContext<'_>) {
        self.poll_remote(cx).unwrap_or_else(|failure| self.fail(failure, cx));
        self.warnings.expire(cx.now);
        self.counters.dropped += std::mem::take(&mut self.dead_letters.uncounted);
        let is_forwarding = self.state() == BridgeState::Connected;
        let Some(local) = &mut self.local else { return self.poll_election(cx) };
        local.publish_status(self.config.local_status_topic.as_ref(), is_forwarding);
        self.dead_letters.submit(&self.config.name, local, cx);
        if local.is_ready && self.remote.is_none() && cx.now >= self.backoff.retry_at {
            let remote =
                RemoteConnection::dial(&self.config, self.key, self.backoff.address(&self.config), cx);
            let until = cx.now + remote.timeout().min(HANDSHAKE_TIMEOUT);
            self.remote = Some((remote, BridgeStage::Dialling { until }));
        }
        let mut is_congested = false;
        if let Some((remote, stage)) = &mut self.remote {
            remote.flush(local.is_writable && !matches!(stage, BridgeStage::Verifying { .. }), cx);
            is_congested = remote.is_congested();
            if let BridgeStage::Relaying(relaying) = stage {
                is_congested |= relaying.outgoing.is_congested();
                marker!(BridgeCongested, if is_congested);
                if !relaying.is_window_widened
                    && self.isolation.needs_more_messages(relaying.outgoing.waiting(), cx.now)
                {
                    relaying.is_window_widened = true;
                    cx.dirty_gateway()
                        .client(local.conn)
                        .iter_mut()
                        .for_each(ClientHandle::widen_bridge_window);
                }
            }
        }
        local.flush(is_congested, cx);
    }

    /// The time of the next [`BridgeRunner::advance`], unless an event comes first.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match (&self.local, &self.remote) {
            (None, _) => Some(self.election.poll_at),
            (Some(local), None) => local.is_ready.then_some(self.backoff.retry_at),
            (_, Some((_, BridgeStage::Dialling { until } | BridgeStage::AwaitingConnAck { until })))
            | (_, Some((_, BridgeStage::Verifying { until, .. }))) => Some(*until),
            (_, Some((remote, BridgeStage::Relaying(relaying)))) => [
                Some(remote.deadline()),
                relaying.restart_at,
                relaying.outgoing.resume_at,
                relaying.outgoing.postponed.deadline(),
                relaying.subscriptions.retry_at,
                self.repair.deadline(),
            ]
            .into_iter()
            .flatten()
            .min(),
        }
    }

    /// The bridge's status, without the counts of queued messages and dead letters.
    pub(super) fn status(&self) -> BridgeStatus {
        let is_relaying = matches!(self.remote, Some((_, BridgeStage::Relaying(_))));
        BridgeStatus {
            name: self.config.name.clone(),
            state: self.state(),
            address: Some(self.address()),
            error: self.error.clone().or_else(|| self.blockage()),
            warnings: if is_relaying { self.warnings.to_vec() } else { Vec::new() },
            counters: self.counters,
            ..BridgeStatus::default()
        }
    }

    fn state(&self) -> BridgeState {
        match &self.remote {
            Some((_, BridgeStage::Relaying(relaying)))
                if relaying.restart_at.is_some()
                    || relaying.subscriptions.refusal().is_some()
                    || relaying.outgoing.postponed.reason().is_some()
                    || self.stall.is_some()
                    || self.isolation.suspected_topic().is_some() =>
            {
                BridgeState::Degraded
            }
            Some((_, BridgeStage::Relaying(relaying))) if relaying.is_established => BridgeState::Connected,
            _ if self.local.as_ref().is_some_and(|local| local.is_ready) => BridgeState::Connecting,
            _ => BridgeState::Standby,
        }
    }

    /// Describes the outgoing message that blocks the queue, because the remote broker does not accept it.
    fn blockage(&self) -> Option<String> {
        if let Some((_, BridgeStage::Relaying(relaying))) = &self.remote
            && let Some(reason) = relaying.outgoing.postponed.reason()
        {
            return Some(format!(
                "a message cannot be forwarded ({reason}), and waits because there is no space for a dead \
                 letter; remove the cause, or see `quorate bridges dead-letters {}`",
                self.config.name
            ));
        }
        self.stall.as_ref().map(|(_, problem)| problem.clone()).or_else(|| {
            Some(format!(
                "the remote broker closes the connection on a message on {}; the message is dead-lettered \
                 once a later one is accepted",
                quote(self.isolation.suspected_topic()?)
            ))
        })
    }

    fn address(&self) -> String {
        self.config.addresses[self.backoff.address(&self.config)].clone()
    }

    fn poll_election(&mut self, cx: &mut BridgeContext<'_>) {
        match self.election.poll(&self.session, &self.config.outgoing, cx) {
            ElectionDecision::Wait => {}
            ElectionDecision::TakeOver => self.take_over(Vec::new(), cx),
            ElectionDecision::StandBy(reason) => self.error = Some(reason),
            ElectionDecision::RunsElsewhere => {
                (self.error, self.retained, self.repair, self.subscribed_at) = Default::default();
                (self.isolation, self.stall, self.dead_letters, self.warnings) = Default::default();
                self.confirmed_at = None;
            }
        }
    }

    /// Starts running the bridge by attaching to its session. Without a replica of the session's shard, this
    /// node knows the session's filters only from `former` and from polling the other members.
    fn take_over(&mut self, mut former: Vec<TopicFilter>, cx: &mut BridgeContext<'_>) {
        marker!(BridgeTakingOver);
        let members = cx.shared.members.get_mut(&self.session).expect("the bridge is configured");
        former.extend(members.on_takeover());
        let mut local = LocalConnection::open(&self.session, &self.config, cx);
        if home_shard(cx.routing, &self.session).is_none() {
            local.remove_obsolete(&former, &self.config.outgoing);
        }
        self.local = Some(local);
    }

    fn poll_remote(&mut self, cx: &mut BridgeContext<'_>) -> Result<(), Failure> {
        let (Some(local), Some((remote, stage))) = (&self.local, &mut self.remote) else { return Ok(()) };
        match stage {
            BridgeStage::Dialling { until } | BridgeStage::AwaitingConnAck { until } if cx.now >= *until => {
                return Err(Failure::Remote("timed out while connecting".to_owned()));
            }
            BridgeStage::Verifying { verification, .. } if verification.is_complete() => {
                *stage = BridgeStage::Relaying(Box::new(RelayState::start(
                    &self.config,
                    verification,
                    self.subscribed_at.is_some(),
                    local,
                    remote,
                    cx,
                )?));
                self.isolation.on_connected();
            }
            BridgeStage::Verifying { until, .. } if cx.now >= *until => {
                return Err(Failure::from(&AdminError::Undecided));
            }
            BridgeStage::Dialling { .. }
            | BridgeStage::AwaitingConnAck { .. }
            | BridgeStage::Verifying { .. } => return Ok(()),
            BridgeStage::Relaying(relaying) => {
                remote.check_liveness(cx).map_err(Failure::Remote)?;
                relaying.subscriptions.retry(&self.config.incoming, remote, cx.now);
            }
        }
        self.forward(cx)?;
        self.check_refusals(cx)
    }

    fn read_connack(&mut self, cx: &mut BridgeContext<'_>) -> Result<(), Failure> {
        let (Some(local), Some((remote, stage))) = (&mut self.local, &mut self.remote) else { return Ok(()) };
        let connack = match remote.next_packet().map_err(Failure::Remote)? {
            None => return Ok(()),
            Some(ReceivedPacket::Packet(Packet::ConnAck(connack))) => connack,
            Some(ReceivedPacket::Disconnect { reason, .. }) => return Err(Failure::Remote(reason)),
            Some(_) => {
                return Err(Failure::Remote("the remote broker did not begin with CONNACK".to_owned()));
            }
        };
        if connack.reason == ReasonCode::UnsupportedProtocolVersion && sets_bridge_flag(&self.config) {
            self.config.try_private = false;
            return Err(Failure::Remote(
                "the remote broker refused `try_private`; retrying without it".to_owned(),
            ));
        }
        if connack.reason.is_error() {
            let reason = describe(connack.reason, connack.properties.reason_string);
            return Err(Failure::Remote(format!("the remote broker refused the connection: {reason}")));
        }
        if let Some(seconds @ 1..) = connack.properties.server_keep_alive_s {
            remote.keep_alive = remote.keep_alive.min(Duration::from_secs(seconds.into()));
        }
        // A broker that has lost the session has probably lost its retained messages too. MQTT 3.1 has no
        // Session Present.
        let expects_session = !self.config.clean_start && self.config.protocol != BridgeProtocol::V31;
        if expects_session
            && !connack.session_present
            && self.config.retain
            && std::mem::take(&mut self.has_sent_retained)
        {
            local.requeue_retained(&self.config.outgoing);
        }
        self.confirmed_at.take_if(|_| expects_session && !connack.session_present);
        let address = self.backoff.address(&self.config);
        let had_session = expects_session && self.connected_to.replace(address) == Some(address);
        self.warnings.on_connack(&self.config, &connack, had_session, cx.now);
        self.subscribed_at.take_if(|subscribed| !connack.session_present || *subscribed != address);
        let verification = OwnershipVerification::start(&self.config, connack, local, cx)
            .map_err(|error| Failure::from(&error))?;
        *stage = BridgeStage::Verifying { until: cx.now + HANDSHAKE_TIMEOUT, verification };
        Ok(())
    }

    /// Handles the packets that have arrived on both connections.
    fn forward(&mut self, cx: &mut BridgeContext<'_>) -> Result<(), Failure> {
        let Some(local) = &mut self.local else { return Ok(()) };
        local.update_setup(&self.session, &self.config, cx);
        if cx.gateway.conns.fencing_token(local.conn).is_some_and(|it| self.retained.on_attached(it)) {
            (self.repair, self.confirmed_at) = (RetainedRepair::default(), None);
        }
        let Some((remote, BridgeStage::Relaying(relaying))) = &mut self.remote else {
            // The gateway's send window stays closed until the relay starts, so only QoS 0 messages arrive.
            while let Some(packet) = local.next_packet().map_err(Failure::Local)? {
                if let Packet::Publish(publish @ Publish { retain: true, .. }) = packet {
                    self.repair.record(&publish, local.conn, cx);
                    self.retained.insert(publish, cx.gateway.wall());
                }
            }
            return Ok(());
        };
        let mut last_drop = None;
        let mut ends = RelayEndpoints {
            now: cx.now,
            system_time: cx.gateway.system_time(),
            confirmed_at: self.confirmed_at,
            config: &self.config,
            limits: cx.gateway.limits(),
            refuses_control_characters: cx.gateway.refuses_control_characters(),
            local,
            remote,
            counters: &mut self.counters,
            warnings: &mut self.warnings,
            isolation: &mut self.isolation,
            dead_letters: &mut self.dead_letters,
            stall: &mut self.stall,
            last_drop: &mut last_drop,
        };
        let result = relaying.forward(&mut ends, &mut self.retained, &mut self.repair, cx);
        self.has_sent_retained |= relaying.backlog.is_empty();
        for (topic, payload) in relaying.expired.drain(..) {
            let client_id = Some(self.session.clone());
            cx.dirty_gateway().event(Event::Dropped {
                client_id,
                topic,
                payload,
                reason: DropReason::Expired,
            });
        }
        if let Some((topic, reason)) = last_drop {
            cx.dirty_gateway().record(Event::BridgeDropped {
                bridge: self.config.name.clone(),
                topic,
                reason,
            });
        }
        result
    }

    /// Reports a new refusal or an established connection, and restarts the relay if a refusal requires it.
    fn check_refusals(&mut self, cx: &mut BridgeContext<'_>) -> Result<(), Failure> {
        let Some((_, BridgeStage::Relaying(relaying))) = &mut self.remote else { return Ok(()) };
        let local_refusal = self.local.as_ref().and_then(|local| local.refusal.as_ref());
        let needs_restart = relaying.refusal().or(local_refusal).cloned();
        if let Some(refusal) = &needs_restart {
            marker!(BridgeRefused, if relaying.restart_at.is_none());
            let delay = self.backoff.delay(&self.config).max(REFUSAL_DELAY_MIN);
            if cx.now >= *relaying.restart_at.get_or_insert(cx.now + delay) {
                return Err(Failure::Remote(refusal.clone()));
            }
        }
        if let Some(refusal) = needs_restart.as_ref().or(relaying.subscriptions.refusal()) {
            if self.error.as_ref() != Some(refusal) {
                let refusal = refusal.clone();
                self.report(refusal, cx);
            }
        } else if relaying.subscriptions.are_answered() {
            self.error = None;
            if std::mem::replace(&mut relaying.is_established, true) {
                return Ok(());
            }
            self.counters.connects += 1;
            self.subscribed_at = Some(self.backoff.address(&self.config));
            let (bridge, address) = (self.config.name.clone(), self.address());
            cx.dirty_gateway().record(Event::BridgeConnected { bridge, address });
        }
        Ok(())
    }

    fn fail(&mut self, failure: Failure, cx: &mut BridgeContext<'_>) {
        let is_local = matches!(failure, Failure::Local(_))
            || self.local.as_ref().is_some_and(|local| local.refusal.is_some());
        let mut reelection_at = is_local.then_some(cx.now + REELECTION_DELAY);
        if let Some((_, BridgeStage::Relaying(relaying))) = &self.remote {
            let sent: Vec<_> = relaying.outgoing.in_flight.publishes().collect();
            match failure {
                Failure::Closed(_) => self.isolation.on_closed(&sent, false, cx.now),
                Failure::Stalled(_) => self.isolation.on_closed(&sent, true, cx.now),
                Failure::Remote(_) => self.isolation.on_network_failure(),
                Failure::Local(_) => {}
            }
        }
        let (Failure::Local(reason)
        | Failure::Remote(reason)
        | Failure::Closed(reason)
        | Failure::Stalled(reason)) = failure;
        if cx.gateway.admission.accepts_bridges() {
            self.report(reason, cx);
        }
        if let Some((remote, stage)) = self.remote.take() {
            // Close without DISCONNECT, so that the remote broker publishes the will message on
            // `status_topic`.
            cx.shared.commands.push((remote.socket, SocketCommand::Close));
            // An unanswered CONNECT may have created a new remote session, which has no subscriptions.
            self.subscribed_at.take_if(|_| is_local || matches!(stage, BridgeStage::AwaitingConnAck { .. }));
            let mut was_stable = false;
            if let BridgeStage::Relaying(relaying) = &stage {
                let healthy_until = relaying.restart_at.map_or(cx.now, |_| relaying.since);
                was_stable = healthy_until >= relaying.since + STABLE_AFTER;
                if was_stable && relaying.is_established {
                    self.confirmed_at = Some(remote.received_at);
                }
                // Reopen the local connection too, because only then does the gateway retransmit messages.
                reelection_at.get_or_insert(cx.now);
            }
            if matches!(stage, BridgeStage::Relaying(_)) && self.isolation.is_collecting_strikes() {
                self.backoff.retry_soon(&self.config, cx.now);
            } else {
                self.backoff.on_failure(&self.config, was_stable, cx.now);
            }
        }
        if let Some(at) = reelection_at {
            self.election = BridgeElection::starting_at(at);
            self.close_local(cx);
        }
    }

    fn report(&mut self, reason: String, cx: &mut BridgeContext<'_>) {
        self.error = Some(reason.clone());
        let (bridge, address) = (self.config.name.clone(), self.address());
        cx.dirty_gateway().record(Event::BridgeFailed { bridge, address, reason });
    }
}
