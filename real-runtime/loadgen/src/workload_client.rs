//! The sensors and loggers that run against real nodes during faults: in `bench`, `chaos demo` and the tests.
//!
//! ```text
//!             retry delay,            CONNACK
//!   Waiting ── next node ──► Dialing ─────────► Connected
//!      ▲                        │                   │
//!      └──────── failure ───────┴───────────────────┘
//! ```
//! The client keeps the MQTT session: it resends, acknowledges, times out and fails over. Its user decides
//! what to publish, and records the events for the outcome ledger.

use crate::client::{BrokerRefusal, subscribe_packet};
use crate::{BenchClient, Endpoint};
use broker_core::codec::packet::{Connect, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use quorate_node::mqtt_client::{Publisher, Subscriber};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// An MQTT client that reconnects until it is dropped. A sensor [publishes](Self::publish), and a logger
/// [subscribes](Self::subscribe).
///
/// Call [`Self::next_event`] in a loop. The public fields may change before each connection attempt, at
/// [`ClientEvent::Connecting`].
#[derive(Debug)]
pub struct WorkloadClient {
    pub connect: Connect,
    pub endpoints: Vec<Endpoint>,
    /// The index of the endpoint that the client uses, or has used for the latest event.
    pub node: usize,
    /// The distance to the endpoint that follows a failure. With 0, the client keeps its node.
    pub failover_step: usize,
    pub timing: ClientTiming,
    publisher: Publisher,
    subscriber: Subscriber,
    state: ConnectionState,
    connect_sent_at: Option<Instant>,
    /// An abandoned connection stays open until the next one has replaced it.
    abandoned: Option<BenchClient>,
}

/// The timeouts and delays of a [`WorkloadClient`]. Any packet from the node restarts a running timeout.
#[derive(Clone, Copy, Debug)]
pub struct ClientTiming {
    /// Timeout for the TCP and TLS handshakes. A frozen node completes only the first.
    pub open_timeout: Duration,
    /// The time that a small device computes during its TLS handshake.
    pub handshake_pause: Duration,
    pub connack_timeout: Duration,
    pub ping_timeout: Duration,
    /// Timeout for the answer to a PUBLISH or SUBSCRIBE. With `None`, the client waits for ever.
    pub ack_timeout: Option<Duration>,
    /// The pause after a failed connection attempt.
    pub retry_delay: Duration,
    /// The pause after the loss of a connection.
    pub reconnect_delay: Duration,
}

/// An event of a [`WorkloadClient`].
#[derive(Debug)]
pub enum ClientEvent {
    /// A connection attempt is about to begin.
    Connecting,
    ConnectFailed(ConnectionError),
    /// The node has accepted the client, which resends its unacknowledged messages.
    Connected {
        session_present: bool,
    },
    /// Each filter was granted with the requested QoS.
    Subscribed,
    /// The answer to the message with this `number`. Only a PUBREC leaves the message incomplete.
    Acknowledged {
        number: u64,
        is_complete: bool,
    },
    /// A message has arrived, and its acknowledgement is queued. Repetitions with QoS 2 are left out.
    Message(Publish),
    /// The caller's timer has expired. This happens only while the client is connected.
    Timer,
    Disconnected(ConnectionError),
}

/// The reason why a connection, or an attempt to connect, has ended.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The transport has failed, or a timeout has expired.
    #[error(transparent)]
    Io(io::Error),
    /// The node has sent CONNACK or DISCONNECT with this reason.
    #[error("the node refuses the client: {0}")]
    Refused(ReasonCode),
    /// The node has refused a request, or sent a packet that the client cannot expect.
    #[error("unexpected {0:?}")]
    UnexpectedPacket(Box<Packet>),
}

#[derive(Debug)]
enum ConnectionState {
    /// The client moves `step` endpoints further at the time `until`.
    Waiting {
        until: Instant,
        step: usize,
    },
    Dialing,
    Connected(Box<Connection>),
}

#[derive(Debug)]
struct Connection {
    client: BenchClient,
    received: VecDeque<Packet>,
    /// The QoS of the SUBSCRIBE that awaits its SUBACK.
    requested_qos: Option<QoS>,
    /// The time of the first PINGREQ since the latest packet from the node.
    pinged_at: Option<Instant>,
    /// The start of the acknowledgement timeout.
    waiting_since: Instant,
}

