//! On-demand packet tracing for selected clients or topics. Passwords and authentication data are never read.

use crate::base::ids::PacketId;
use crate::base::text;
use crate::codec::ReasonCode;
use crate::codec::packet::{Connect, Packet, Publish, QoS};
use crate::gateway::connection::Conn;
use crate::message::Message;
use crate::topic::TopicName;
use crate::view::{Direction, TraceBatch, TraceFilter, TracedMessage, TracedPacket, payload_preview};
use bytestring::ByteString;

/// The capacity of the trace buffer. Further packets are only counted.
const BUFFERED_PACKETS_MAX: usize = 1_000;
/// The length at which a list of filters, or another text of a client, is truncated.
const DETAIL_BYTES_MAX: usize = 1_000;

/// Captures packets until the driver takes them. Costs a single comparison per packet when tracing
/// is off.
#[derive(Debug, Default)]
pub(crate) struct PacketTracer {
    filters: Vec<TraceFilter>,
    captured: TraceBatch,
    /// The index of the inbound packet that is being handled, if it was captured.
    request: Option<usize>,
}

impl PacketTracer {
    /// Replaces the trace filters. An empty list disables tracing and discards the captured packets.
    pub(crate) fn set_filters(&mut self, filters: Vec<TraceFilter>) {
        if filters.is_empty() {
            self.take();
        }
        self.filters = filters;
    }

    /// Takes the packets captured since the last call.
    pub(crate) fn take(&mut self) -> TraceBatch {
        self.request = None;
        std::mem::take(&mut self.captured)
    }

    /// Traces a packet other than CONNECT, CONNACK and PUBLISH.
    #[inline]
    pub(crate) fn on_packet(&mut self, conn: &Conn, direction: Direction, packet: &Packet) {
        if !self.filters.is_empty() && !matches!(packet, Packet::Publish(_)) {
            self.capture_packet(conn, direction, packet);
        }
    }

    /// Traces a PUBLISH from a client, before it is validated.
    #[inline]
    pub(crate) fn on_inbound_publish(&mut self, conn: &Conn, publish: &Publish, topic: &TopicName) {
        if !self.filters.is_empty() {
            let flags = (publish.qos, publish.retain, publish.id);
            self.capture_publish(conn, Direction::In, topic, &publish.payload, flags);
        }
    }

    /// Traces a PUBLISH to a client, with the QoS and RETAIN flag that it has on this connection.
    #[inline]
    pub(crate) fn on_publish(
        &mut self,
        conn: &Conn,
        message: &Message,
        qos: QoS,
        retain: bool,
        id: Option<PacketId>,
    ) {
        if !self.filters.is_empty() {
            self.capture_publish(conn, Direction::Out, &message.topic, &message.payload, (qos, retain, id));
        }
    }

    pub(crate) fn on_connect(&mut self, conn: &Conn, connect: &Connect) {
        let Some(entry) = self.capture(Some(&connect.client_id), Direction::In, "CONNECT", None) else {
            return;
        };
        let version = match conn.dialect.level {
            3 => "3.1",
            4 => "3.1.1",
            _ => "5.0",
        };
        let parts = [
            Some(format!("MQTT {version} from {}", conn.peer)),
            Some(connect.user_name.as_deref().map_or("no user".to_owned(), |user| format!("user {user:?}"))),
            Some(if connect.password.is_some() { "with a password" } else { "no password" }.to_owned()),
            connect.properties.auth_method.as_deref().map(|method| format!("method {method:?}")),
            connect.clean_start.then(|| "clean start".to_owned()),
            Some(format!("keep alive {} s", connect.keep_alive_s)),
            connect.will.as_ref().map(|will| format!("will on {:?}", will.topic.as_str())),
        ];
        entry.detail = Some(list(&mut parts.into_iter().flatten()));
    }

    /// Traces a step of the connection's lifecycle that the broker takes: CONNACK, AUTH, or `CLOSE` for its
    /// end.
    pub(crate) fn on_lifecycle(&mut self, conn: &Conn, step: &'static str, reason: ReasonCode, why: &str) {
        if !self.filters.is_empty()
            && let Some(entry) =
                self.capture(conn.client_name().client_id.as_ref(), Direction::Out, step, None)
        {
            (entry.reason, entry.detail) = (Some(reason.code()), Some(truncated(why).to_owned()));
        }
    }

