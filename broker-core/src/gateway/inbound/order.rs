//! Applies the packets of one connection in order, even if they go to different shards.
//!
//! Publishes are pipelined. A SUBSCRIBE or UNSUBSCRIBE is a barrier: it waits until all earlier
//! publishes are applied, and later packets wait for its response. This does not affect a client
//! that waits for SUBACK anyway.

use super::pending::End;
use crate::base::ids::ConnId;
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::flow_control::pause_reasons::Pause;
use crate::gateway::intent::Intent;
use crate::gateway::state::Gateway;
use std::collections::VecDeque;

/// Reading from a client is paused once this many of its packets are held.
const HELD_MAX: usize = 1_024;

impl ConnectedClient {
    /// Returns the intent if it may be routed now; otherwise holds it until earlier intents are
    /// applied.
    fn admit_in_order(&mut self, intent: Intent) -> Option<Intent> {
        let changes = matches!(intent, Intent::Subscribe { .. } | Intent::Unsubscribe { .. });
        let is_settled = self.uncommitted == 0;
        let may_go = is_settled || (!changes && !self.order.is_changing);
        if !self.order.waiting.is_empty() || !may_go {
            self.order.waiting.push_back(intent);
            return None;
        }
        if self.order.is_changing != changes {
            self.order.is_changing = changes;
        }
        Some(intent)
    }

    /// Takes the held intents. Called once all of the connection's routed intents are applied.
    fn take_held(&mut self) -> VecDeque<Intent> {
        if self.order.has_ended() {
            self.order.is_changing = false;
            return self.order.take_waiting();
        }
        self.order.take().waiting
    }

    /// Whether all packets received from the client are applied.
    fn may_end(&self) -> bool {
        self.order.waiting.is_empty() && self.uncommitted == 0
    }
}

impl Gateway {
    /// Returns the next intent that may be routed, and completes deferred closes and connects on
    /// the way.
    pub fn next_intent(&mut self) -> Option<Intent> {
        loop {
            while let Some(intent) = self.shared.intents.pop_front() {
                let Some(id) = ordered_conn(&intent) else { return Some(intent) };
                let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else {
                    return Some(intent);
                };
                if let Some(intent) = link.admit_in_order(intent) {
                    if !self.track_refusals(id, &intent) {
                        continue;
                    }
                    return Some(intent);
                }
                if link.order.waiting.len() == HELD_MAX {
                    self.pause(id, Pause::Order, true);
                }
            }
            let Some(id) = self.next_to_end() else {
                if self.resume_successor() {
                    continue;
                }
                return None;
            };
            let end = self.conns.get_mut(&id).and_then(Conn::link_mut).and_then(|link| link.order.end.take());
            self.end(id, end);
        }
    }

    /// Whether [`Gateway::next_intent`] has work to do.
    pub fn has_intents(&self) -> bool {
        !self.shared.intents.is_empty() || !self.ending.is_empty() || self.successors.has_changed()
    }

    /// Schedules a connection to close once all packets received from it are applied.
    pub(crate) fn close_after_pending(&mut self, id: ConnId, end: End) {
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else { return };
        if link.order.end.is_none() {
            link.order.end = Some(end);
            self.ending.push_back(id);
        }
    }

    /// Whether a connection is scheduled to close once its pending packets are applied.
    pub(crate) fn is_ending(&self, id: ConnId) -> bool {
        let state = self.conns.get(&id).map(|conn| &conn.state);
        matches!(state, Some(ConnState::Open(link) | ConnState::Frozen(link)) if link.order.has_ended())
    }

    fn end(&mut self, id: ConnId, end: Option<End>) {
        match end {
            Some(End::Said(disconnect)) => self.on_disconnect(id, &disconnect),
            Some(End::Lost) => self.forget_lost(id),
            Some(End::Resend) => self.close_for_resend(id),
            Some(End::Refuse(reason, why)) => self.refuse_to_serve(id, reason, why),
            None => {}
        }
    }

    /// Requeues a connection's held intents, now that all its routed intents are applied.
    pub(crate) fn release_held(&mut self, id: ConnId) {
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else { return };
        if link.order.has_ended() {
            self.ending.push_back(id);
        }
        let held = link.take_held();
        if held.len() >= HELD_MAX {
            self.pause(id, Pause::Order, false);
        }
        // Held intents are older than the connection's other queued intents, so they go to the
        // front.
        held.into_iter().rev().for_each(|intent| self.shared.intents.push_front(intent));
    }

    /// Returns the next connection whose deferred close can complete. A frozen connection is
    /// skipped, because the takeover closes it.
    fn next_to_end(&mut self) -> Option<ConnId> {
        let may_end = |id: &ConnId| {
            let link = self.conns.get(id).and_then(Conn::link);
            link.is_some_and(|link| link.order.has_ended() && link.may_end())
        };
        std::iter::from_fn(|| self.ending.pop_front()).find(may_end)
    }
}

/// Returns the connection of an intent that is subject to per-connection ordering.
fn ordered_conn(intent: &Intent) -> Option<ConnId> {
    match intent {
        Intent::Publish { conn, .. } => Some(*conn),
        Intent::Answer { receipt, .. }
        | Intent::Release { receipt, .. }
        | Intent::Subscribe { receipt, .. }
        | Intent::Unsubscribe { receipt, .. } => Some(receipt.conn()),
        Intent::Attach { .. }
        | Intent::Progress { .. }
        | Intent::Detach { .. }
        | Intent::ReadRules { .. } => None,
    }
}
