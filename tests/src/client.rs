//! A blocking MQTT client that exposes every packet, and acknowledges a message only when told to.

use crate::{TIMEOUT, poll_until};
use broker_core::TopicName;
use broker_core::auth::Password;
use broker_core::codec::packet::{
    Ack, ConnAck, Connect, Disconnect, Publish, Subscribe, SubscribeFilter, SubscribeProperties,
    SubscriptionOptions, Unsubscribe, Will,
};
use broker_core::codec::{DecodeError, Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use bytes::Bytes;
use quorate_node::mqtt_client::MqttClient;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::{fmt, mem};

/// The packet identifier of each request, unless the test gives another.
pub const PACKET_ID: PacketId = PacketId::new(9).expect("the identifier is not 0");

/// An MQTT 3.1.1 CONNECT for a clean session, with a keep alive of 60 s.
pub fn v3(client_id: &str) -> Connect {
    Connect { keep_alive_s: 60, ..Connect::new(Version::V3, client_id) }
}

/// An MQTT 5.0 CONNECT for a clean session, without a keep alive.
pub fn v5(client_id: &str) -> Connect {
    Connect::new(Version::V5, client_id)
}

/// A QoS 1 message.
pub fn qos1(topic: &str, payload: impl AsRef<[u8]>) -> Publish {
    let payload = Bytes::copy_from_slice(payload.as_ref());
    Publish { qos: QoS::AtLeastOnce, id: Some(PACKET_ID), ..Publish::new(topic, payload) }
}

/// A QoS 1 will message that is not retained.
pub fn will(topic: &str, payload: &'static str) -> Will {
    let topic = TopicName::parse(topic.into()).expect("the topic is valid");
    let properties = Default::default();
    Will { qos: QoS::AtLeastOnce, retain: false, topic, payload: payload.into(), properties }
}

/// A successful acknowledgement.
pub fn ack(id: PacketId) -> Ack {
    Ack::new(id, ReasonCode::Success)
}

/// Builder methods for a CONNECT.
pub trait ConnectExt: Sized {
    /// Resumes or creates a session that never expires.
    fn durable(self) -> Self {
        self.durable_for(u32::MAX)
    }

    /// Resumes or creates a session. In MQTT 5.0, it expires after `expiry_s` seconds.
    fn durable_for(self, expiry_s: u32) -> Self;

    /// Sets the user name and the password, if any.
    fn login<'a>(self, credentials: impl Into<Option<(&'a str, &'a str)>>) -> Self;
}

impl ConnectExt for Connect {
    fn durable_for(mut self, expiry_s: u32) -> Self {
        self.properties.session_expiry_s = (self.version == Version::V5).then_some(expiry_s);
        Connect { clean_start: false, ..self }
    }

    fn login<'a>(self, credentials: impl Into<Option<(&'a str, &'a str)>>) -> Self {
        let login = credentials.into().map(|(user, text)| (user.into(), Password::new(text.to_owned())));
        let (user_name, password) = login.unzip();
        Connect { user_name, password, ..self }
    }
}

/// The transport of a [`Client`].
pub trait ClientStream: Read + Write + Send {}

impl<S: Read + Write + Send> ClientStream for S {}

/// An address to connect to, or an open TCP or TLS stream.
pub trait Endpoint {
    /// Opens the transport.
    fn open(self) -> io::Result<Box<dyn ClientStream>>;
}

impl Endpoint for SocketAddr {
    fn open(self) -> io::Result<Box<dyn ClientStream>> {
        TcpStream::connect_timeout(&self, TIMEOUT)?.open()
    }
}

impl Endpoint for TcpStream {
    fn open(self) -> io::Result<Box<dyn ClientStream>> {
        Ok(Box::new(with_timeouts(self)?))
    }
}

/// Opens a TCP connection whose reads and writes time out.
#[track_caller]
pub fn dial(address: SocketAddr) -> TcpStream {
    TcpStream::connect(address).and_then(with_timeouts).expect("the address accepts connections")
}

