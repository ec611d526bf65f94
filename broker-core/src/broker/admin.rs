//! Implements [`AdminApi`] for a node: splits each command into requests to the architecture, and
//! combines their responses.

use super::Node;
use crate::admin::backup::{BackupRequest, BackupResponse, BackupTopology};
use crate::admin::{
    AdminApi, AdminCommand, AdminError, AdminOutcome, PermissionLookup, ReadBarrier, RequestId,
    SETTINGS_BYTES_MAX, Settings,
};
use crate::api::Broker;
use crate::architecture::admin::{AdminStep, AdminStepResult};
use crate::archiver;
use crate::base::ids::{ConnId, NodeId};
use crate::base::limits::Limits;
use crate::base::time::Instant;
use crate::bridge::Bridges;
use crate::codec::{QoS, ReasonCode};
use crate::message::{DisallowedCharacter, Message, dead_letters, is_node};
use crate::shard::admin::{AdminOp, AdminOpResult};
use crate::shard::connection_op::ConnectionOp;
use crate::shard::stuck_messages::QueuedMessageId;
use crate::shard::{ApplyResult, Op};
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A request number that no command has, so that its responses are discarded.
const NO_COMMAND: u64 = 0;

/// The administrative interface of `broker`, if it is a [`Node`].
pub fn of(broker: &dyn Broker) -> Option<&dyn AdminApi> {
    Some(broker.inspect()?.downcast_ref::<Node>()?)
}

/// Like [`of`], for submitting commands.
pub fn of_mut(broker: &mut dyn Broker) -> Option<&mut dyn AdminApi> {
    Some(broker.inspect_mut()?.downcast_mut::<Node>()?)
}

/// The commands in progress.
#[derive(Default)]
pub(super) struct PendingCommands {
    last: u64,
    pending: BTreeMap<u64, PendingCommand>,
    outcomes: Vec<(RequestId, Result<AdminOutcome, AdminError>)>,
}

struct PendingCommand {
    /// The number of requests without a response.
    remaining: usize,
    /// The number of sessions that the shards have deleted so far.
    deleted: u64,
}

impl AdminApi for Node {
    fn settings(&self) -> &Settings {
        self.routing.admin().settings()
    }

    fn introduced_members(&self) -> Vec<NodeId> {
        self.routing.admin().introduced_members()
    }

    fn is_level_raise_pending(&self) -> bool {
        self.routing.admin().is_level_raise_pending()
    }

    fn start_read_barrier(&mut self) -> Option<ReadBarrier> {
        Some(self.routing.admin_mut().start_read_barrier()).filter(|it| !it.0.is_empty())
    }

    fn has_reached(&self, barrier: &ReadBarrier) -> bool {
        self.routing.admin().has_reached(barrier)
    }

    fn submit(&mut self, now: Instant, command: AdminCommand) -> RequestId {
        self.advance_to(now);
        count_variant!(&command);
        self.commands.last += 1;
        let number = self.commands.last;
        match self.start(number, command) {
            Ok(0) => {}
            Ok(remaining) => {
                self.commands.pending.insert(number, PendingCommand { remaining, deleted: 0 });
            }
            Err(error) => self.commands.outcomes.push((RequestId(number), Err(error))),
        }
        self.settle();
        RequestId(number)
    }

    fn take_outcomes(&mut self) -> Vec<(RequestId, Result<AdminOutcome, AdminError>)> {
        self.dispatch_responses();
        std::mem::take(&mut self.commands.outcomes)
    }

    fn redirect(&mut self, now: Instant, conn: ConnId, server_reference: Option<ByteString>) {
        self.advance_to(now);
        if let Some(mut client) = self.gateway.client(conn) {
            client.redirect(server_reference);
        }
        self.settle();
    }

    fn refuse_banned(&mut self, now: Instant, conn: ConnId) {
        self.advance_to(now);
        self.gateway.refuse_banned(conn);
        self.settle();
    }

    fn peer_address(&self, conn: ConnId) -> Option<&str> {
        self.gateway.conns.peer_address(conn)
    }

    fn allow_anonymous(&mut self, allowed: bool) {
        self.gateway.admission.allow_anonymous(allowed);
    }

    fn ignore_credentials(&mut self, conn: ConnId) {
        self.gateway.conns.ignore_credentials(conn);
    }

    fn set_awaiting_restore(&mut self, is_awaiting: bool) {
        self.gateway.admission.set_awaiting_restore(is_awaiting);
    }

    fn take_blocking_sessions(&mut self) -> Vec<(ByteString, ByteString)> {
        self.gateway.admission.take_blocking_sessions()
    }