    /// Marks the PUBLISH or SUBSCRIBE that is being handled as denied, and gives its first cause.
    pub(crate) fn on_denied(&mut self, reason: ReasonCode, why: &str) {
        let Some(entry) = self.request.take().map(|index| &mut self.captured.packets[index]) else { return };
        let filters = entry.detail.take().map_or(String::new(), |filters| filters + "; ");
        (entry.reason, entry.detail) =
            (Some(reason.code()), Some(format!("{filters}denied: {}", truncated(why))));
    }

    /// Replaces the text `why` in the entries of `client` with `explained`.
    pub(crate) fn explain(&mut self, client: &str, why: &str, explained: &str) {
        let entries = self.captured.packets.iter_mut().filter(|entry| *entry.client == *client);
        for detail in entries.filter_map(|entry| entry.detail.as_mut()) {
            if let Some(start) = detail.strip_suffix(why) {
                *detail = format!("{start}{explained}");
            }
        }
    }

    #[cold]
    fn capture_packet(&mut self, conn: &Conn, direction: Direction, packet: &Packet) {
        let (client, name) = (conn.client_name().client_id, packet.packet_type().name());
        let Some(entry) = self.capture(client.as_ref(), direction, name, None) else { return };
        let errors = |reasons: &[ReasonCode]| {
            let mut names = reasons
                .iter()
                .map(|reason| if reason.is_error() { reason.name() } else { "accepted" }.to_owned());
            reasons.iter().any(|reason| reason.is_error()).then(|| list(&mut names))
        };
        let (id, reasons, filters) = match packet {
            Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack) => {
                (Some(ack.id), std::slice::from_ref(&ack.reason), None)
            }
            Packet::Subscribe(subscribe) => {
                let mut filters = subscribe
                    .filters
                    .iter()
                    .map(|one| format!("{:?} QoS {}", &*one.filter, one.options.qos as u8));
                (Some(subscribe.id), &[][..], Some(list(&mut filters)))
            }
            Packet::SubAck(ack) => (Some(ack.id), &*ack.reasons, None),
            Packet::Unsubscribe(unsubscribe) => {
                let mut filters = unsubscribe.filters.iter().map(|filter| format!("{:?}", &**filter));
                (Some(unsubscribe.id), &[][..], Some(list(&mut filters)))
            }
            Packet::UnsubAck(ack) => (Some(ack.id), &*ack.reasons, None),
            Packet::Disconnect(disconnect) => (None, std::slice::from_ref(&disconnect.reason), None),
            _ => (None, &[][..], None),
        };
        entry.id = id.map(PacketId::get);
        entry.reason = reasons.first().map(|reason| reason.code());
        entry.detail = filters.or_else(|| errors(reasons));
    }

    #[cold]
    fn capture_publish(
        &mut self,
        conn: &Conn,
        direction: Direction,
        topic: &TopicName,
        payload: &[u8],
        (qos, retain, id): (QoS, bool, Option<PacketId>),
    ) {
        let Some(entry) = self.capture(conn.client_id(), direction, "PUBLISH", Some(topic)) else { return };
        let (bytes, text) = (payload.len() as u64, payload_preview(payload));
        entry.id = id.map(PacketId::get);
        entry.message = Some(TracedMessage { topic: topic.owned(), qos: qos as u8, retain, bytes, text });
    }

    /// Appends an entry for the caller to complete, if a filter selects it and the buffer has space.
    fn capture(
        &mut self,
        client: Option<&ByteString>,
        direction: Direction,
        packet: &'static str,
        topic: Option<&TopicName>,
    ) -> Option<&mut TracedPacket> {
        self.request = None;
        let client =
            client.filter(|client| self.filters.iter().any(|filter| filter.includes(client, topic)))?;
        let entries = &mut self.captured.packets;
        if entries.len() >= BUFFERED_PACKETS_MAX {
            self.captured.left_out += 1;
            return None;
        }
        self.request = (direction == Direction::In).then_some(entries.len());
        let packet = TracedPacket {
            client: text::own(client),
            direction,
            packet,
            id: None,
            reason: None,
            message: None,
            detail: None,
        };
        entries.push(packet);
        entries.last_mut()
    }
}

fn list(items: &mut dyn Iterator<Item = String>) -> String {
    let mut text = String::new();
    for item in items {
        text = if text.is_empty() { item } else { format!("{text}, {item}") };
        if text.len() > DETAIL_BYTES_MAX {
            return format!("{}...", truncated(&text));
        }
    }
    text
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(DETAIL_BYTES_MAX)]
}
