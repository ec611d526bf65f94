//! Handles CONNECT on a standalone node.
//!
//! An *attach* is the log entry that binds a connection to its session, and a *detach* ends that
//! binding. A will is valid only if its CONNECT is accepted. If the connection has closed by the
//! time its attach commits, the detach that follows discards the will. A second attach of the same
//! client, logged before that detach, would take over the session and publish the will. The second
//! attach is therefore deferred.

use super::{CentralizedNode, CommitAction, SHARD};
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::gateway::Gateway;
use crate::gateway::connect::session_takeover::{AttachResult, ResumePosition};
use crate::gateway::inbound::ResponseCodes;
use crate::replication::{CommitProof, Receipt};
use crate::shard::{ApplyResult, AttachOp, DetachOp, Op, OwnerClaim, ShardEntry};
use bytestring::ByteString;
use std::collections::BTreeMap;

/// Tracks uncommitted CONNECTs that have a will, and the later CONNECTs of the same clients, which
/// must wait for them.
#[derive(Default)]
pub(super) struct PendingWills {
    /// The client identifier of each connection whose CONNECT has a will and is not committed yet.
    clients: BTreeMap<ConnId, ByteString>,
    /// For each client with an uncommitted CONNECT that has a will, the later CONNECTs that wait
    /// for it, in order.
    deferred: BTreeMap<ByteString, Vec<(Receipt, OwnerClaim, Box<AttachOp>)>>,
    /// Clients whose CONNECT with a will has committed, so that their later CONNECTs may proceed.
    committed: Vec<ByteString>,
}

impl CentralizedNode {
    /// Proposes the log entry for a CONNECT. Defers it if the same client has an earlier,
    /// uncommitted CONNECT with a will.
    pub(super) fn on_attach(
        &mut self,
        receipt: Receipt,
        claim: OwnerClaim,
        mut attach: Box<AttachOp>,
        gateway: &mut Gateway,
    ) {
        let conn = receipt.conn();
        if let Some(deferred) = self.pending_wills.deferred.get_mut(&attach.client_id) {
            return deferred.push((receipt, claim, attach));
        }
        // Drop the will if the connection was refused or closed while its CONNECT was waiting.
        attach.will.take_if(|_| !gateway.is_attaching(conn));
        if attach.will.is_some() {
            gateway.conns.set_will_in_doubt(conn, true);
            self.pending_wills.clients.insert(conn, attach.client_id.clone());
            self.pending_wills.deferred.insert(attach.client_id.clone(), Vec::new());
        }
        let op = Op::AttachAs { claim, attach };
        self.propose_connection(gateway, op, CommitAction::Attach { receipt }, true);
    }

    /// Proposes the CONNECTs that waited for an earlier CONNECT of the same client to commit.
    /// Returns false if no client was unblocked.
    pub(super) fn release_attaches(&mut self, gateway: &mut Gateway) -> bool {
        // Wait while the gateway has unprocessed client requests: one of them may be the disconnect
        // that discards the earlier connection's will.
        if self.pending_wills.committed.is_empty() || gateway.has_intents() {
            return false;
        }
        for client_id in std::mem::take(&mut self.pending_wills.committed) {
            for (receipt, claim, attach) in self.pending_wills.deferred.remove(&client_id).unwrap_or_default()
            {
                self.on_attach(receipt, claim, attach, gateway);
            }
        }
        true
    }

    /// Sends the CONNACK that accepts or refuses a client, once its CONNECT's log entry has
    /// committed.
    pub(super) fn confirm_attach(
        &mut self,
        receipt: Receipt,
        committed: CommitProof,
        verdict: Option<&ApplyResult>,
        gateway: &mut Gateway,
    ) {
        self.pending_wills.committed.extend(self.pending_wills.clients.remove(&receipt.conn()));
        let (session, present, durable) = match verdict {
            Some(&ApplyResult::Attached { session, present, durable, .. }) => (session, present, durable),
            Some(ApplyResult::Admin(_)) => return gateway.refuse_during_restore(receipt, committed),
            Some(ApplyResult::NotOwner { owner }) => {
                return gateway.refuse_non_owner(receipt, committed, owner);
            }
            _ => {
                gateway.limit_reached("sessions_max", receipt.conn());
                gateway.confirm(receipt, committed, ResponseCodes::Reason(ReasonCode::QuotaExceeded));
                return;
            }
        };
        if let Some(exchanges) = self.state.restored_exchanges(session.session_id) {
            gateway.expect_exchanges(session, exchanges.clone());
        }
        let session_state = self.state.session_state(session.session_id);
        let (base, sent) = session_state
            .map(|session_state| (session_state.queue.base(), session_state.queue.sent()))
            .unwrap_or_default();
        let from = ResumePosition { shard: SHARD, base, sent };
        let from = if durable { &[from][..] } else { &[] };
        let attached = AttachResult { session, present, durable, from };
        gateway.confirm_attach(receipt, committed, &attached);
    }

    /// Proposes the log entry for a client's connect or disconnect. If the entry leaves no durable
    /// state and no earlier entry is waiting for the disk, it is applied immediately and written
    /// with a later batch.
    pub(super) fn propose_connection(
        &mut self,
        gateway: &Gateway,
        op: Op,
        on_commit: CommitAction,
        urgent: bool,
    ) {
        if self.group.is_settled() && self.state.allows_lazy_commit(&op, gateway.wall()) {
            self.last_entry_at = gateway.now();
            marker!(LazyCommit);
            self.group.propose_lazy(ShardEntry { at: gateway.wall(), stamp: None, op }, on_commit);
        } else {
            self.propose(gateway, op, on_commit, urgent);
        }
    }

    /// Proposes the log entry that ends a connection. After DISCONNECT, the socket stays open until
    /// the entry commits only if the client relies on the entry: to discard its will, to change its
    /// session expiry, or to get responses to earlier packets. Otherwise the entry is written with
    /// a later batch; if it is lost, recovery treats the session as connected until the crash.
    pub(super) fn end_connection(
        &mut self,
        receipt: Option<Receipt>,
        detach: DetachOp,
        gateway: &mut Gateway,
    ) {
        let session = self.state.session(detach.session.session_id);
        let changes = detach.expiry_s.is_some() || session.is_none_or(|session| session.will.is_some());
        match receipt {
            Some(receipt) if !changes && self.group.is_settled() => {
                gateway.confirm(receipt, self.group.at_once(), ResponseCodes::Reason(ReasonCode::Success));
                self.propose_connection(
                    gateway,
                    Op::Detach(detach),
                    CommitAction::Close { receipt: None },
                    false,
                );
            }
            receipt => {
                self.propose_connection(gateway, Op::Detach(detach), CommitAction::Close { receipt }, true);
            }
        }
    }
}