    fn review_absent_sessions(&mut self, now: Instant, current: PermissionLookup<'_>) -> bool {
        let updates = self.read_rules.step(self.routing.led_states(), current);
        if updates.is_empty() {
            return false;
        }
        self.advance_to(now);
        let backend = self.routing.admin_mut();
        for update in updates {
            // The next review repeats the updates that were refused or lost.
            if backend.submit(NO_COMMAND, update, &mut self.gateway).is_err() {
                break;
            }
        }
        self.settle();
        true
    }

    fn disconnect(&mut self, now: Instant, conn: ConnId) {
        self.advance_to(now);
        self.gateway.close(conn, ReasonCode::AdministrativeAction, "an administrator closed the connection");
        self.settle();
    }
}

impl Node {
    /// Passes the architecture's responses to the commands, bridges and tasks of the archive that await them.
    pub(super) fn dispatch_responses(&mut self) {
        for (number, response) in self.routing.admin_mut().take_responses() {
            if Bridges::owns_request(number) {
                self.bridges.push_response(number, response);
            } else if let Some(archiver) =
                self.archiver.as_mut().filter(|_| archiver::ID_RANGE.contains(&number))
            {
                archiver.on_response(number, response);
            } else {
                self.commands.on_response(number, response);
            }
        }
    }

    /// Submits the requests of a command, and returns their number.
    fn start(&mut self, number: u64, command: AdminCommand) -> Result<usize, AdminError> {
        // A joining node learns the shard key with its first metadata.
        let is_joining = self.routing.metadata().is_some_and(|metadata| metadata.version() == 0);
        if is_joining
            && matches!(
                command,
                AdminCommand::Publish(_)
                    | AdminCommand::Backup(_)
                    | AdminCommand::ResendDeadLetter { .. }
                    | AdminCommand::DiscardDeadLetter { .. }
                    | AdminCommand::StoreDeadLetter { .. }
            )
        {
            return Err(AdminError::Unavailable);
        }
        let backend = self.routing.admin_mut();
        let placement = backend.placement();
        let to_shard = |shard, op| AdminStep::Shard(shard, Op::Admin(Box::new(op)));
        let publish = |message: Message| {
            vec![AdminStep::Shard(placement.topic_shard(&message.topic), Op::Report(Rc::new(message)))]
        };
        let requests = match command {
            AdminCommand::ChangeSettings(change) if change.bytes() > SETTINGS_BYTES_MAX => {
                return Err(AdminError::SettingsFull);
            }
            AdminCommand::ChangeSettings(change) => vec![AdminStep::Settings(change)],
            AdminCommand::Publish(mut message) => {
                check_admin_publish(&message, self.gateway.limits()).map_err(AdminError::Invalid)?;
                let turn = self.gateway.turn();
                match DisallowedCharacter::find(&message.topic, &message.properties) {
                    None => turn.annotator.on_arrival(&mut message, turn.wall()),
                    // Such a retained message must be deletable. Without an annotation, QoS 0 is not queued.
                    Some(_) if message.retain && message.payload.is_empty() => message.qos = QoS::AtMostOnce,
                    Some(character) => return Err(AdminError::Invalid(character.to_string())),
                }
                publish(Message { expires_at: None, ..message })
            }
            AdminCommand::ResendDeadLetter { bridge, .. }
            | AdminCommand::DiscardDeadLetter { bridge, .. }
                if bridge.contains(['/', '+', '#', '\0']) || bridge.len() > 1_000 =>
            {
                return Err(AdminError::Invalid("the name of the bridge is invalid".to_owned()));
            }
            AdminCommand::ResendDeadLetter { bridge, message } => publish(message.to_resent(&bridge)),
            AdminCommand::DiscardDeadLetter { bridge, id } => publish(dead_letters::deletion(&bridge, id)),
            AdminCommand::StoreDeadLetter { client_id, message } => {
                let stored = message.to_stored(&dead_letters::store_of_session(&client_id));
                publish(Message { expires_at: None, ..stored })
            }
            AdminCommand::SkipMessage(QueuedMessageId { shard, session, position }) => {
                vec![AdminStep::Shard(
                    shard,
                    Op::Connection(Box::new(ConnectionOp::Skip { session, position })),
                )]
            }
            AdminCommand::DeleteSession { client_id } if is_node(&client_id) => {
                return Err(AdminError::Invalid("a client identifier cannot contain U+0000".to_owned()));
            }
            AdminCommand::DeleteSession { client_id } => {
                vec![to_shard(placement.session_shard(&client_id), AdminOp::DeleteSession(client_id))]
            }
            AdminCommand::DeleteOwnedSession { client_id, user } => {
                vec![to_shard(
                    placement.session_shard(&client_id),
                    AdminOp::DeleteOwnedSession { client_id, user },
                )]
            }
            AdminCommand::Backup(BackupRequest::Describe) => {
                let topology = BackupTopology {
                    shards: placement.shards(),
                    key_levels: placement.key_levels(),
                    is_federated: backend.is_federated(),
                };
                let outcome = AdminOutcome::Backup(BackupResponse::Topology(topology));
                self.commands.outcomes.push((RequestId(number), Ok(outcome)));
                Vec::new()
            }
            AdminCommand::Backup(BackupRequest::Barrier(shard) | BackupRequest::Restore(shard, _))
                if shard.0 >= placement.shards() =>
            {
                return Err(AdminError::Invalid(format!("the cluster has no shard {shard}")));
            }
            AdminCommand::Backup(BackupRequest::Barrier(shard)) => vec![to_shard(shard, AdminOp::Barrier)],
            AdminCommand::Backup(BackupRequest::Export(request)) => vec![AdminStep::Export(request)],
            AdminCommand::Backup(BackupRequest::Restore(..)) if backend.is_federated() => {
                let why = "a backup cannot be restored into a federated node; restore it into a single node \
                           or a cluster of the default architecture";
                return Err(AdminError::Unsupported(why.to_owned()));
            }
            AdminCommand::Backup(BackupRequest::Restore(shard, op)) => {
                let op = AdminOp::Restore(op);
                if op.loads_data() && self.gateway.is_memory_exhausted() {
                    return Err(AdminError::OutOfMemory);
                }
                vec![to_shard(shard, op)]
            }
            AdminCommand::DeleteSessionsOf { user } => placement
                .all()
                .map(|shard| to_shard(shard, AdminOp::DeleteSessionsOf(user.clone())))
                .collect(),
        };
        let count = requests.len();
        for request in requests {
            backend.submit(number, request, &mut self.gateway)?;
        }
        Ok(count)
    }
}