fn with_timeouts(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connects, and returns the [`Client::connack`].
#[track_caller]
pub fn connack(to: impl Endpoint, connect: Connect) -> [u8; 2] {
    Client::handshake(to, connect).connack()
}

/// The return code for a clean session. `None` if the broker or TLS ends the connection without a CONNACK.
#[track_caller]
pub fn return_code(to: impl Endpoint, connect: Connect) -> Option<u8> {
    match Client::try_handshake(to.open(), connect).map(|client| client.connack()) {
        Ok([0, code]) => Some(code),
        Err(error) if !matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::ConnectionRefused) => None,
        other => panic!("CONNECT was answered with {other:?}"),
    }
}

/// Whether the broker currently accepts an anonymous MQTT 3.1.1 client.
pub fn is_admitted(address: SocketAddr, client_id: &str) -> bool {
    return_code(address, v3(client_id)) == Some(0)
}

/// Connects, subscribes to `topic`, and returns the payload of its retained QoS 1 message.
#[track_caller]
pub fn read_retained(address: SocketAddr, topic: &str) -> String {
    let mut reader = Client::connect(address, v3("reader"));
    reader.subscribe(topic);
    reader.next_payload(topic)
}

/// Whether `error` is a lost connection, as after a kill of the broker.
pub fn is_connection_lost(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionRefused, ConnectionReset, UnexpectedEof};
    [UnexpectedEof, ConnectionReset, ConnectionRefused, ConnectionAborted, BrokenPipe].contains(&error.kind())
}

/// Whether `error` is a CONNACK or DISCONNECT that tells the client to retry, or to try another node.
pub fn is_unavailable(error: &io::Error) -> bool {
    error.kind() == ErrorKind::ResourceBusy
}

fn is_temporary(reason: ReasonCode) -> bool {
    use ReasonCode::{ServerBusy, ServerMoved, ServerShuttingDown, ServerUnavailable, UseAnotherServer};
    [ServerUnavailable, ServerBusy, ServerShuttingDown, UseAnotherServer, ServerMoved].contains(&reason)
}

pub(crate) fn refusal(reason: ReasonCode) -> io::Error {
    let kind = if is_temporary(reason) { ErrorKind::ResourceBusy } else { ErrorKind::PermissionDenied };
    io::Error::new(kind, format!("the broker refuses the client: {reason}"))
}

/// An MQTT connection.
///
/// A request fails if the next packet is not its response, unless the client is [`Client::buffered`]. So a
/// [`Client::ping`] also asserts that no message has arrived.
pub struct Client {
    /// The client identifier.
    pub name: String,
    /// The broker's answer to CONNECT.
    pub answer: ConnAck,
    connection: MqttClient<Box<dyn ClientStream>>,
    is_buffered: bool,
    /// The PUBLISH and PUBREL packets that arrived during a request.
    inbox: VecDeque<Packet>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {:?} with {:?}", self.name, self.answer)
    }
}

impl Client {
    /// Connects, and asserts that the broker accepts the client.
    #[track_caller]
    pub fn connect(to: impl Endpoint, connect: Connect) -> Self {
        Client::handshake(to, connect).accepted()
    }

    /// Connects. The CONNACK may be a refusal.
    #[track_caller]
    pub fn handshake(to: impl Endpoint, connect: Connect) -> Self {
        Client::try_handshake(to.open(), connect).expect("CONNECT is answered")
    }

    /// Connects. Fails if the connection ends or the broker refuses the client.
    pub fn try_connect(address: SocketAddr, connect: Connect) -> io::Result<Self> {
        let client = Client::try_handshake(address.open(), connect)?;
        if client.answer.reason.is_error() { Err(refusal(client.answer.reason)) } else { Ok(client) }
    }

    /// Connects, and retries while the broker is unavailable. The final CONNACK may be a refusal.
    #[track_caller]
    pub fn when_available(address: SocketAddr, connect: &Connect) -> Self {
        let attempt = || Client::handshake(address, connect.clone());
        poll_until(attempt, |client| !is_temporary(client.answer.reason))
    }

    /// Opens the transport, and leaves the handshake to the test.
    pub fn without_handshake(to: impl Endpoint, version: Version) -> Self {
        Client::new(to.open().expect("the transport opens"), version)
    }

    fn new(stream: Box<dyn ClientStream>, version: Version) -> Self {
        let (name, is_buffered, inbox) = Default::default();
        let answer = ConnAck::new(false, ReasonCode::Success);
        Client { name, answer, connection: MqttClient::new(stream, version), is_buffered, inbox }
    }

