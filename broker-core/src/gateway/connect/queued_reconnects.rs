//! Defers a reconnecting client until its earlier connection has finished.
//!
//! A client may hang up or send DISCONNECT while earlier packets are pending. Those packets are
//! still applied, and a new connection of the same client (its *successor*) waits until they are
//! applied. The successor would otherwise take the session over, which would publish the client's
//! will. All lookups are indexed, so their cost does not grow with the number of other clients.

use crate::auth::Decision;
use crate::base::ids::ConnId;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::connection_table::ConnectionTable;
use bytestring::ByteString;
use std::collections::{BTreeMap, VecDeque};

/// Connections that hung up before CONNACK, and connections that wait for an earlier one.
#[derive(Debug, Default)]
pub(crate) struct QueuedReconnects {
    /// The client identifier of each connection that hung up before CONNACK.
    hung_up: BTreeMap<ConnId, ByteString>,
    /// The connections that hung up before CONNACK, by client identifier and in the order in which
    /// they hung up.
    hung_up_by_client: BTreeMap<ByteString, Vec<ConnId>>,
    /// The authentication result of each waiting connection.
    decisions: BTreeMap<ConnId, Decision>,
    /// The waiting connections, by the connection that they wait for.
    by_earlier: BTreeMap<ConnId, VecDeque<ConnId>>,
    /// The keys of `by_earlier` whose connection has changed state, so that the connections waiting
    /// for them may be able to proceed.
    changed: VecDeque<ConnId>,
}

impl QueuedReconnects {
    /// Defers a new connection while an earlier connection of the same client has ended but still
    /// has pending packets. Returns `decision` back if the connection need not wait. `client_id_of`
    /// returns the client identifier of a connection's session.
    pub(crate) fn defer(
        &mut self,
        conns: &ConnectionTable,
        id: ConnId,
        decision: Decision,
        client_id_of: impl Fn(&Conn) -> Option<ByteString>,
    ) -> Option<Decision> {
        let conn = conns.get(id).filter(|conn| matches!(conn.state, ConnState::Authenticating(_)));
        let Some(client_id) = conn.and_then(&client_id_of) else { return Some(decision) };
        let is_predecessor = |other: &ConnId| {
            !is_finished(conns, *other)
                && conns.get(*other).and_then(&client_id_of).is_some_and(|earlier| earlier == client_id)
        };
        // Consider only the client's connections that hung up before connection `id` did. Two
        // connections could otherwise wait for each other forever.
        let hung_up = self.hung_up_of(&client_id).take_while(|other| *other != id);
        let earlier = conns.of_client_id(&client_id).into_iter().chain(hung_up).filter(is_predecessor).last();
        let Some(earlier) = earlier.filter(|_| !client_id.is_empty()) else { return Some(decision) };
        self.wait(id, earlier, decision);
        None
    }

    /// Takes a connection that was waiting for the same client's earlier connection, which has now
    /// finished. Also returns the stored authentication result.
    pub(crate) fn take_unblocked(&mut self, conns: &ConnectionTable) -> Option<(ConnId, Decision)> {
        self.take_ready(|id| is_finished(conns, id))
    }

    /// Records that connection `id` hung up before CONNACK.
    pub(crate) fn on_hung_up(&mut self, id: ConnId, client_id: &ByteString) {
        if self.has_hung_up(id) {
            return;
        }
        self.hung_up.insert(id, client_id.clone());
        // An empty client identifier is not indexed: no later connection can be of the same client.
        if !client_id.is_empty() {
            self.hung_up_by_client.entry(client_id.clone()).or_default().push(id);
        }
    }

    /// Whether connection `id` hung up and is still waiting for CONNACK.
    pub(crate) fn has_hung_up(&self, id: ConnId) -> bool {
        self.hung_up.contains_key(&id)
    }

