//! Fast paths for connects and disconnects that need not wait for fsync.

use super::{Centralized, Ticket};
use crate::codec::ReasonCode;
use crate::gateway::Gateway;
use crate::gateway::inbound::acknowledge::Answer;
use crate::replication::Receipt;
use crate::shard::{Detach, Entry, Op};

impl Centralized {
    /// Proposes the log entry for a client's connect or disconnect. If the entry leaves no durable
    /// state and no earlier entry is waiting for the disk, it is applied immediately and written
    /// with a later batch.
    pub(super) fn propose_connection(&mut self, gateway: &Gateway, op: Op, ticket: Ticket, urgent: bool) {
        if self.group.is_settled() && self.state.allows_lazy_commit(&op, gateway.wall()) {
            self.last_entry_at = gateway.now();
            marker!(LazyCommit);
            self.group.propose_lazy(Entry { at: gateway.wall(), stamp: None, op }, ticket);
        } else {
            self.propose(gateway, op, ticket, urgent);
        }
    }

    /// Proposes the log entry that ends a connection. After DISCONNECT, the socket stays open until
    /// the entry commits only if the client relies on the entry: to discard its will, to change its
    /// session expiry, or to get responses to earlier packets. Otherwise the entry is written with
    /// a later batch; if it is lost, recovery treats the session as connected until the crash.
    pub(super) fn end_connection(&mut self, receipt: Option<Receipt>, detach: Detach, gateway: &mut Gateway) {
        let session = self.state.session(detach.session.incarnation);
        let changes = detach.expiry_s.is_some() || session.is_none_or(|session| session.will.is_some());
        match receipt {
            Some(receipt) if !changes && self.group.is_settled() => {
                gateway.confirm(receipt, self.group.at_once(), Answer::Reason(ReasonCode::Success));
                self.propose_connection(gateway, Op::Detach(detach), Ticket::Close { receipt: None }, false);
            }
            receipt => self.propose_connection(gateway, Op::Detach(detach), Ticket::Close { receipt }, true),
        }
    }
}