impl PendingCommands {
    /// Records a response. A command ends with its last response or its first error.
    fn on_response(&mut self, number: u64, response: Result<AdminStepResult, AdminError>) {
        let Some(pending) = self.pending.get_mut(&number) else { return };
        pending.remaining -= 1;
        let outcome = response.and_then(|response| match response {
            AdminStepResult::Settings(revision) => Ok(AdminOutcome::Settings { revision }),
            AdminStepResult::Shard(ApplyResult::Accepted { matched }) => {
                Ok(AdminOutcome::Published { matched })
            }
            AdminStepResult::Shard(ApplyResult::Applied) => Ok(AdminOutcome::Skipped),
            AdminStepResult::Shard(ApplyResult::RetainedFull) => Err(AdminError::RetainedFull),
            AdminStepResult::Shard(ApplyResult::QueueFull) => Err(AdminError::QueueFull),
            AdminStepResult::Shard(ApplyResult::Admin(AdminOpResult::Deleted(sessions))) => {
                pending.deleted = pending.deleted.saturating_add(sessions);
                Ok(AdminOutcome::Deleted { sessions: pending.deleted })
            }
            AdminStepResult::Shard(ApplyResult::Admin(AdminOpResult::Barrier(barrier))) => {
                Ok(AdminOutcome::Backup(BackupResponse::Barrier(barrier)))
            }
            AdminStepResult::Shard(ApplyResult::Admin(AdminOpResult::Restore(status))) => {
                Ok(AdminOutcome::Backup(BackupResponse::Restore(status)))
            }
            AdminStepResult::Chunk(chunk) => Ok(AdminOutcome::Backup(BackupResponse::Chunk(chunk))),
            AdminStepResult::Shard(_) => Err(AdminError::Undecided),
        });
        if pending.remaining == 0 || outcome.is_err() {
            self.pending.remove(&number);
            self.outcomes.push((RequestId(number), outcome));
        }
    }
}

/// Applies the limits on clients' publishes to an administrator's. The error explains the refusal.
fn check_admin_publish(message: &Message, limits: &Limits) -> Result<(), String> {
    let bytes_max = limits.packet_bytes_max;
    let deletes_retained = message.retain && message.payload.is_empty();
    if message.topic.is_reserved() || is_node(&message.publisher) {
        Err("topics below $SYS and $dead-letter are reserved for the broker; choose another topic".to_owned())
    } else if deletes_retained {
        // Deletions skip the limits, because the retained message may have been stored under higher ones.
        Ok(())
    } else if !limits.allow_topic(message.topic.as_str()) {
        Err("the topic exceeds `limits.topic_levels_max` or `limits.topic_bytes_max`".to_owned())
    } else if message.size() > u64::from(bytes_max) {
        Err(format!("the message has {} bytes, but `limits.packet_bytes_max` is {bytes_max}", message.size()))
    } else {
        Ok(())
    }
}
