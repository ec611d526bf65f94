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
use super::config::BridgeConfig;
use super::context::Context;
use super::election::{Decision, Election};
use super::local::Local;
use super::port::{SocketCommand, SocketEvent, SocketId};
use super::relay::{Endpoints, Relay};
use super::remote::{Remote, describe, sets_bridge_flag};
use super::retained_buffer::RetainedBuffer;
use super::status::{BridgeCounters, BridgeState, BridgeStatus};
use super::subscriptions::Subscriptions;
use crate::admin::AdminError;
use crate::api::Output;
use crate::architecture::admin::{Request, Response};
use crate::base::rng::Rng;
use crate::base::time::{Duration, Instant};
use crate::codec::packet::{ConnAck, Publish};
use crate::codec::{Packet, ReasonCode};
use crate::event::Event;
use crate::ids::ConnId;
use crate::message::BRIDGE_ID_PREFIX;
use crate::shard::admin::{AdminOp, AdminVerdict};
use crate::shard::{Op, Verdict};
use bytestring::ByteString;

/// Upper bound on the time from dialling to CONNACK, and on the time for verifying the epoch.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before a node competes again for a session that it has lost or was refused.
const REELECTION_DELAY: Duration = Duration::from_millis(500);

/// A connection that has lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// Minimum time for which one direction continues after a temporary refusal in the other.
const REFUSAL_DELAY_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Runner {
    index: usize,
    pub(super) config: BridgeConfig,
    /// The client identifier of the local session.
    pub(super) session: ByteString,
    election: Election,
    backoff: Backoff,
    local: Option<Local>,
    /// Exists only while `local` is ready.
    remote: Option<(Remote, Stage)>,
    retained: RetainedBuffer,
    counters: BridgeCounters,
    error: Option<String>,
}

/// The progress of a connection to the remote broker.
#[derive(Debug)]
enum Stage {
    Connecting {
        until: Instant,
    },
    /// Shards have yet to answer the request. Packets that follow CONNACK wait in the framer.
    Verifying {
        until: Instant,
        connack: ConnAck,
        request: u64,
        unanswered: usize,
    },
    Relaying(Box<Relaying>),
}

#[derive(Debug)]
struct Relaying {
    relay: Relay,
    subscriptions: Subscriptions,
    since: Instant,
    /// Whether all subscriptions have been granted on this connection.
    is_established: bool,
    /// When to reconnect because of a temporary refusal.
    restart_at: Option<Instant>,
}

/// The connection that has failed, with the reason.
enum Failure {
    Local(String),
    Remote(String),
}

impl Runner {
    pub(super) fn new(index: usize, config: BridgeConfig, rng: Rng) -> Self {
        assert!(!config.addresses.is_empty(), "a bridge needs an address");
        Runner {
            index,
            session: format!("{BRIDGE_ID_PREFIX}{}", config.name).into(),
            config,
            election: Election::starting_at(Instant::ZERO),
            backoff: Backoff::new(rng),
            local: None,
            remote: None,
            retained: RetainedBuffer::default(),
            counters: BridgeCounters::default(),
            error: None,
        }
    }

    pub(super) fn has_conn(&self, conn: ConnId) -> bool {
        self.local.as_ref().is_some_and(|local| local.conn == conn)
    }

    pub(super) fn has_socket(&self, socket: SocketId) -> bool {
        self.remote.as_ref().is_some_and(|(remote, _)| remote.socket == socket)
    }

    /// Handles an output of the gateway for the local connection.
    pub(super) fn on_output(&mut self, output: Output, cx: &mut Context<'_>) {
        let Some(local) = &mut self.local else { return };
        let result = match output {
            Output::SendClient { bytes, .. } => {
                local.on_bytes(bytes);
                self.forward(cx)
            }
            Output::ReadClient { on, .. } => return local.is_writable = on,
            Output::CloseClient { .. } => Err(Failure::Local("the local session was closed".to_owned())),
            // The bridge reports its own events.
            _ => return,
        };
        result.unwrap_or_else(|failure| self.fail(failure, cx));
    }

