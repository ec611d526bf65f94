//! Keeps a holder's session subscribed, and acknowledges each delivery after its commit.
//!
//! ```text
//!   closed ──timer──► attaching ──► subscribing ◄──new filters──► subscribed
//!      ▲                  └──────────────┴──── error, or another file ──┘
//! ```

use super::local_copy::{Backoff, LocalCopy, PendingJob};
use super::oneshot::{self, Receiver, Sender};
use super::queue_rules;
use super::turn::{ArchiveTurn, interval};
use crate::api::Output;
use crate::archive::api::ArchiveTimer;
use crate::archive::error::CopyError;
use crate::archive::policy::{ArchiveFilter, ArchivePolicy};
use crate::archive::row::Row;
use crate::base::ids::{ConnId, PacketId, SessionId, ShardId, archive_session_name};
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::Gateway;
use std::collections::BTreeMap;
use std::task::Poll;

#[derive(Default)]
pub(super) struct Feed {
    connection: Option<QueueConnection>,
    backoff: Backoff,
    /// Why the last connection has ended.
    pub(super) error: Option<CopyError>,
}

/// The connection of one file to the node's session.
pub(super) struct QueueConnection {
    pub(super) conn: ConnId,
    pub(super) epoch: u32,
    state: SessionState,
    /// The time by which the waiting deliveries are committed.
    commit_at: Option<Instant>,
    commit: Option<Commit>,
    /// The barriers' markers that are not stored yet.
    markers: BTreeMap<(u64, ShardId), Sender<()>>,
    /// The start of the last barrier since the subscriptions have changed.
    pub(super) passed_at: Option<Instant>,
}

enum SessionState {
    /// With whether the session has existed before, once the gateway has reported that.
    Attaching(Option<bool>),
    Subscribing {
        session: SessionId,
        filters: Vec<ArchiveFilter>,
        missing_responses: usize,
    },
    Subscribed(SessionId, Vec<ArchiveFilter>),
    Closed(String),
}

struct Commit {
    job: PendingJob,
    ids: Vec<PacketId>,
    bytes: u64,
    markers: Vec<(u64, ShardId)>,
}

impl Feed {
    /// Handles an output of the gateway for one of the archive's connections.
    pub(super) fn on_output(&mut self, output: Output) {
        let Some(connection) = self.connection.as_mut().filter(|it| output.conn() == Some(it.conn)) else {
            return;
        };
        connection.state = match (output, &connection.state) {
            (_, SessionState::Closed(_)) => return,
            (Output::Event(Event::Connected { session_present, .. }), _) => {
                SessionState::Attaching(Some(session_present))
            }
            (Output::Event(Event::Refused { why, .. } | Event::Disconnected { why, .. }), _) => {
                SessionState::Closed(why)
            }
            (Output::CloseClient { .. }, _) => {
                SessionState::Closed("the node has closed the connection".into())
            }
            _ => return,
        };
    }

    /// Records for as long as this node is a holder of `policy`. `on_rows` sees the rows of each commit.
    pub(super) fn advance(
        &mut self,
        turn: &mut ArchiveTurn,
        gateway: &mut Gateway,
        copy: &mut LocalCopy,
        policy: Option<&ArchivePolicy>,
        on_rows: &mut dyn FnMut(&ArchiveTurn, &[Row]),
    ) {
        if let Some(connection) = &mut self.connection {
            let result = policy.ok_or(CopyError::NotHolder).and_then(|policy| {
                connection.subscribe(turn, gateway, copy, policy)?;
                connection.commit(turn, gateway, copy, on_rows)
            });
            let Err(error) = result else { return };
            gateway.on_connection_lost(connection.conn);
            turn.has_node_work = true;
            self.connection = None;
            self.error = Some(error);
            self.backoff.on_failure(turn.now);
        }
        if let Some(file) = copy.file().filter(|_| policy.is_some())
            && turn.is_due(ArchiveTimer::Reconnect, self.backoff.retry_at)
        {
            let conn = ConnId(turn.next_id());
            gateway.open_for_archive(conn, archive_session_name(turn.own));
            turn.has_node_work = true;
            self.connection = Some(QueueConnection {
                conn,
                epoch: file.epoch,
                state: SessionState::Attaching(None),
                commit_at: None,
                commit: None,
                markers: BTreeMap::new(),
                passed_at: None,
            });
        }
    }

    /// The connection and its session, if that has exactly the subscriptions of `policy`.
    pub(super) fn subscribed(&mut self, policy: &ArchivePolicy) -> Option<(&mut QueueConnection, SessionId)> {
        let connection = self.connection.as_mut()?;
        match &connection.state {
            &SessionState::Subscribed(session, ref filters) if has_filters(filters, policy) => {
                Some((connection, session))
            }
            _ => None,
        }
    }

    pub(super) fn connection(&mut self, conn: ConnId) -> Option<&mut QueueConnection> {
        self.connection.as_mut().filter(|connection| connection.conn == conn)
    }

