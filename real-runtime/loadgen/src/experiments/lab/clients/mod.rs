//! The devices and subscribers of the lab. They reconnect like real clients, and record a [`History`].

use super::history::{Client, History, Incident, Message, Payload, Topic};
use crate::client::subscribe_packet;
use crate::{BenchClient, Endpoint};
use broker_core::TopicName;
use broker_core::auth::Password;
use broker_core::codec::packet::{Ack, Connect, Publish, Will, WillProperties};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

const KEEP_ALIVE_S: u16 = 60;
/// The pause after a failed connection attempt. The first attempt after a disconnect is immediate.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The state that all clients share.
pub(super) struct Context {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) history: RefCell<History>,
    /// The interval between a device's sensor readings. Subscribers send PINGREQ at this interval instead.
    pub(super) interval: Duration,
    pub(super) is_publishing: Cell<bool>,
    pub(super) started: Instant,
}

impl Context {
    /// The current time in the history.
    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// The CONNECT packet of `client`. A device sets a retained will message.
    pub(super) fn connect_packet(&self, client: Client, password: Password) -> Connect {
        let will = match client {
            Client::Device(device) => Some(Will {
                qos: QoS::AtLeastOnce,
                retain: true,
                topic: TopicName::parse(self.topic(device, Topic::Presence).into()).expect("it is valid"),
                payload: Payload::Offline.to_string().into(),
                properties: WillProperties::default(),
            }),
            _ => None,
        };
        Connect {
            clean_start: !client.is_durable(),
            keep_alive_s: KEEP_ALIVE_S,
            user_name: Some(client.to_string().into()),
            password: Some(password),
            will,
            ..Connect::new(Version::V3, client.to_string())
        }
    }

    fn topic(&self, device: usize, topic: Topic) -> String {
        format!("lab/room-{}/{}/{topic}", self.history.borrow().room_of(device), Client::Device(device))
    }
}

/// Runs `client` until its task is aborted.
pub(super) async fn run(context: Rc<Context>, client: Client, password: Password) {
    let (number, nodes) = (number_of(client), context.endpoints.len());
    // Half of a node's clients fail over to the next node and half to the previous one, to spread the load.
    let step = if (number / nodes).is_multiple_of(2) { 1 } else { nodes - 1 };
    let connect = context.connect_packet(client, password);
    let mut state = State { context: &context, client, node: number % nodes, session: None };
    let mut has_connected = false;
    loop {
        match BenchClient::connect_with(&context.endpoints[state.node], connect.clone()).await {
            Ok(connection) => {
                if has_connected && connection.session_present() != client.is_durable() {
                    state.report(format!("Session Present is {}", connection.session_present()));
                }
                has_connected = true;
                context.history.borrow_mut().running.insert(client, Some(state.node));
                let Err(error) = state.serve(connection).await;
                state.on_disconnect(&error);
            }
            Err(error) => {
                context.history.borrow_mut().failed_connects.push(state.incident(error.to_string()));
                sleep(RETRY_DELAY).await;
            }
        }
        state.node = (state.node + step) % nodes;
    }
}

struct State<'a> {
    context: &'a Context,
    client: Client,
    node: usize,
    /// The index of a subscriber's current session in the history.
    session: Option<usize>,
}

