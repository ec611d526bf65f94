//! Executes the operator's [`OperatorCommand`]s on a broker core, as the admin API of the real runtime does.

use crate::history::{AdminEvent, FaultId, MessageId, QoS};
use crate::scenario::OperatorCommand;
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{PublishProperties, QoS as CoreQoS};
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::admin::browse::{NodeBrowser, StuckMessage};
use broker_core::internal::admin::{self, AdminCommand, Message, RequestId};
use broker_core::time::Instant;
use broker_core::{Broker, TopicName};
use bytes::Bytes;
use bytestring::ByteString;

/// A command that waits for the next event loop iteration of `node`.
pub(crate) struct QueuedCommand {
    pub(crate) fault: FaultId,
    pub(crate) node: NodeId,
    pub(crate) command: OperatorCommand,
    /// The identifier of the client that the command names.
    pub(crate) client_id: ByteString,
}

/// The message that blocks the session of `client_id`, in a shard that the node leads.
fn blocking_message<'b>(browser: &NodeBrowser<'b>, client_id: &str) -> Option<StuckMessage<'b>> {
    browser.stuck_messages().find(|stuck| stuck.client == client_id && stuck.is_blocking())
}

/// Whether a message blocks the session of `client_id` at this node.
pub(crate) fn is_blocked(broker: &dyn Broker, now: Instant, client_id: &str) -> bool {
    NodeBrowser::of(broker, now).is_some_and(|browser| blocking_message(&browser, client_id).is_some())
}

impl QueuedCommand {
    /// Whether the command waits for a message that is being read from disk.
    pub(super) fn must_wait(&self, broker: &dyn Broker, now: Instant) -> bool {
        matches!(self.command, OperatorCommand::Skip(_))
            && NodeBrowser::of(broker, now)
                .and_then(|browser| blocking_message(&browser, &self.client_id))
                .is_some_and(|stuck| stuck.message.is_none())
    }

    /// Executes the command and appends its records to `events`. Returns the request if an outcome follows.
    /// Does nothing if the core cannot be administered.
    pub(super) fn execute(
        self,
        broker: &mut dyn Broker,
        now: Instant,
        events: &mut Vec<AdminEvent>,
    ) -> Option<RequestId> {
        let QueuedCommand { fault, node, command, client_id } = self;
        let browser = NodeBrowser::of(broker, now)?;
        let request = match &command {
            OperatorCommand::Publish { topic, qos, retain } => {
                publish(topic, MessageId::of_operator(fault).payload(0), *qos, *retain)?
            }
            OperatorCommand::DeleteRetained(topic) => publish(topic, Bytes::new(), QoS::AtMostOnce, true)?,
            OperatorCommand::DeleteSession(_) => AdminCommand::DeleteSession { client_id },
            OperatorCommand::DeleteSessionsOf(_) => AdminCommand::DeleteSessionsOf { user: client_id },
            OperatorCommand::Kick(_) | OperatorCommand::Ban(_) | OperatorCommand::Redirect(_) => {
                let conns = browser.clients().filter(|(_, view)| view.client == client_id);
                for conn in conns.map(|(conn, _)| conn).collect::<Vec<ConnId>>() {
                    let reason = close(admin::of_mut(broker)?, now, conn, &command) as u8;
                    events.push(AdminEvent::Closed { conn, reason });
                }
                return None;
            }
            OperatorCommand::Balance => {
                let candidates = browser.redirectable().filter(|entry| entry.risk.is_none());
                let candidates: Vec<ConnId> = candidates.map(|entry| entry.conn).collect();
                events.extend(candidates.iter().map(|&conn| AdminEvent::Movable { conn }));
                let conn = *candidates.first()?;
                let reason = close(admin::of_mut(broker)?, now, conn, &command) as u8;
                events.push(AdminEvent::Closed { conn, reason });
                return None;
            }
            OperatorCommand::Skip(_) => {
                let stuck = blocking_message(&browser, &client_id)?;
                let message = MessageId::parse(&stuck.message?.payload)?;
                events.push(AdminEvent::Skipping { fault, client_id, message });
                AdminCommand::SkipMessage(stuck.id)
            }
            OperatorCommand::List => {
                events.push(list(&browser, node));
                return None;
            }
            OperatorCommand::SetAddress => unreachable!("the operator sends membership changes as inputs"),
        };
        events.push(AdminEvent::Submitted { fault, node, command });
        Some(admin::of_mut(broker)?.submit(now, request))
    }
}

/// `None` if the topic is invalid, which the admin API refuses before the core sees it.
fn publish(topic: &str, payload: Bytes, qos: QoS, retain: bool) -> Option<AdminCommand> {
    Some(AdminCommand::Publish(Message {
        topic: TopicName::parse(topic.into()).ok()?,
        payload,
        qos: [CoreQoS::AtMostOnce, CoreQoS::AtLeastOnce, CoreQoS::ExactlyOnce][qos as usize],
        retain,
        properties: PublishProperties::default(),
        publisher: ByteString::new(),
        expires_at: None,
    }))
}

/// Closes a connection, and returns the documented reason code.
fn close(
    admin: &mut dyn admin::AdminApi,
    now: Instant,
    conn: ConnId,
    command: &OperatorCommand,
) -> ReasonCode {
    match command {
        OperatorCommand::Ban(_) => {
            admin.refuse_banned(now, conn);
            ReasonCode::NotAuthorized
        }
        OperatorCommand::Redirect(_) | OperatorCommand::Balance => {
            admin.redirect(now, conn, Some("another-node:1883".into()));
            ReasonCode::UseAnotherServer
        }
        _ => {
            admin.disconnect(now, conn);
            ReasonCode::AdministrativeAction
        }
    }
}

fn list(browser: &NodeBrowser<'_>, node: NodeId) -> AdminEvent {
    let tagged = |message: &Message| Some((message.topic.to_string(), MessageId::parse(&message.payload)?));
    AdminEvent::Listed {
        node,
        shards: browser.led_shards().collect(),
        conns: browser.clients().map(|(conn, view)| (conn, view.client)).collect(),
        sessions: browser.sessions().map(|session| session.client.to_owned()).collect(),
        retained: browser.retained(None).filter_map(tagged).collect(),
    }
}