    pub(super) fn on_socket_event(&mut self, event: SocketEvent, cx: &mut Context<'_>) {
        let Some((remote, stage)) = &mut self.remote else { return };
        let result = match event {
            SocketEvent::Connected(password) => return remote.send_connect(&self.config, password, cx),
            SocketEvent::Sent(bytes) => return remote.on_written(bytes),
            SocketEvent::Received(bytes) => {
                remote.on_bytes(bytes, cx.now);
                if matches!(stage, Stage::Connecting { .. }) {
                    self.read_connack(cx)
                } else {
                    self.forward(cx)
                }
            }
            SocketEvent::Closed(reason) => Err(Failure::Remote(reason)),
        };
        result.unwrap_or_else(|failure| self.fail(failure, cx));
    }

    /// Handles a shard's response, if it belongs to this bridge.
    pub(super) fn on_response(
        &mut self,
        number: u64,
        response: &Result<Response, AdminError>,
        cx: &mut Context<'_>,
    ) {
        match &mut self.remote {
            Some((_, Stage::Verifying { request, unanswered, .. })) if *request == number => match response {
                Ok(Response::Shard(Verdict::Admin(AdminVerdict::Applied))) => *unanswered -= 1,
                Ok(_) => self.fail(Failure::Local("another node has taken over the bridge".to_owned()), cx),
                Err(error) => self.fail(unavailable(error), cx),
            },
            _ => {}
        }
    }