impl State<'_> {
    /// Uses the connection until it is lost.
    async fn serve(&mut self, mut connection: BenchClient) -> io::Result<Infallible> {
        match self.client {
            Client::Device(device) => self.resume_publishing(device, &mut connection),
            _ => self.subscribe(&mut connection),
        }
        let mut packets = Vec::new();
        let mut tick = self.next_tick();
        loop {
            connection.send().await?;
            if let Ok(received) = timeout_at(tick, connection.receive(&mut packets)).await {
                received?;
            }
            packets.drain(..).for_each(|packet| self.on_packet(&packet, &mut connection));
            if Instant::now() >= tick {
                tick = self.next_tick();
                match self.client {
                    Client::Device(device) if self.context.is_publishing.get() => {
                        self.publish(device, Topic::Reading, &mut connection);
                    }
                    _ => connection.queue(&Packet::PingReq),
                }
            }
        }
    }

    /// The next time on this client's schedule. The schedules of the devices are spread evenly.
    fn next_tick(&self) -> Instant {
        let Context { history, interval, started, .. } = self.context;
        let offset = interval.mul_f64(number_of(self.client) as f64 / history.borrow().devices.len() as f64);
        let ticks = self.context.now().saturating_sub(offset).div_duration_f64(*interval) as u32;
        *started + offset + *interval * (ticks + 1)
    }

    /// Resends the unacknowledged messages, and then publishes the device's online status and a reading.
    fn resume_publishing(&self, device: usize, connection: &mut BenchClient) {
        for (number, message) in self.context.history.borrow().devices[device].messages.iter().enumerate() {
            if message.acknowledged.is_none() {
                let publish = self.packet(device, message.topic, number);
                connection.queue(&Packet::Publish(Publish { dup: self.client.is_durable(), ..publish }));
            }
        }
        self.publish(device, Topic::Presence, connection);
        self.publish(device, Topic::Reading, connection);
    }

    fn publish(&self, device: usize, topic: Topic, connection: &mut BenchClient) {
        let number = self.context.history.borrow().devices[device].messages.len();
        connection.queue(&Packet::Publish(self.packet(device, topic, number)));
        let message = Message { topic, sent: self.context.now(), acknowledged: None };
        self.context.history.borrow_mut().devices[device].messages.push(message);
    }

    fn packet(&self, device: usize, topic: Topic, number: usize) -> Publish {
        let publish =
            Publish::new(self.context.topic(device, topic), Payload::new(topic, number).to_string());
        Publish { qos: QoS::AtLeastOnce, retain: true, id: packet_id(number), ..publish }
    }

    /// Subscribes, unless the session already has its subscriptions.
    fn subscribe(&mut self, connection: &mut BenchClient) {
        let mut history = self.context.history.borrow_mut();
        let session = *self.session.get_or_insert_with(|| history.begin_session(self.client));
        if history.sessions[session].subscribed.is_none() {
            let filters = match self.client {
                Client::Device(_) => Vec::new(),
                Client::Logger | Client::Auditor(_) => vec!["lab/#".to_owned()],
                Client::Worker(_) => vec![format!("$share/workers/lab/+/+/{}", Topic::Reading)],
                Client::Dashboard(room) => vec![
                    format!("lab/+/+/{}", Topic::Presence),
                    format!("lab/room-{room}/+/{}", Topic::Reading),
                ],
            };
            connection.queue(&subscribe_packet(filters, QoS::AtLeastOnce));
        }
    }

    fn on_packet(&self, packet: &Packet, connection: &mut BenchClient) {
        let recorded = match packet {
            Packet::PingResp => Some(()),
            Packet::PubAck(ack) => self.record_acknowledgement(ack.id),
            Packet::SubAck(ack) if ack.reasons.iter().all(|it| *it as u8 == QoS::AtLeastOnce as u8) => {
                let mut history = self.context.history.borrow_mut();
                self.session.map(|session| history.sessions[session].subscribed = Some(self.context.now()))
            }
            Packet::Publish(publish @ Publish { id: Some(id), .. }) => {
                connection.queue(&Packet::PubAck(Ack::new(*id, ReasonCode::Success)));
                self.record_delivery(publish)
            }
            _ => None,
        };
        if recorded.is_none() {
            self.report(format!("unexpected {packet:?}"));
        }
    }

    /// Returns `None` unless `id` belongs to the oldest unacknowledged message \[MQTT-4.6.0-2\].
    fn record_acknowledgement(&self, id: PacketId) -> Option<()> {
        let Client::Device(device) = self.client else { return None };
        let messages = &mut self.context.history.borrow_mut().devices[device].messages;
        let oldest = messages.iter().position(|message| message.acknowledged.is_none())?;
        (packet_id(oldest) == Some(id)).then(|| messages[oldest].acknowledged = Some(self.context.now()))
    }

    /// Returns `None` unless a device has sent this message, and it matches a filter of this client.
    fn record_delivery(&self, publish: &Publish) -> Option<()> {
        let mut history = self.context.history.borrow_mut();
        let device: usize = publish.topic.split('/').nth(2)?.strip_prefix("device-")?.parse().ok()?;
        let payload = Payload::parse(&publish.payload)?;
        let messages = &history.devices.get(device)?.messages;
        let was_sent = |number| messages.get(number).is_some_and(|it: &Message| it.topic == payload.topic());
        let is_valid =
            payload.number().is_none_or(was_sent) && history.matches(self.client, device, payload.topic());
        let session = self.session.filter(|_| is_valid)?;
        history.sessions[session].received[device].push(payload);
        Some(())
    }

    fn on_disconnect(&mut self, error: &io::Error) {
        let mut history = self.context.history.borrow_mut();
        history.running.insert(self.client, None);
        history.disconnects.push(self.incident(error.to_string()));
        if let Some(session) = self.session.take_if(|_| !self.client.is_durable()) {
            history.sessions[session].has_ended = true;
        }
    }

    fn report(&self, error: String) {
        self.context.history.borrow_mut().errors.push(self.incident(error));
    }

    fn incident(&self, cause: String) -> Incident {
        Incident { client: self.client, node: self.node, at: self.context.now(), cause }
    }
}

fn number_of(client: Client) -> usize {
    match client {
        Client::Logger => 0,
        Client::Device(number) | Client::Worker(number) => number,
        Client::Dashboard(number) | Client::Auditor(number) => number,
    }
}

fn packet_id(number: usize) -> Option<PacketId> {
    PacketId::new((number % usize::from(u16::MAX)) as u16 + 1)
}
