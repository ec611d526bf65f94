//! The state of the link with one member: its two connections, and when to dial next.

use super::api::ConnectionId;
use super::backoff::Backoff;
use crate::peer::handshake::HANDSHAKE_TIMEOUT;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};

/// The reconnect backoff is reset if a link was up for at least this long before it failed.
const STABLE_LINK_DURATION: Duration = Duration::from_secs(1);

/// The link state for one other member.
#[derive(Debug)]
pub(super) struct MemberLink {
    /// The highest boot epoch (restart counter) seen from the member. The inbound and outbound
    /// connections, if established, both reach the member's process with this epoch.
    pub(super) boot_epoch: u64,
    pub(super) outbound: OutboundState,
    /// The established connection that the member has dialled.
    pub(super) inbound: Option<ConnectionId>,
    /// The most recent value of `inbound`, kept after that connection closes.
    pub(super) inbound_latest: ConnectionId,
    /// `Some` while the link is up.
    pub(super) up: Option<ActiveLink>,
    /// When to drop this entry. `Some` for a removed member, which is neither dialled nor accepted.
    pub(super) forget_at: Option<Instant>,
    pub(super) backoff: Backoff,
    /// When the established connections were last closed.
    disconnected_at: Instant,
    rng: Rng,
}

/// The state of this node's outbound connection to a member. There is at most one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutboundState {
    Waiting { until: Instant },
    Dialling(ConnectionId),
    Established(ConnectionId),
}

/// A link that is up.
#[derive(Clone, Copy, Debug)]
pub(super) struct ActiveLink {
    pub(super) since: Instant,
    /// The connection on which this node sends frames.
    pub(super) send_connection: ConnectionId,
}

impl MemberLink {
    /// A member that is due to be dialled.
    pub(super) fn new(rng: Rng) -> Self {
        MemberLink {
            boot_epoch: 0,
            outbound: OutboundState::Waiting { until: Instant::ZERO },
            inbound: None,
            inbound_latest: ConnectionId::default(),
            up: None,
            forget_at: None,
            backoff: Backoff::default(),
            disconnected_at: Instant::ZERO,
            rng,
        }
    }

    pub(super) fn is_removed(&self) -> bool {
        self.forget_at.is_some()
    }

    /// When this member's timer is due: the end of the grace period if the member was removed,
    /// otherwise the next connection attempt. `None` if no attempt is scheduled.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.outbound {
            _ if self.is_removed() => self.forget_at,
            // The member has connected to this node, so it is probably reachable: dial it at once.
            OutboundState::Waiting { .. } if self.inbound.is_some() && self.backoff.may_skip => {
                Some(Instant::ZERO)
            }
            OutboundState::Waiting { until } => Some(until),
            OutboundState::Dialling(_) | OutboundState::Established(_) => None,
        }
    }

    /// Forgets the boot epoch once the member has been gone for so long that every handshake with one of its
    /// earlier processes has timed out.
    pub(super) fn expire_boot_epoch(&mut self, now: Instant) {
        let is_connected = self.inbound.is_some() || matches!(self.outbound, OutboundState::Established(_));
        if !is_connected && now >= self.disconnected_at + HANDSHAKE_TIMEOUT {
            self.boot_epoch = 0;
        }
    }

    pub(super) fn begin_dial(&mut self, now: Instant, id: ConnectionId) {
        if matches!(self.outbound, OutboundState::Waiting { until } if now < until) {
            self.backoff.may_skip = false;
        }
        self.outbound = OutboundState::Dialling(id);
    }

    /// Schedules the next dial, because the outbound connection is gone.
    pub(super) fn back_off(&mut self, now: Instant) {
        self.outbound = OutboundState::Waiting { until: now + self.backoff.next_delay(&mut self.rng) };
    }

    /// Marks the link as down, and returns the established connections. A dial in progress goes on.
    pub(super) fn disconnect(&mut self, now: Instant) -> impl Iterator<Item = ConnectionId> + use<> {
        self.disconnected_at = now;
        if self.up.take().is_some_and(|up| now.saturating_since(up.since) >= STABLE_LINK_DURATION) {
            self.backoff = Backoff::default();
        }
        let outbound = match self.outbound {
            OutboundState::Established(id) => Some(id),
            OutboundState::Waiting { .. } | OutboundState::Dialling(_) => None,
        };
        if outbound.is_some() {
            self.back_off(now);
        }
        outbound.into_iter().chain(self.inbound.take())
    }
}