    /// The latest of the connections that `client_id` has hung up before CONNACK. `None` if there
    /// is none, or if a connection that is still open waits for one of them.
    pub(crate) fn latest_hung_up(&self, client_id: &ByteString) -> Option<ConnId> {
        let mut waiting = self.hung_up_of(client_id).filter_map(|id| self.by_earlier.get(&id)).flatten();
        if waiting.any(|id| self.is_waiting(*id) && !self.has_hung_up(*id)) {
            return None;
        }
        self.hung_up_of(client_id).max()
    }

    /// Whether `id` waits for an earlier connection.
    pub(crate) fn is_waiting(&self, id: ConnId) -> bool {
        self.decisions.contains_key(&id)
    }

    /// Returns the authentication result of connection `id`, if it is waiting.
    pub(crate) fn decision_mut(&mut self, id: ConnId) -> Option<&mut Decision> {
        self.decisions.get_mut(&id)
    }

    /// Records that connection `id` was accepted, suspended for a session takeover, or closed. This
    /// may unblock newer connections of the same client that wait for it.
    pub(crate) fn on_changed(&mut self, id: ConnId) {
        self.decisions.remove(&id);
        if let Some(client_id) = self.hung_up.remove(&id)
            && let Some(conns) = self.hung_up_by_client.get_mut(&client_id)
        {
            conns.retain(|other| *other != id);
            if conns.is_empty() {
                self.hung_up_by_client.remove(&client_id);
            }
        }
        if self.by_earlier.contains_key(&id) {
            self.changed.push_back(id);
        }
    }

    /// Whether a connection that others wait for has changed state, so that
    /// [`QueuedReconnects::take_unblocked`] may return a connection.
    pub(crate) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// The connections of a client that have hung up, earliest first.
    fn hung_up_of(&self, client_id: &ByteString) -> impl Iterator<Item = ConnId> + '_ {
        self.hung_up_by_client.get(client_id).into_iter().flatten().copied()
    }

    /// Makes `id` wait for `earlier`.
    fn wait(&mut self, id: ConnId, earlier: ConnId, decision: Decision) {
        self.decisions.insert(id, decision);
        self.by_earlier.entry(earlier).or_default().push_back(id);
    }

    /// Takes the next waiting connection for which `is_done` reports that the client's earlier
    /// connection has finished.
    fn take_ready(&mut self, is_done: impl Fn(ConnId) -> bool) -> Option<(ConnId, Decision)> {
        while let Some(&earlier) = self.changed.front() {
            if is_done(earlier) {
                while let Some(id) = self.by_earlier.get_mut(&earlier).and_then(VecDeque::pop_front) {
                    if let Some(decision) = self.decisions.remove(&id) {
                        return Some((id, decision));
                    }
                }
                self.by_earlier.remove(&earlier);
            }
            self.changed.pop_front();
        }
        None
    }
}

/// Whether connection `id` has neither a handshake nor a close in progress.
fn is_finished(conns: &ConnectionTable, id: ConnId) -> bool {
    match conns.state(id) {
        Some(ConnState::Authenticating(_) | ConnState::Attaching(_)) => false,
        Some(ConnState::Open(connected)) => !connected.order.is_closing(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnId, Decision, QueuedReconnects};
    use std::cell::Cell;

    #[test]
    fn only_the_connection_that_changed_is_examined() {
        let (mut successors, examined) = (QueuedReconnects::default(), Cell::new(0));
        let is_done = |_| {
            examined.set(examined.get() + 1);
            true
        };
        for number in 0..100 {
            successors.on_hung_up(ConnId(number), &format!("client {number}").into());
            successors.wait(ConnId(1_000 + number), ConnId(number), Decision::NotAuthorized);
        }
        assert!(successors.take_ready(is_done).is_none());
        successors.on_changed(ConnId(70));
        assert_eq!(successors.take_ready(is_done).map(|(id, _)| id), Some(ConnId(1_070)));
        assert!(successors.take_ready(is_done).is_none());
        assert_eq!((examined.get(), successors.has_changed()), (2, false));
        assert_eq!(successors.hung_up_of(&"client 70".into()).count(), 0);
        assert!(successors.hung_up_of(&"client 71".into()).eq([ConnId(71)]));
    }
}
