//! Executes the operator's [`AdminCommand`]s on a broker core, as the admin API of the real runtime does.

use crate::history::{AdminEvent, FaultId, Qos, Tag};
use crate::scenario::AdminCommand;
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{PublishProperties, QoS};
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::admin::browse::Browser;
use broker_core::internal::admin::{self, Command, Message, RequestId};
use broker_core::time::Instant;
use broker_core::{Broker, TopicName};
use bytes::Bytes;
use bytestring::ByteString;

/// A command that waits for the next event loop iteration of `node`.
pub(crate) struct QueuedCommand {
    pub(crate) fault: FaultId,
    pub(crate) node: NodeId,
    pub(crate) command: AdminCommand,
    /// The identifier of the client that the command names.
    pub(crate) client_id: ByteString,
}

impl QueuedCommand {
    /// Executes the command and appends its records to `events`. Returns the request if an outcome follows.
    /// Does nothing if the core cannot be administered.
    pub(super) fn execute(
        self,
        broker: &mut dyn Broker,
        now: Instant,
        events: &mut Vec<AdminEvent>,
    ) -> Option<RequestId> {
        let QueuedCommand { fault, node, command, client_id } = self;
        let browser = Browser::of(broker, now)?;
        let request = match &command {
            AdminCommand::Publish { topic, qos, retain } => {
                publish(topic, Tag::of_operator(fault).payload(0), *qos, *retain)?
            }
            AdminCommand::DeleteRetained(topic) => publish(topic, Bytes::new(), Qos::AtMostOnce, true)?,
            AdminCommand::DeleteSession(_) => Command::DeleteSession { client_id },
            AdminCommand::DeleteSessionsOf(_) => Command::DeleteSessionsOf { user: client_id },
            AdminCommand::Kick(_) | AdminCommand::Ban(_) | AdminCommand::Redirect(_) => {
                let conns = browser.clients().filter(|(_, view)| view.client == client_id);
                for conn in conns.map(|(conn, _)| conn).collect::<Vec<ConnId>>() {
                    let reason = close(admin::of_mut(broker)?, now, conn, &command) as u8;
                    events.push(AdminEvent::Closed { conn, reason });
                }
                return None;
            }
            AdminCommand::Balance => {
                let candidates = browser.redirectable().filter(|entry| entry.risk.is_none());
                let candidates: Vec<ConnId> = candidates.map(|entry| entry.conn).collect();
                events.extend(candidates.iter().map(|&conn| AdminEvent::Movable { conn }));
                let conn = *candidates.first()?;
                let reason = close(admin::of_mut(broker)?, now, conn, &command) as u8;
                events.push(AdminEvent::Closed { conn, reason });
                return None;
            }
            AdminCommand::List => {
                events.push(list(&browser, node));
                return None;
            }
            AdminCommand::SetAddress => unreachable!("the operator sends membership changes as inputs"),
        };
        events.push(AdminEvent::Submitted { fault, node, command });
        Some(admin::of_mut(broker)?.submit(now, request))
    }
}

/// `None` if the topic is invalid, which the admin API refuses before the core sees it.
fn publish(topic: &str, payload: Bytes, qos: Qos, retain: bool) -> Option<Command> {
    Some(Command::Publish(Message {
        topic: TopicName::parse(topic.into()).ok()?,
        payload,
        qos: [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][qos as usize],
        retain,
        properties: PublishProperties::default(),
        publisher: ByteString::new(),
        expires_at: None,
    }))
}

/// Closes a connection, and returns the documented reason code.
fn close(admin: &mut dyn admin::Admin, now: Instant, conn: ConnId, command: &AdminCommand) -> ReasonCode {
    match command {
        AdminCommand::Ban(_) => {
            admin.refuse_banned(now, conn);
            ReasonCode::NotAuthorized
        }
        AdminCommand::Redirect(_) | AdminCommand::Balance => {
            admin.redirect(now, conn, Some("another-node:1883".into()));
            ReasonCode::UseAnotherServer
        }
        _ => {
            admin.disconnect(now, conn);
            ReasonCode::AdministrativeAction
        }
    }
}

fn list(browser: &Browser<'_>, node: NodeId) -> AdminEvent {
    let tagged = |message: &Message| Some((message.topic.to_string(), Tag::parse(&message.payload)?));
    AdminEvent::Listed {
        node,
        shards: browser.led_shards().collect(),
        conns: browser.clients().map(|(conn, view)| (conn, view.client)).collect(),
        sessions: browser.sessions().map(|session| session.client.to_owned()).collect(),
        retained: browser.retained(None).filter_map(tagged).collect(),
    }
}