impl ClientTiming {
    /// The same `timeout` for each handshake and ping, and the same `delay` after each failure.
    pub const fn new(timeout: Duration, delay: Duration) -> Self {
        ClientTiming {
            open_timeout: timeout,
            handshake_pause: Duration::ZERO,
            connack_timeout: timeout,
            ping_timeout: timeout,
            ack_timeout: None,
            retry_delay: delay,
            reconnect_delay: delay,
        }
    }
}

impl WorkloadClient {
    /// A client that keeps the endpoint with the index `node`. It connects in [`Self::next_event`].
    pub fn new(connect: Connect, endpoints: Vec<Endpoint>, node: usize, timing: ClientTiming) -> Self {
        WorkloadClient {
            connect,
            endpoints,
            node,
            failover_step: 0,
            timing,
            publisher: Publisher::default(),
            subscriber: Subscriber::default(),
            state: ConnectionState::Waiting { until: Instant::now(), step: 0 },
            connect_sent_at: None,
            abandoned: None,
        }
    }

    /// Makes a new client cycle through this many packet identifiers.
    pub fn with_identifiers(self, identifiers: u16) -> Self {
        WorkloadClient { publisher: Publisher::with_identifiers(identifiers), ..self }
    }

    pub fn is_connected(&self) -> bool {
        matches!(self.state, ConnectionState::Connected(_))
    }

    /// Whether the client is connected, awaits no acknowledgement, and has reported all received packets.
    pub fn is_idle(&self) -> bool {
        !self.awaits_answer()
            && matches!(&self.state, ConnectionState::Connected(it) if it.received.is_empty())
    }

    /// Whether the client is connected, and its next message lies in a sliding `window`.
    pub fn has_room(&self, window: u16) -> bool {
        self.is_connected() && self.publisher.has_room(window)
    }

    /// The number of the next message. Messages with QoS 0 count too.
    pub fn published(&self) -> u64 {
        self.publisher.published()
    }

    /// The time of the CONNECT of the latest attempt, unless the attempt has failed before that.
    pub fn connect_sent_at(&self) -> Option<Instant> {
        self.connect_sent_at
    }

    /// Queues `message`. Panics unless the client is connected, as do the following two methods.
    pub fn publish(&mut self, message: Publish) {
        self.begin_request();
        let packet = self.publisher.publish(message);
        self.connection().client.queue(&packet);
    }

    /// Queues a SUBSCRIBE. It is not repeated on the next connection.
    pub fn subscribe(&mut self, filters: Vec<String>, qos: QoS) {
        self.begin_request();
        let connection = self.connection();
        connection.requested_qos = Some(qos);
        connection.client.queue(&subscribe_packet(filters, qos));
    }

    /// Queues a PINGREQ.
    pub fn ping(&mut self) {
        let connection = self.connection();
        connection.pinged_at.get_or_insert_with(Instant::now);
        connection.client.queue(&Packet::PingReq);
    }

    /// Sends DISCONNECT. The next attempt begins at once, at [`Self::node`].
    pub async fn disconnect(&mut self) -> io::Result<()> {
        self.leave().disconnect().await
    }

    /// Stops using the connection without closing it, as a device that goes to sleep does.
    pub async fn abandon(&mut self) -> io::Result<()> {
        let client = self.leave();
        self.abandoned.insert(client).send().await
    }

    /// Sends the queued packets, and waits for an event. This method is not cancel safe.
    pub async fn next_event(&mut self, timer: Option<Instant>) -> ClientEvent {
        match self.state {
            ConnectionState::Waiting { until, step } => {
                if until > Instant::now() {
                    sleep_until(until).await;
                }
                self.node = (self.node + step) % self.endpoints.len().max(1);
                self.state = ConnectionState::Dialing;
                ClientEvent::Connecting
            }
            ConnectionState::Dialing => self.dial().await.unwrap_or_else(|error| {
                self.fail_over(self.timing.retry_delay);
                ClientEvent::ConnectFailed(error)
            }),
            ConnectionState::Connected(_) => self.exchange(timer).await.unwrap_or_else(|error| {
                self.fail_over(self.timing.reconnect_delay);
                ClientEvent::Disconnected(error)
            }),
        }
    }