    /// See [`QueueConnection::passed_at`].
    pub(super) fn passed_at(&self) -> Option<Instant> {
        self.connection.as_ref()?.passed_at
    }

    pub(super) fn is_attached(&self) -> bool {
        self.connection.as_ref().is_some_and(|it| !matches!(it.state, SessionState::Attaching(_)))
    }
}

impl QueueConnection {
    /// Waits until the marker with `token` is stored, and with it all earlier messages of the queue in `shard`.
    pub(super) fn await_marker(&mut self, token: u64, shard: ShardId) -> Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.markers.retain(|_, sender| sender.is_awaited());
        self.markers.insert((token, shard), sender);
        receiver
    }

    /// Brings the subscriptions up to date.
    fn subscribe(
        &mut self,
        turn: &mut ArchiveTurn,
        gateway: &mut Gateway,
        copy: &mut LocalCopy,
        policy: &ArchivePolicy,
    ) -> Result<(), CopyError> {
        let file = copy.file_of(self.epoch)?;
        loop {
            let session = match &mut self.state {
                SessionState::Closed(why) => return Err(CopyError::ConnectionClosed(std::mem::take(why))),
                SessionState::Attaching(None) => return Ok(()),
                SessionState::Attaching(Some(is_present)) => {
                    let session = gateway.conns.fencing_token(self.conn).ok_or(CopyError::NotConnected)?;
                    queue_rules::on_attached(file, session.session_id, *is_present);
                    session.session_id
                }
                SessionState::Subscribing { session, filters, missing_responses } => {
                    for reasons in gateway.archive_outbox().take_responses() {
                        if let Some(reason) = reasons.iter().find(|reason| reason.is_error()) {
                            return Err(CopyError::SubscriptionRefused(reason.name().to_owned()));
                        }
                        *missing_responses -= 1;
                    }
                    if *missing_responses > 0 {
                        return Ok(());
                    }
                    queue_rules::on_subscribed(file, *session, filters, turn.now_ms);
                    self.state = SessionState::Subscribed(*session, std::mem::take(filters));
                    self.passed_at = None;
                    continue;
                }
                SessionState::Subscribed(_, filters) if has_filters(filters, policy) => {
                    queue_rules::check_filter_starts(file, turn.now_ms);
                    return Ok(());
                }
                SessionState::Subscribed(session, _) => *session,
            };
            let added = Vec::from_iter(policy.filters.iter().map(|it| it.filter.as_str()));
            let missing_responses = gateway.subscribe_for_archive(self.conn, &added, &policy.removed_filters);
            turn.has_node_work = true;
            self.state =
                SessionState::Subscribing { session, filters: policy.filters.clone(), missing_responses };
        }
    }

    /// Acknowledges the finished commit, and starts the next one when it is due.
    fn commit(
        &mut self,
        turn: &mut ArchiveTurn,
        gateway: &mut Gateway,
        copy: &mut LocalCopy,
        on_rows: &mut dyn FnMut(&ArchiveTurn, &[Row]),
    ) -> Result<(), CopyError> {
        if let Some(commit) = &self.commit {
            let Poll::Ready(result) = commit.job.poll() else { return Ok(()) };
            result?;
            gateway.acknowledge_for_archive(self.conn, &commit.ids, commit.bytes);
            turn.has_node_work = true;
            commit.markers.iter().filter_map(|marker| self.markers.remove(marker)).for_each(|it| it.send(()));
            self.commit = None;
        }
        let outbox = gateway.archive_outbox();
        if outbox.is_empty() || matches!(self.state, SessionState::Attaching(_)) {
            return Ok(());
        }
        // The queue keeps the readings meanwhile, so rare commits lose nothing, and spare the disk.
        let commit_at = *self.commit_at.get_or_insert(turn.now + interval() / 6);
        if outbox.is_urgent() || turn.is_due(ArchiveTimer::Commit, commit_at) {
            let (deliveries, bytes) = outbox.take_deliveries();
            let ids = deliveries.iter().map(|delivery| delivery.id).collect();
            let markers = deliveries.iter().filter_map(|it| Some((it.barrier_token()?, it.shard))).collect();
            let rows = queue_rules::on_deliveries(copy.file_of(self.epoch)?, deliveries, turn.now_ms);
            on_rows(turn, &rows);
            self.commit = Some(Commit { job: copy.append(turn, rows), ids, bytes, markers });
            self.commit_at = None;
        }
        Ok(())
    }
}

/// Whether subscriptions to `filters` are exactly those of `policy`.
fn has_filters(filters: &[ArchiveFilter], policy: &ArchivePolicy) -> bool {
    fn key(filter: &ArchiveFilter) -> (&str, i64) {
        (&filter.filter, filter.added_ms)
    }
    filters.iter().map(key).eq(policy.filters.iter().map(key))
}