    fn try_handshake(stream: io::Result<Box<dyn ClientStream>>, connect: Connect) -> io::Result<Self> {
        let mut client = Client::new(stream?, connect.version);
        client.name = connect.client_id.to_string();
        match client.try_request(Packet::Connect(Box::new(connect)))? {
            Packet::ConnAck(answer) => Ok(Client { answer, ..client }),
            other => client.unexpected(&other),
        }
    }

    /// Asserts that the broker has accepted the client.
    #[track_caller]
    pub fn accepted(self) -> Self {
        assert_eq!(self.answer.reason, ReasonCode::Success, "{self:?}");
        self
    }

    /// Lets deliveries precede the response to a request, and keeps them for [`Client::receive`].
    pub fn buffered(self) -> Self {
        Client { is_buffered: true, ..self }
    }

    /// Session Present and the return code of the CONNACK, as on the wire.
    pub fn connack(&self) -> [u8; 2] {
        let reason = self.answer.reason;
        let code =
            reason.connack_v3().filter(|_| self.connection.version() == Version::V3).unwrap_or(reason.code());
        [self.answer.session_present.into(), code]
    }

    /// Sends `packets` in one write.
    pub fn try_send(&mut self, packets: &[Packet]) -> io::Result<()> {
        self.connection.blocking_send(packets)
    }

    /// Sends a packet.
    #[track_caller]
    pub fn send(&mut self, packet: Packet) {
        self.try_send(&[packet]).expect("the connection is open");
    }

    /// The next packet. Fails if the connection ends, on a timeout, or if the broker [`is_unavailable`].
    pub fn try_receive(&mut self) -> io::Result<Packet> {
        self.inbox.pop_front().map_or_else(|| self.read_unless_unavailable(), Ok)
    }

    /// The next packet.
    #[track_caller]
    pub fn receive(&mut self) -> Packet {
        self.try_receive().expect("a packet arrives")
    }

    /// Sends a packet, and returns the response.
    #[track_caller]
    pub fn request(&mut self, packet: Packet) -> Packet {
        self.try_request(packet).expect("the request is answered")
    }

    fn try_request(&mut self, packet: Packet) -> io::Result<Packet> {
        let awaits_release = matches!(packet, Packet::PubRec(_));
        self.try_send(&[packet])?;
        loop {
            match self.read_unless_unavailable()? {
                release @ Packet::PubRel(_) if awaits_release => return Ok(release),
                early @ (Packet::Publish(_) | Packet::PubRel(_)) if self.is_buffered => {
                    self.inbox.push_back(early);
                }
                response => return Ok(response),
            }
        }
    }

    /// Sends PINGREQ, and waits for PINGRESP.
    #[track_caller]
    pub fn ping(&mut self) {
        assert_eq!(self.request(Packet::PingReq), Packet::PingResp, "{}", self.name);
    }

    /// Takes all deliveries that precede the response to a ping. The client must be [`Client::buffered`].
    pub fn received_so_far(&mut self) -> Vec<Packet> {
        self.ping();
        mem::take(&mut self.inbox).into()
    }

    /// Takes the deliveries that arrived during earlier requests, which must all be PUBLISH packets.
    pub fn take_buffered(&mut self) -> Vec<Publish> {
        (0..self.inbox.len()).map(|_| self.next_message()).collect()
    }

    /// Subscribes to all `filters` in one packet, and returns the SUBACK code of each.
    #[track_caller]
    pub fn subscribe_with(&mut self, id: Option<u32>, filters: &[(&str, SubscriptionOptions)]) -> Vec<u8> {
        let properties = SubscribeProperties { subscription_id: id, ..SubscribeProperties::default() };
        let filters =
            filters.iter().map(|&(filter, options)| SubscribeFilter { filter: filter.into(), options });
        let subscribe = Subscribe { id: PACKET_ID, properties, filters: filters.collect() };
        match self.request(Packet::Subscribe(subscribe)) {
            Packet::SubAck(ack) if ack.id == PACKET_ID => ack.reasons.iter().map(|it| it.code()).collect(),
            other => self.unexpected(&other),
        }
    }