    async fn dial(&mut self) -> Result<ClientEvent, ConnectionError> {
        let ClientTiming { open_timeout, handshake_pause, connack_timeout, .. } = self.timing;
        self.connect_sent_at = None;
        let opened = timeout(open_timeout, self.endpoints[self.node].open_slowly(handshake_pause)).await;
        let stream = opened.map_err(io::Error::from)??;
        self.connect_sent_at = Some(Instant::now());
        let answered = timeout(connack_timeout, BenchClient::handshake(stream, self.connect.clone())).await;
        let mut client = answered.map_err(io::Error::from)??;
        let session_present = client.session_present();
        if !session_present {
            self.subscriber = Subscriber::default();
        }
        self.publisher.resend(!self.connect.clean_start).for_each(|packet| client.queue(&packet));
        self.abandoned = None;
        self.state = ConnectionState::Connected(Box::new(Connection {
            client,
            received: VecDeque::new(),
            requested_qos: None,
            pinged_at: None,
            waiting_since: Instant::now(),
        }));
        Ok(ClientEvent::Connected { session_present })
    }

    /// Reports the packets of one read before it sends their answers, so that those share a write.
    async fn exchange(&mut self, timer: Option<Instant>) -> Result<ClientEvent, ConnectionError> {
        loop {
            while let Some(packet) = self.connection().received.pop_front() {
                if let Some(event) = self.on_packet(packet)? {
                    return Ok(event);
                }
            }
            if timer.is_some_and(|at| at <= Instant::now()) {
                return Ok(ClientEvent::Timer);
            }
            let (deadline, connection, mut packets) = (self.deadline(), self.connection(), Vec::new());
            connection.client.send().await?;
            let receive = connection.client.receive(&mut packets);
            let received = match timer.into_iter().chain(deadline).min() {
                Some(wake) => timeout_at(wake, receive).await.ok(),
                None => Some(receive.await),
            };
            if received.transpose()?.is_some() {
                (connection.pinged_at, connection.waiting_since) = (None, Instant::now());
                connection.received = packets.into();
            } else if deadline.is_some_and(|at| at <= Instant::now()) {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the node does not answer").into());
            }
        }
    }

    fn on_packet(&mut self, packet: Packet) -> Result<Option<ClientEvent>, ConnectionError> {
        let event = match &packet {
            Packet::PingResp => return Ok(None),
            Packet::Publish(_) | Packet::PubRel(_) => {
                self.connection().client.acknowledge(&packet);
                return Ok(self.subscriber.receive(&packet).cloned().map(ClientEvent::Message));
            }
            Packet::Disconnect(notice) if self.connect.version == Version::V5 => {
                return Err(ConnectionError::Refused(notice.reason));
            }
            Packet::SubAck(ack) => {
                let is_granted = |qos: &QoS| ack.reasons.iter().all(|reason| reason.code() == *qos as u8);
                self.connection().requested_qos.take().filter(is_granted).map(|_| ClientEvent::Subscribed)
            }
            _ => self.publisher.acknowledge(&packet).ok().map(|(number, release)| {
                release.iter().for_each(|release| self.connection().client.queue(release));
                ClientEvent::Acknowledged { number, is_complete: release.is_none() }
            }),
        };
        event.map(Some).ok_or_else(|| ConnectionError::UnexpectedPacket(Box::new(packet)))
    }

    /// The time at which the client gives up on a silent node.
    fn deadline(&self) -> Option<Instant> {
        let ConnectionState::Connected(connection) = &self.state else { return None };
        let ack_timeout = self.timing.ack_timeout.filter(|_| self.awaits_answer());
        let ping = connection.pinged_at.map(|at| at + self.timing.ping_timeout);
        ping.into_iter().chain(ack_timeout.map(|limit| connection.waiting_since + limit)).min()
    }

    fn awaits_answer(&self) -> bool {
        !self.publisher.is_idle()
            || matches!(&self.state, ConnectionState::Connected(it) if it.requested_qos.is_some())
    }

    fn begin_request(&mut self) {
        if !self.awaits_answer() {
            self.connection().waiting_since = Instant::now();
        }
    }

    fn fail_over(&mut self, delay: Duration) {
        self.state = ConnectionState::Waiting { until: Instant::now() + delay, step: self.failover_step };
    }

    fn leave(&mut self) -> BenchClient {
        match std::mem::replace(&mut self.state, ConnectionState::Waiting { until: Instant::now(), step: 0 })
        {
            ConnectionState::Connected(connection) => connection.client,
            _ => panic!("the client is not connected"),
        }
    }

    fn connection(&mut self) -> &mut Connection {
        match &mut self.state {
            ConnectionState::Connected(connection) => connection,
            _ => panic!("the client is not connected"),
        }
    }
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(BrokerRefusal::Connect(reason)) => ConnectionError::Refused(*reason),
            _ => ConnectionError::Io(error),
        }
    }
}