    /// Handles due timers, and flushes both connections.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) {
        self.poll_remote(cx).unwrap_or_else(|failure| self.fail(failure, cx));
        let Some(local) = &mut self.local else { return self.poll_election(cx) };
        if local.is_ready && self.remote.is_none() && cx.now >= self.backoff.retry_at {
            let remote = Remote::dial(&self.config, self.index, self.backoff.address(&self.config), cx);
            let until = cx.now + remote.timeout().min(HANDSHAKE_TIMEOUT);
            self.remote = Some((remote, Stage::Connecting { until }));
        }
        if let Some((remote, stage)) = &mut self.remote {
            remote.flush(local.is_writable && !matches!(stage, Stage::Verifying { .. }), cx);
        }
        local.flush(self.remote.as_ref().is_some_and(|(remote, _)| remote.is_congested()), cx);
    }

    /// The time of the next [`Runner::advance`], unless an event comes first.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match (&self.local, &self.remote) {
            (None, _) => Some(self.election.poll_at),
            (Some(local), None) => local.is_ready.then_some(self.backoff.retry_at),
            (_, Some((_, Stage::Connecting { until } | Stage::Verifying { until, .. }))) => Some(*until),
            (_, Some((remote, Stage::Relaying(relaying)))) => {
                [Some(remote.deadline()), relaying.restart_at, relaying.subscriptions.retry_at]
                    .into_iter()
                    .flatten()
                    .min()
            }
        }
    }

    /// The status, without the queue.
    pub(super) fn status(&self) -> BridgeStatus {
        let state = match &self.remote {
            Some((_, Stage::Relaying(relaying))) if relaying.refusal().is_some() => BridgeState::Degraded,
            Some((_, Stage::Relaying(relaying))) if relaying.is_established => BridgeState::Connected,
            _ if self.local.as_ref().is_some_and(|local| local.is_ready) => BridgeState::Connecting,
            _ => BridgeState::Standby,
        };
        BridgeStatus {
            name: self.config.name.clone(),
            state,
            address: Some(self.address()),
            error: self.error.clone(),
            counters: self.counters,
            ..BridgeStatus::default()
        }
    }

    fn address(&self) -> String {
        self.config.addresses[self.backoff.address(&self.config)].clone()
    }

    fn poll_election(&mut self, cx: &mut Context<'_>) {
        match self.election.poll(&self.session, cx) {
            Decision::Wait => {}
            Decision::TakeOver => self.local = Some(Local::open(&self.session, &self.config.outgoing, cx)),
            Decision::RunsElsewhere => (self.error, self.retained) = Default::default(),
        }
    }

    fn poll_remote(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        let (Some(local), Some((remote, stage))) = (&self.local, &mut self.remote) else { return Ok(()) };
        match stage {
            Stage::Connecting { until } if cx.now >= *until => {
                return Err(Failure::Remote("timed out while connecting".to_owned()));
            }
            Stage::Verifying { unanswered: 0, connack, .. } => {
                *stage =
                    Stage::Relaying(Box::new(Relaying::start(&self.config, connack, local, remote, cx)?));
            }
            Stage::Verifying { until, .. } if cx.now >= *until => {
                return Err(unavailable(&AdminError::Undecided));
            }
            Stage::Connecting { .. } | Stage::Verifying { .. } => return Ok(()),
            Stage::Relaying(relaying) => {
                remote.check_liveness(cx).map_err(Failure::Remote)?;
                relaying.subscriptions.retry(&self.config.incoming, remote, cx.now);
            }
        }
        self.forward(cx)?;
        self.check_refusals(cx)
    }

    fn read_connack(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        let (Some(local), Some((remote, stage))) = (&self.local, &mut self.remote) else { return Ok(()) };
        let connack = match remote.next_packet().map_err(Failure::Remote)? {
            None => return Ok(()),
            Some(Packet::ConnAck(connack)) => connack,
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
        let request = cx.shared.next_id();
        // A new remote session never releases the identifiers of its predecessor, and reuses them.
        let unanswered = verify_epoch(local, request, !connack.session_present, cx)
            .map_err(|error| unavailable(&error))?;
        *stage = Stage::Verifying { until: cx.now + HANDSHAKE_TIMEOUT, connack, request, unanswered };
        Ok(())
    }

    /// Handles the packets that have arrived on both connections.
    fn forward(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        let Some(local) = &mut self.local else { return Ok(()) };
        let Some((remote, Stage::Relaying(relaying))) = &mut self.remote else {
            // The window is closed, so only QoS 0 messages arrive.
            while let Some(packet) = local.next_packet().map_err(Failure::Local)? {
                if let Packet::Publish(publish @ Publish { retain: true, .. }) = packet {
                    self.retained.insert(publish, cx.gateway.wall());
                }
            }
            return Ok(());
        };
        let (config, counters, mut last_drop) = (&self.config, &mut self.counters, None);
        let mut ends = Endpoints {
            config,
            limits: cx.gateway.limits(),
            local,
            remote,
            counters,
            last_drop: &mut last_drop,
        };
        let result = relaying.forward(&mut ends, &mut self.retained, cx);
        if let Some((topic, reason)) = last_drop {
            cx.gateway_mut().record(Event::BridgeDropped { bridge: self.config.name.clone(), topic, reason });
        }
        result
    }

    /// Reports a new refusal or an established connection, and restarts the relay if a refusal requires it.
    fn check_refusals(&mut self, cx: &mut Context<'_>) -> Result<(), Failure> {
        let Some((_, Stage::Relaying(relaying))) = &mut self.remote else { return Ok(()) };
        if let Some(refusal) = relaying.relay.refusal() {
            let delay = self.backoff.delay(&self.config).max(REFUSAL_DELAY_MIN);
            if cx.now >= *relaying.restart_at.get_or_insert(cx.now + delay) {
                return Err(Failure::Remote(refusal.clone()));
            }
        }
        if let Some(refusal) = relaying.refusal() {
            if self.error.as_ref() != Some(refusal) {
                let refusal = refusal.clone();
                self.report(refusal, cx);
            }
        } else if relaying.subscriptions.are_answered()
            && !std::mem::replace(&mut relaying.is_established, true)
        {
            self.error = None;
            self.counters.connects += 1;
            cx.gateway_mut()
                .record(Event::BridgeConnected { bridge: self.config.name.clone(), address: self.address() });
        }
        Ok(())
    }

    fn fail(&mut self, failure: Failure, cx: &mut Context<'_>) {
        let mut reelection_at = matches!(failure, Failure::Local(_)).then_some(cx.now + REELECTION_DELAY);
        let (Failure::Local(reason) | Failure::Remote(reason)) = failure;
        if cx.gateway.accepts_bridges() {
            self.report(reason, cx);
        }
        if let Some((remote, stage)) = self.remote.take() {
            // Without DISCONNECT, the remote broker publishes the will on `status_topic`.
            cx.shared.commands.push((remote.socket, SocketCommand::Close));
            let mut was_stable = false;
            if let Stage::Relaying(relaying) = stage {
                let healthy_until = relaying.restart_at.map_or(cx.now, |_| relaying.since);
                was_stable = healthy_until >= relaying.since + STABLE_AFTER;
                // Only a new local connection makes the gateway retransmit.
                reelection_at.get_or_insert(cx.now);
            }
            self.backoff.on_failure(&self.config, was_stable, cx.now);
        }
        if let Some(at) = reelection_at {
            self.election = Election::starting_at(at);
            self.local.take().into_iter().for_each(|local| local.close(cx));
        }
    }

    fn report(&mut self, reason: String, cx: &mut Context<'_>) {
        self.error = Some(reason.clone());
        cx.gateway_mut().record(Event::BridgeFailed {
            bridge: self.config.name.clone(),
            address: self.address(),
            reason,
        });
    }
}