    /// Subscribes to all `filters` in one packet, and asserts that `qos` is granted.
    #[track_caller]
    pub fn subscribe_at(&mut self, qos: QoS, filters: &[&str]) {
        let options = SubscriptionOptions { qos, ..SubscriptionOptions::default() };
        let granted = self.subscribe_with(None, &Vec::from_iter(filters.iter().map(|it| (*it, options))));
        assert_eq!(
            granted,
            vec![qos as u8; filters.len()],
            "wrong SUBACK codes for the subscription of {} to {filters:?}",
            self.name
        );
    }

    /// Subscribes, and asserts that QoS 1 is granted.
    #[track_caller]
    pub fn subscribe(&mut self, filter: &str) {
        self.subscribe_at(QoS::AtLeastOnce, &[filter]);
    }

    /// Subscribes at QoS 1 and disconnects, so that a durable session queues the matching messages.
    #[track_caller]
    pub fn subscribe_and_leave(mut self, filter: &str) {
        self.subscribe(filter);
        self.disconnect();
    }

    /// Subscribes at QoS 1, and returns the SUBACK code.
    #[track_caller]
    pub fn try_subscribe(&mut self, filter: &str) -> u8 {
        let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
        self.subscribe_with(None, &[(filter, options)])[0]
    }

    /// Unsubscribes from `filters`, and returns the reason code of each.
    pub fn unsubscribe(&mut self, filters: &[&str]) -> Vec<ReasonCode> {
        let filters = filters.iter().map(|filter| (*filter).into()).collect();
        match self.request(Packet::Unsubscribe(Unsubscribe { id: PACKET_ID, user: Vec::new(), filters })) {
            Packet::UnsubAck(ack) => ack.reasons,
            other => self.unexpected(&other),
        }
    }

    /// Publishes at QoS 1 or 2, and returns the reason code of PUBACK or PUBREC. Does not send PUBREL.
    pub fn try_publish(&mut self, message: Publish) -> io::Result<ReasonCode> {
        let (qos, id) = (message.qos, message.id);
        match (self.try_request(Packet::Publish(message))?, qos) {
            (Packet::PubAck(ack), QoS::AtLeastOnce) | (Packet::PubRec(ack), QoS::ExactlyOnce)
                if Some(ack.id) == id =>
            {
                Ok(ack.reason)
            }
            (other, _) => self.unexpected(&other),
        }
    }

    /// Like [`Client::try_publish`], and returns whether the broker has accepted the message.
    #[track_caller]
    pub fn offer(&mut self, message: Publish) -> bool {
        !self.try_publish(message).expect("PUBLISH is answered").is_error()
    }

    /// Publishes at QoS 1 or 2, asserts that the broker accepts the message, and completes the exchange.
    #[track_caller]
    pub fn publish_message(&mut self, message: Publish) {
        let (topic, unreleased) =
            (message.topic.clone(), message.id.filter(|_| message.qos == QoS::ExactlyOnce));
        assert!(self.offer(message), "{}: the broker refused the publish to {topic}", self.name);
        unreleased.into_iter().for_each(|id| self.release(id));
    }

    /// Publishes at QoS 1, and waits for PUBACK.
    #[track_caller]
    pub fn publish(&mut self, topic: &str, payload: &str) {
        self.publish_message(qos1(topic, payload));
    }

    /// Publishes a retained message at QoS 1, and waits for PUBACK.
    #[track_caller]
    pub fn publish_retained(&mut self, topic: &str, payload: &str) {
        self.publish_message(Publish { retain: true, ..qos1(topic, payload) });
    }

    /// Publishes QoS 1 messages, `batch` of them at a time, and asserts that the broker accepts all.
    pub fn publish_batches(&mut self, batch: u16, mut all: impl Iterator<Item = Publish>) -> io::Result<()> {
        loop {
            let number = |(id, message)| Packet::Publish(Publish { id: PacketId::new(id), ..message });
            let packets: Vec<Packet> = (1..=batch).zip(&mut all).map(number).collect();
            if packets.is_empty() {
                return Ok(());
            }
            self.try_send(&packets)?;
            for _ in packets {
                let answer = self.try_receive()?;
                assert!(matches!(&answer, Packet::PubAck(ack) if !ack.reason.is_error()), "{answer:?}");
            }
        }
    }

