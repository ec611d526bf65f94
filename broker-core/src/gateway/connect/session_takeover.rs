//! Attaches a connection to its session, and closes the old connection on a session takeover.

use crate::api::{Output, TimerKind};
use crate::base::ids::{ConnId, Incarnation, Position, ShardId};
use crate::base::lazy_box::LazyBox;
use crate::codec::ReasonCode;
use crate::codec::packet::{ConnAck, Packet, Version};
use crate::event::Event;
use crate::gateway::Intent;
use crate::gateway::cold_state::ColdState;
use crate::gateway::connected_client::{ClientLimits, ConnectedClient};
use crate::gateway::connection::{Attaching, Conn, ConnState};
use crate::gateway::flow_control::pause_reasons::Pause;
use crate::gateway::outbound::delivery_cursor::{Feed, Feeds};
use crate::gateway::state::Gateway;
use crate::gateway::topic_alias;
use crate::replication::{Committed, Receipt, ResponseKind};
use crate::shard::{Attachment, Detach, OldConnection, Owner, SentUpto};
use bytestring::ByteString;
use std::num::{NonZeroU16, NonZeroU32};

/// The position at which delivery from a shard's queue resumes.
#[derive(Clone, Copy, Debug)]
pub struct ResumeFrom {
    /// The shard.
    pub shard: ShardId,
    /// All messages below this position are complete.
    pub base: Position,
    /// Messages below this position may have been sent on an earlier connection.
    pub sent: Position,
}

/// The result of attaching a connection to its session.
#[derive(Clone, Copy, Debug)]
pub struct Attached<'a> {
    /// The session and its new epoch.
    pub session: Attachment,
    /// Whether the session existed.
    pub present: bool,
    /// Whether the session outlives its connection.
    pub durable: bool,
    /// The resume position of each of the session's queues.
    pub from: &'a [ResumeFrom],
}

impl Gateway {
    /// Handles a committed attach: sends CONNACK and opens the connection.
    pub fn confirm_attach(&mut self, receipt: Receipt, committed: Committed, attached: &Attached<'_>) {
        let Attached { session, present, .. } = *attached;
        let id = receipt.conn();
        assert_eq!(receipt.spend(committed), ResponseKind::ConnAck, "an attach owes CONNACK");
        let attaching = match self.conns.get_mut(&id) {
            Some(Conn { state: state @ ConnState::Attaching(_), .. }) => {
                std::mem::replace(state, ConnState::Closing)
            }
            _ => ConnState::Closing,
        };
        let ConnState::Attaching(attaching) = attaching else {
            // The connection closed before CONNACK.
            self.detach_unsent(attached);
            return;
        };
        self.forget_attaching(id, &attaching.connect);
        self.shared.timers.clear(TimerKind::ConnectTimeout(id));
        if !self.send_connack(id, &attaching, present) {
            self.detach_unsent(attached);
            let (code, why) = (ReasonCode::PacketTooLarge.code(), "CONNACK is too large for it".to_owned());
            let peer = self.conns.get(&id).map(|conn| conn.peer.to_string()).unwrap_or_default();
            self.event_of(id, Event::Refused { conn: id, peer, code, why: why.clone() });
            self.close(id, ReasonCode::PacketTooLarge, &why);
            return;
        }
        let link = self.link_of(&attaching, attached);
        let connected = Event::Connected {
            conn: id,
            client_id: link.client_id.clone(),
            protocol: self.conns.get(&id).map_or(link.version.level(), |conn| conn.dialect.level),
            session_present: present,
        };
        self.event_of(id, connected);
        self.attached.insert(session.incarnation, id);
        self.index_client_id(id, &link.client_id);
        if let Some(silence_max) = link.silence_max() {
            self.shared.timers.set(TimerKind::KeepAlive(id), self.shared.now + silence_max);
        }
        if let Some(mut client) = self.client(id) {
            client.conn.state = ConnState::Open(Box::new(link));
            client.note_ready();
            client.report_read_rules();
        }
        self.successors.note_changed(id);
        self.pause(id, Pause::Handshake, false);
        self.process(id);
        self.pace(id);
        if self.conns.get(&id).is_some_and(|conn| conn.has_hung_up) {
            self.lost(id);
        }
    }

    /// Detaches a connection on which nothing was sent. The client may already be waiting for the
    /// session on another connection. The CONNECT was never accepted, so the will is discarded.
    /// \[MQTT-3.1.2-7\]
    fn detach_unsent(&mut self, attached: &Attached<'_>) {
        let (session, sent) = (attached.session, SentUpto::new());
        let grace_ms = if attached.present { self.limits.connect_timeout_ms } else { 0 };
        let detach = Detach { session, expiry_s: None, discard_will: true, sent, grace_ms };
        self.shared.intents.push_back(Intent::Detach { receipt: None, detach });
    }

    fn link_of(&self, attaching: &Attaching, attached: &Attached<'_>) -> ConnectedClient {
        let mut feeds = Feeds::default();
        for ResumeFrom { shard, base, sent } in attached.from {
            feeds.add(Feed::new(self.shared.parts, *shard, *base, *sent));
        }
        let connect = &attaching.connect;
        let properties = &connect.properties;
        let limits = ClientLimits {
            receive_max: attaching.receive_max,
            topic_alias_max: properties.topic_alias_max.unwrap_or(0).min(self.limits.topic_alias_out_max),
            problem_information: properties.request_problem_information.unwrap_or(true),
        };
        let mut rare = LazyBox::<ColdState>::default();
        if limits.topic_alias_max > 0 {
            rare.aliases_out = LazyBox::new(topic_alias::Outgoing::new(limits.topic_alias_max));
        }
        ConnectedClient {
            client_id: connect.client_id.clone(),
            user: LazyBox::of(Owner::of(connect.user_name.as_ref())),
            session: attached.session,
            durable: attached.durable,
            is_resumed: attached.present,
            expiry_s: attaching.expiry_s,
            asked_for_expiry: properties.session_expiry_s.is_some_and(|seconds| seconds > 0),
            version: connect.version,
            permissions: attaching.permissions.clone(),
            will: attaching.will_topic.clone().map(Box::new),
            keep_alive_s: attaching.keep_alive_s,
            last_heard: self.shared.now,
            limits,
            inbound: LazyBox::default(),
            unanswered: 0,
            uncommitted: 0,
            order: LazyBox::default(),
            subscriptions: LazyBox::default(),
            local: None,
            local_queue: LazyBox::default(),
            local_queue_bytes: 0,
            rare,
            feeds,
        }
    }