impl Relaying {
    fn start(
        config: &BridgeConfig,
        connack: &ConnAck,
        local: &Local,
        remote: &mut Remote,
        cx: &mut Context<'_>,
    ) -> Result<Self, Failure> {
        let relay = Relay::new(config, connack, cx.gateway.site());
        if relay.is_loopback() {
            let reason = "the address leads to this site, or to a copy of its data directory; correct the bridge's `address`";
            return Err(Failure::Remote(reason.to_owned()));
        }
        let mut subscriptions = Subscriptions::default();
        subscriptions.request_all(&config.incoming, remote);
        if let Some(topic) = &config.status_topic {
            remote
                .send(&Packet::Publish(Publish { retain: true, ..Publish::new(topic.text().clone(), "1") }));
        }
        let shards = cx.routing.admin().map_or(1, |backend| backend.placement().shards());
        let (window, retransmits_first) = relay.window(config, shards);
        cx.gateway_mut().open_bridge_window(local.conn, window, retransmits_first);
        Ok(Relaying { relay, subscriptions, since: cx.now, is_established: false, restart_at: None })
    }

    fn forward(
        &mut self,
        ends: &mut Endpoints<'_>,
        retained: &mut RetainedBuffer,
        cx: &Context<'_>,
    ) -> Result<(), Failure> {
        while !ends.remote.is_congested()
            && let Some(publish) = retained.pop(cx.gateway.wall())
        {
            self.relay.on_local_packet(Packet::Publish(publish), ends);
        }
        while let Some(packet) = ends.local.next_packet().map_err(Failure::Local)? {
            if let Packet::Publish(Publish { retain: true, topic, .. }) = &packet {
                retained.remove(topic);
            }
            self.relay.on_local_packet(packet, ends);
        }
        while let Some(packet) = ends.remote.next_packet().map_err(Failure::Remote)? {
            match packet {
                Packet::SubAck(ack) => {
                    self.subscriptions.on_suback(ack, &ends.config.incoming, cx.now, ends.config.backoff_max);
                }
                packet => self.relay.on_remote_packet(packet, ends).map_err(Failure::Remote)?,
            }
        }
        Ok(())
    }

    fn refusal(&self) -> Option<&String> {
        self.relay.refusal().or(self.subscriptions.refusal())
    }
}

/// Asks the session's shard whether `local` is still attached. With `release_inbound`, asks all shards, which
/// also forget the session's QoS 2 packet identifiers. Returns the number of responses to expect.
fn verify_epoch(
    local: &Local,
    request: u64,
    release_inbound: bool,
    cx: &mut Context<'_>,
) -> Result<usize, AdminError> {
    let session = cx.gateway_mut().attachment(local.conn).ok_or(AdminError::Unavailable)?;
    let backend = cx.routing.admin_mut().ok_or(AdminError::Unavailable)?;
    let shards: Vec<_> = backend
        .placement()
        .all()
        .filter(|shard| release_inbound || *shard == session.incarnation.shard())
        .collect();
    for shard in &shards {
        let op = Op::Admin(Box::new(AdminOp::VerifyEpoch { session, release_inbound }));
        backend.submit(request, Request::Shard(*shard, op), cx.gateway)?;
    }
    Ok(shards.len())
}

fn unavailable(error: &AdminError) -> Failure {
    Failure::Local(format!("the local session is unavailable: {error}"))
}