    /// Sends PUBREL, and waits for PUBCOMP.
    #[track_caller]
    pub fn release(&mut self, id: PacketId) {
        assert_eq!(self.request(Packet::PubRel(ack(id))), Packet::PubComp(ack(id)), "{}", self.name);
    }

    /// The next packet, which must be a PUBLISH.
    #[track_caller]
    pub fn next_message(&mut self) -> Publish {
        match self.receive() {
            Packet::Publish(message) => message,
            other => self.unexpected(&other),
        }
    }

    /// The payload of the next packet, which must be a QoS 1 PUBLISH on `topic`.
    #[track_caller]
    pub fn next_payload(&mut self, topic: &str) -> String {
        let message = self.next_message();
        assert_eq!((&*message.topic, message.qos), (topic, QoS::AtLeastOnce), "{}", self.name);
        String::from_utf8(message.payload.into()).expect("the payload is UTF-8")
    }

    /// Sends the first acknowledgement of a delivery: PUBACK, PUBREC, or none for QoS 0.
    pub fn try_acknowledge(&mut self, message: &Publish) -> io::Result<()> {
        let packet = if message.qos == QoS::ExactlyOnce { Packet::PubRec } else { Packet::PubAck };
        self.try_send(message.id.map(ack).map(packet).as_slice())
    }

    /// Like [`Client::next_message`], and sends the first acknowledgement.
    #[track_caller]
    pub fn take_message(&mut self) -> Publish {
        let message = self.next_message();
        self.try_acknowledge(&message).expect("the connection is open");
        message
    }

    /// Like [`Client::take_message`], and first answers the PUBREL packets of earlier QoS 2 deliveries.
    #[track_caller]
    pub fn take_message_after_releases(&mut self) -> Publish {
        loop {
            match self.receive() {
                Packet::PubRel(release) => self.send(Packet::PubComp(ack(release.id))),
                other => {
                    self.inbox.push_front(other);
                    return self.take_message();
                }
            }
        }
    }

    /// Sends PUBREC for a QoS 2 delivery, and waits for PUBREL.
    #[track_caller]
    pub fn await_release(&mut self, id: PacketId) {
        assert_eq!(self.request(Packet::PubRec(ack(id))), Packet::PubRel(ack(id)), "{}", self.name);
    }

    /// Sends DISCONNECT, and waits until the broker has closed the connection.
    pub fn disconnect(mut self) {
        self.send(Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION)));
        self.await_close();
    }

    /// Waits until the broker closes or resets the connection, and returns the packets before that.
    #[track_caller]
    pub fn await_close(mut self) -> Vec<Packet> {
        loop {
            match self.read() {
                Ok(Some(packet)) => self.inbox.push_back(packet),
                Err(error) if error.kind() != ErrorKind::ConnectionReset => panic!("{}: {error}", self.name),
                _ => return self.inbox.into(),
            }
        }
    }

    /// Waits until the broker closes the connection without a reset.
    #[track_caller]
    pub fn await_orderly_close(mut self) {
        while self.read().expect("the connection is closed without an error").is_some() {}
    }

    /// Reads a packet from the transport, bypassing the buffer. `None` at the end of the stream.
    pub fn read(&mut self) -> io::Result<Option<Packet>> {
        self.connection.blocking_receive().map_err(|error| match error.downcast::<DecodeError>() {
            Ok(malformed) => panic!("{} received invalid MQTT: {malformed}", self.name),
            Err(error) if error.kind() == ErrorKind::WouldBlock => io::Error::new(
                ErrorKind::TimedOut,
                format!("{} received no packet for {TIMEOUT:?}", self.name),
            ),
            Err(error) => error,
        })
    }

    fn read_unless_unavailable(&mut self) -> io::Result<Packet> {
        match self.read()?.ok_or(ErrorKind::UnexpectedEof)? {
            Packet::Disconnect(Disconnect { reason, .. }) if is_temporary(reason) => Err(refusal(reason)),
            packet => Ok(packet),
        }
    }

    /// Fails the test because of a packet that it does not allow.
    #[track_caller]
    pub fn unexpected(&self, packet: &Packet) -> ! {
        panic!("{} did not expect {packet:?}", self.name)
    }
}
