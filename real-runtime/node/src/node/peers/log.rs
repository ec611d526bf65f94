//! Logging of link events. Rate-limited, because a misconfigured member would otherwise repeat the
//! same line forever.

use crate::observability::log::LogLimiter;
use crate::peer::Refusal;
use crate::peer::handshake::HandshakeError;
use crate::peer::links::CloseReason;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use broker_core::view::health::replacement_advice;
use quorate_common::address::Address;
use std::net::SocketAddr;
use tracing::{info, warn};

/// Minimum interval between log lines about the same connection failure.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between log lines about a flapping link.
const CHANGE_LOG_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct PeerLog {
    refusals: LogLimiter<(Option<NodeId>, &'static str)>,
    changes: LogLimiter<(NodeId, &'static str)>,
}

impl Default for PeerLog {
    fn default() -> Self {
        PeerLog {
            refusals: LogLimiter::new(REFUSAL_LOG_INTERVAL),
            changes: LogLimiter::new(CHANGE_LOG_INTERVAL),
        }
    }
}

impl PeerLog {
    pub(super) fn up(&mut self, now: Instant, peer: NodeId) {
        if let Some(suppressed) = self.changes.admit(now, (peer, "up")) {
            info!(
                name: "peer_linked", target: "peers",
                peer = peer.0, suppressed, "linked with a member"
            );
        }
    }

    pub(super) fn down(&mut self, now: Instant, peer: NodeId, why: &CloseReason) {
        if let Some(suppressed) = self.changes.admit(now, (peer, "down")) {
            info!(
                name: "peer_lost", target: "peers",
                peer = peer.0, suppressed, "lost the link with a member: {why}"
            );
        }
    }

    pub(super) fn dial_failed(
        &mut self,
        now: Instant,
        own: NodeId,
        peer: NodeId,
        address: &Address,
        error: &HandshakeError,
    ) {
        let kind = kind(error);
        let Some(suppressed) = self.refusals.admit(now, (Some(peer), kind)) else { return };
        let peer = peer.0;
        match error {
            // Common at startup, because members do not start simultaneously.
            HandshakeError::Lost(error) => {
                info!(
                    name: "peer_unreachable", target: "peers",
                    peer, %address, suppressed, "cannot reach a member: {error}; retrying"
                );
            }
            error => {
                let advice = match error {
                    HandshakeError::RefusedByThem(Some(Refusal::OlderBootEpoch)) => outdated_advice(own),
                    HandshakeError::Refused { why: Refusal::OlderBootEpoch, .. } => {
                        outdated_advice(NodeId(peer))
                    }
                    _ => String::new(),
                };
                warn!(
                    name: "peer_link_refused", target: "peers",
                    peer, %address, suppressed, "the handshake with a member failed: {error}{advice}; retrying"
                );
            }
        }
    }

    /// Logs that another node answers at the address of a member that is being removed.
    pub(super) fn replaced(&mut self, now: Instant, peer: NodeId, address: &Address) {
        if let Some(suppressed) = self.refusals.admit(now, (Some(peer), "replaced")) {
            info!(
                name: "peer_replaced", target: "peers",
                peer = peer.0, %address, suppressed, "another node has taken the address of a leaving member"
            );
        }
    }

    pub(super) fn inbound_failed(
        &mut self,
        now: Instant,
        member: Option<NodeId>,
        from: SocketAddr,
        error: &HandshakeError,
    ) {
        let Some(suppressed) = self.refusals.admit(now, (member, kind(error))) else { return };
        match error {
            // Typically a member that was stopped during the handshake, or a port scan.
            HandshakeError::Lost(error) => {
                info!(
                    name: "peer_connection_lost", target: "peers",
                    %from, suppressed, "an inbound cluster connection ended during the handshake: {error}"
                );
            }
            // Only the dialler can tell a wrong address from a replaced member, so the dialler advises.
            HandshakeError::Refused { who: Some(claimed), why: Refusal::OtherNode } => {
                warn!(
                    name: "peer_turned_away", target: "peers",
                    %from, claims_to_be = claimed.0, suppressed,
                    "refused an inbound cluster connection for another node ID; expected while this node \
                     replaces a member at the same address"
                );
            }
            HandshakeError::Refused { who: Some(claimed), why } => {
                let advice =
                    if *why == Refusal::OlderBootEpoch { outdated_advice(*claimed) } else { String::new() };
                warn!(
                    name: "peer_turned_away", target: "peers",
                    %from, claims_to_be = claimed.0, suppressed, "refused an inbound cluster connection: {why}{advice}"
                );
            }
            error => {
                warn!(
                    name: "peer_turned_away", target: "peers",
                    %from, suppressed, "refused an inbound cluster connection: {error}"
                );
            }
        }
    }
}

/// The remedy for a `node` whose boot epoch is outdated, as after the loss of its data.
fn outdated_advice(node: NodeId) -> String {
    format!("; if that directory is lost: {}", replacement_advice(node))
}

/// The rate-limiting key of an error. Each kind is limited independently.
fn kind(error: &HandshakeError) -> &'static str {
    match error {
        HandshakeError::Lost(_) => "lost",
        HandshakeError::Nonsense => "malformed",
        HandshakeError::Refused { why: Refusal::OtherNode, .. } => "misdirected",
        HandshakeError::Refused { .. } => "refused",
        HandshakeError::RefusedByThem(_) => "refused by them",
    }
}
