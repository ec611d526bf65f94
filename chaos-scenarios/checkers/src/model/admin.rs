//! The operator's administrative commands, with their answers.

use super::RecordIndex;
use super::writes::RetainedWrite;
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::admin::AdminError;
use broker_core::time::Instant;
use sim::history::{AdminEvent, EventKind, FaultId, History, MessageId, QoS};
use sim::scenario::{OperatorCommand, Scenario};
use std::collections::BTreeMap;

/// The reason code Not Authorized, with which a ban closes a connection.
pub(crate) const BANNED: u8 = 0x87;

/// The administrative commands of a run.
#[derive(Debug, Default)]
pub(crate) struct AdminLog<'a> {
    /// The commands that need a log entry, in the order of their submission.
    pub(crate) requests: Vec<AdminRequest<'a>>,
    /// The connections that the operator closed, each with the record, time and reason code of the command.
    pub(crate) closes: Vec<(ConnId, RecordIndex, Instant, u8)>,
    /// The queued messages that the operator has tried to remove.
    pub(crate) skips: Vec<SkippedMessage<'a>>,
}

/// The target of a command that skips a message.
#[derive(Debug)]
pub(crate) struct SkippedMessage<'a> {
    pub(crate) fault: FaultId,
    pub(crate) index: RecordIndex,
    pub(crate) client_id: &'a str,
    pub(crate) tag: MessageId,
}

/// A command that needs a log entry.
#[derive(Debug)]
pub(crate) struct AdminRequest<'a> {
    pub(crate) fault: FaultId,
    pub(crate) node: NodeId,
    pub(crate) command: &'a OperatorCommand,
    /// The client identifier whose session the command deletes.
    pub(crate) deletes: Option<&'a str>,
    pub(crate) submitted: RecordIndex,
    pub(crate) submitted_at: Instant,
    pub(crate) answer: Option<(RecordIndex, Instant, &'a Result<u64, AdminError>)>,
}

/// A message that the operator published. An empty payload deletes a retained message.
pub(crate) struct AdminMessage<'a> {
    pub(crate) topic: &'a str,
    pub(crate) tag: Option<MessageId>,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
}

impl AdminMessage<'_> {
    pub(crate) fn bytes(&self) -> u64 {
        (self.topic.len() + self.tag.map_or(0, |tag| tag.payload(0).len())) as u64
    }
}

impl<'a> AdminRequest<'a> {
    /// The record and the time of the command's success.
    pub(crate) fn acknowledged(&self) -> Option<(RecordIndex, Instant)> {
        self.answer.filter(|(.., result)| result.is_ok()).map(|(index, at, _)| (index, at))
    }

    /// Whether the answer says that the command had no effect.
    pub(crate) fn is_ineffective(&self) -> bool {
        self.answer.is_some_and(|(.., result)| match result {
            Ok(sessions) => self.deletes.is_some() && *sessions == 0,
            Err(error) => *error != AdminError::Undecided,
        })
    }

    pub(crate) fn message(&self) -> Option<AdminMessage<'a>> {
        match self.command {
            OperatorCommand::Publish { topic, qos, retain } => Some(AdminMessage {
                topic,
                tag: Some(MessageId::of_operator(self.fault)),
                qos: *qos,
                retain: *retain,
            }),
            OperatorCommand::DeleteRetained(topic) => {
                Some(AdminMessage { topic, tag: None, qos: QoS::AtMostOnce, retain: true })
            }
            _ => None,
        }
    }
}

impl<'a> AdminLog<'a> {
    pub(super) fn new(scenario: &'a Scenario, history: &'a History) -> Self {
        let mut log = AdminLog::default();
        for (index, record) in history.records.iter().enumerate() {
            let EventKind::Admin(event) = &record.kind else { continue };
            match &**event {
                AdminEvent::Submitted { fault, node, command } => log.requests.push(AdminRequest {
                    fault: *fault,
                    node: *node,
                    command,
                    deletes: match command {
                        OperatorCommand::DeleteSession(client)
                        | OperatorCommand::DeleteSessionsOf(client) => {
                            Some(&*scenario.clients[client.index()].client_id)
                        }
                        _ => None,
                    },
                    submitted: index,
                    submitted_at: record.at,
                    answer: None,
                }),
                AdminEvent::Answered { fault, result } => {
                    let request = log.requests.iter_mut().rfind(|request| request.fault == *fault);
                    request.expect("an answer follows its command").answer = Some((index, record.at, result));
                }
                AdminEvent::Closed { conn, reason } => log.closes.push((*conn, index, record.at, *reason)),
                AdminEvent::Skipping { fault, client_id, message } => {
                    log.skips.push(SkippedMessage { fault: *fault, index, client_id, tag: *message });
                }
                _ => {}
            }
        }
        log
    }

    /// Whether the operator banned the client of `conn` while it was connected, which discards its will.
    pub(crate) fn is_banned(&self, conn: ConnId) -> bool {
        self.closes.iter().any(|(id, .., reason)| *id == conn && *reason == BANNED)
    }

    /// The messages that the operator may have published.
    pub(crate) fn messages(&self) -> impl Iterator<Item = (&AdminRequest<'a>, AdminMessage<'a>)> {
        let effective = self.requests.iter().filter(|request| !request.is_ineffective());
        effective.filter_map(|request| Some((request, request.message()?)))
    }

    /// Adds the operator's retained messages and deletions. Each gets a connection number that no client has.
    pub(super) fn add_writes(&self, writes: &mut BTreeMap<&'a str, Vec<RetainedWrite>>) {
        for (request, message) in self.messages().filter(|(_, message)| message.retain) {
            let list = writes.entry(message.topic).or_default();
            let write = RetainedWrite {
                tag: message.tag,
                qos: message.qos,
                expiry_s: None,
                client: MessageId::of_operator(request.fault).publisher,
                sent: vec![(request.submitted, ConnId(u64::MAX - u64::from(request.fault.0)))],
                acknowledged: request.acknowledged().map(|(index, _)| index),
                refused: false,
                will: false,
            };
            list.insert(list.partition_point(|other| other.first() < request.submitted), write);
        }
    }
}
