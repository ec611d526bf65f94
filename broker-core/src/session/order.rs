//! Lets packets of one connection take effect in their order, whichever shards they concern.
//!
//! Publishes do not wait for each other. A SUBSCRIBE or UNSUBSCRIBE waits until all earlier
//! publishes have taken effect, and later packets wait for its answer. A client that waits for
//! SUBACK notices nothing.

use super::conn::{Conn, ConnState};
use super::gateway::Gateway;
use super::held::End;
use super::intent::Intent;
use super::link::Link;
use super::pauses::Pause;
use crate::base::ids::ConnId;
use std::collections::VecDeque;

/// A client with so many waiting packets is not read until they have taken effect.
const HELD_MAX: usize = 1_024;

impl Link {
    /// Lets an intent through, or keeps it until earlier ones have taken effect.
    fn admit_in_turn(&mut self, intent: Intent) -> Option<Intent> {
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

    /// Everything that was let through has taken effect: takes the packets that waited for that.
    fn take_held(&mut self) -> VecDeque<Intent> {
        if self.order.has_ended() {
            self.order.is_changing = false;
            return self.order.take_waiting();
        }
        self.order.take().waiting
    }

    /// Whether everything that the client has sent has taken effect.
    fn may_end(&self) -> bool {
        self.order.waiting.is_empty() && self.uncommitted == 0
    }
}

impl Gateway {
    /// The next intent for routing.
    pub fn next_intent(&mut self) -> Option<Intent> {
        loop {
            while let Some(intent) = self.shared.intents.pop_front() {
                let Some(id) = in_turn(&intent) else { return Some(intent) };
                let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else {
                    return Some(intent);
                };
                if let Some(intent) = link.admit_in_turn(intent) {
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
                if self.let_successor_go() {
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

    /// Ends a connection after everything that it has sent was let through.
    pub(super) fn end_in_turn(&mut self, id: ConnId, end: End) {
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else { return };
        if link.order.end.is_none() {
            link.order.end = Some(end);
            self.ending.push_back(id);
        }
    }

    /// Whether a connection ends when everything that it has sent has taken effect.
    pub(super) fn is_ending(&self, id: ConnId) -> bool {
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

    /// Everything that a connection had let through has taken effect. The next packets follow.
    pub(super) fn let_held_go(&mut self, id: ConnId) {
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else { return };
        if link.order.has_ended() {
            self.ending.push_back(id);
        }
        let held = link.take_held();
        if held.len() >= HELD_MAX {
            self.pause(id, Pause::Order, false);
        }
        // They are older than all other waiting intents of their connection.
        held.into_iter().rev().for_each(|intent| self.shared.intents.push_front(intent));
    }

    /// Takes the next connection that may end now. A frozen connection is ended by the connection
    /// that takes its session over.
    fn next_to_end(&mut self) -> Option<ConnId> {
        let may_end = |id: &ConnId| {
            let link = self.conns.get(id).and_then(Conn::link);
            link.is_some_and(|link| link.order.has_ended() && link.may_end())
        };
        std::iter::from_fn(|| self.ending.pop_front()).find(may_end)
    }
}

/// The connection of an intent that has to keep its order.
fn in_turn(intent: &Intent) -> Option<ConnId> {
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