    /// Sends a successful CONNACK. Returns false if it exceeds the client's Maximum Packet Size.
    fn send_connack(&mut self, id: ConnId, attaching: &Attaching, present: bool) -> bool {
        let connect = &attaching.connect;
        let mut connack = ConnAck::new(present, ReasonCode::Success);
        if connect.version == Version::V5 {
            let properties = &mut connack.properties;
            let asked = connect.properties.session_expiry_s.unwrap_or(0);
            properties.session_expiry_s = (asked != attaching.expiry_s).then_some(attaching.expiry_s);
            properties.receive_max = NonZeroU16::new(self.limits.receive_max);
            properties.packet_bytes_max = NonZeroU32::new(self.limits.packet_bytes_max);
            properties.assigned_client_id = attaching.assigned.then(|| connect.client_id.clone());
            properties.topic_alias_max = Some(self.limits.topic_alias_max).filter(|max| *max > 0);
            let changed = attaching.keep_alive_s != connect.keep_alive_s;
            properties.server_keep_alive_s = changed.then_some(attaching.keep_alive_s);
            if let Some(method) = &connect.properties.auth_method {
                properties.auth_method = Some(method.clone());
                properties.auth_data.clone_from(&connect.properties.auth_data);
            }
        }
        let conn = self.conns.get_mut(&id).expect("it is attaching");
        if conn.outbox.is_clean() {
            self.shared.dirty.push(id);
        }
        conn.write(connect.version, Packet::ConnAck(connack))
    }

    /// Whether a connection is still waiting for its attach to commit.
    pub fn is_attaching(&self, id: ConnId) -> bool {
        self.conns.get(&id).is_some_and(|conn| matches!(conn.state, ConnState::Attaching(_)))
    }

    /// Returns how far the session's previous connection had sent its queues, if that connection is
    /// on this node.
    pub fn old_connection(&self, last: Option<Attachment>) -> OldConnection {
        let conn =
            last.and_then(|last| self.attached.get(&last.incarnation)).and_then(|id| self.conns.get(id));
        match conn.map(|conn| &conn.state) {
            Some(ConnState::Open(link) | ConnState::Frozen(link)) if Some(link.session) == last => {
                OldConnection::Sent(link.session, link.sent())
            }
            _ => OldConnection::Unknown,
        }
    }

    /// Aborts the takeover of the session of `client_id` because the new connection has closed. The
    /// client has abandoned its old, frozen connection too, so that is closed unless a further
    /// connection of the client is attaching.
    pub fn abandon_attach(&mut self, client_id: &ByteString) {
        let Some(id) = self.conn_of(client_id) else { return };
        if let Some(Conn { state: ConnState::Frozen(link), .. }) = self.conns.get(&id)
            && !self.is_wanted(client_id, &link.user)
        {
            self.close_for_takeover(id);
        }
    }

    /// Closes a session's connection because its client is about to attach again, on this or
    /// another node. A connection that the client has already ended is skipped: it closes once its
    /// pending packets are applied. \[MQTT-3.1.4-3\]
    pub fn give_way(&mut self, session: Incarnation) {
        if let Some(&id) = self.attached.get(&session)
            && !self.is_ending(id)
        {
            self.close_for_takeover(id);
        }
    }

    fn close_for_takeover(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        // Unfreeze, so that delivery progress and the detach are proposed as for any closed
        // connection.
        match std::mem::replace(&mut conn.state, ConnState::Closing) {
            ConnState::Frozen(link) => conn.state = ConnState::Open(link),
            other => conn.state = other,
        }
        self.close(id, ReasonCode::SessionTakenOver, "another connection uses this client identifier");
    }

    /// Closes a connection whose session was taken over, without detaching the session.
    /// \[MQTT-3.1.4-3\]
    pub fn evict(&mut self, session: Attachment) {
        let Some(&id) = self.attached.get(&session.incarnation) else { return };
        let state = self.conns.get(&id).map(|conn| &conn.state);
        if !matches!(state, Some(ConnState::Open(link) | ConnState::Frozen(link)) if link.session == session)
        {
            return;
        }
        let why = "another connection uses this client identifier";
        self.log_close_reason(id, ReasonCode::SessionTakenOver, why);
        self.send_disconnect(id, ReasonCode::SessionTakenOver, why);
        self.flush_outbox(id);
        self.shared.timers.clear(TimerKind::KeepAlive(id));
        self.shared.timers.clear(TimerKind::Rate(id));
        let Some(Conn { state: ConnState::Open(link) | ConnState::Frozen(link), .. }) =
            self.conns.remove(&id)
        else {
            return;
        };
        self.leave(id, &link);
        self.shared.out.push(Output::CloseClient { conn: id });
        self.event(Event::Disconnected {
            conn: id,
            client_id: Some(link.client_id),
            code: ReasonCode::SessionTakenOver.code(),
            why: "another connection took its session over".to_owned(),
        });
    }
}
