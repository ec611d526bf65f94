//! The devices and subscribers of the lab. They reconnect like real clients, and record a [`History`].
//!
//! This file manages connections and publishes. [`receiving`] handles subscriptions and their messages.

mod receiving;
mod sys_topics;

use super::history::{History, Incident, Link, Message, Payload, Stage};
use super::roster::{Client, Kind, NODES, Roster, Topic};
use broker_core::TopicName;
use broker_core::auth::Password;
use broker_core::codec::packet::{Connect, Publish, Will, WillProperties};
use broker_core::codec::{Packet, QoS, Version};
use quorate_loadgen::client::Refusal;
use quorate_loadgen::{BenchClient, Endpoint};
use quorate_node::mqtt_client::{Publisher, Subscriber};
use rustix::time::{ClockId, clock_gettime};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep, timeout, timeout_at};

const KEEP_ALIVE_S: u16 = 60;
/// The pause after a failed connection attempt. The first attempt after a disconnect is immediate.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The time that a slow device computes during its TLS handshake, as an ESP32 does.
const SLOW_HANDSHAKE: Duration = Duration::from_millis(1_500);
/// Timeout for the TCP and TLS handshakes. A frozen node completes only the first.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const CONNACK_TIMEOUT: Duration = Duration::from_secs(30);
/// A sleeping device sleeps for this many intervals.
const SLEEP_INTERVALS: u32 = 3;

/// The state that all clients share.
pub(super) struct Context {
    pub(super) roster: Roster,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) history: RefCell<History>,
    /// The interval between a device's sensor readings, and between two PINGREQ packets.
    pub(super) interval: Duration,
    /// The time after which a client leaves a node that does not answer its PINGREQ.
    pub(super) ping_timeout: Duration,
    /// Whether the clients that have failed over disconnect, and return to their home nodes.
    pub(super) returns_home: Cell<bool>,
    /// The CPU time that all reconnects have taken on the thread of the clients, mostly for TLS.
    pub(super) reconnect_cpu: Cell<Duration>,
    pub(super) started: Instant,
    /// The system time at `started`.
    pub(super) started_wall: SystemTime,
}

impl Context {
    /// The current time in the history.
    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// The pause at which a silence alert fires. It exceeds the sleep of a device.
    pub(super) fn silence_limit(&self) -> Duration {
        Duration::from_secs((self.interval * (SLEEP_INTERVALS + 1)).as_secs() + 10)
    }

    /// The CONNECT packet of `client`. A device sets a retained will message.
    pub(super) fn connect_packet(&self, client: Client, password: Password) -> Connect {
        let will = match client {
            Client::Device(device) => Some(Will {
                qos: QoS::AtLeastOnce,
                retain: true,
                topic: TopicName::parse(self.roster.topic(device, Topic::Presence).into())
                    .expect("it is valid"),
                payload: Payload::Offline.to_string().into(),
                properties: WillProperties::default(),
            }),
            _ => None,
        };
        let id = match self.roster.has_random_id(client) {
            true => format!("{client}-{:016x}", RandomState::new().hash_one(())),
            false => client.to_string(),
        };
        Connect {
            clean_start: !client.is_durable(),
            keep_alive_s: KEEP_ALIVE_S,
            user_name: Some(client.to_string().into()),
            password: Some(password),
            will,
            ..Connect::new(Version::V3, id)
        }
    }
}

/// Runs `client` until its task is aborted.
pub(super) async fn run(context: Rc<Context>, client: Client, password: Password) {
    let mut state = State {
        context: &context,
        client,
        node: context.roster.home(client),
        has_connected: false,
        opened: Duration::ZERO,
        session: None,
        publisher: Publisher::default(),
        subscriber: Subscriber::default(),
    };
    // The connection of a sleeping device stays open until the next one has replaced it.
    let mut abandoned = None;
    loop {
        state.wait_for_home().await;
        let is_reconnect = state.has_connected;
        let (attempt, cpu) = with_cpu_time(state.connect(password.clone())).await;
        if is_reconnect {
            context.reconnect_cpu.set(context.reconnect_cpu.get() + cpu);
        }
        match attempt {
            Ok(mut connection) => {
                drop(abandoned.take());
                match state.serve(&mut connection).await {
                    Ok(Departure::Home) => {
                        match connection.disconnect().await {
                            Ok(()) => state.end_connection(),
                            Err(error) => state.on_disconnect(&error),
                        }
                        state.node = context.roster.home(client);
                        continue;
                    }
                    Ok(Departure::Sleep) => {
                        abandoned = Some(connection);
                        state.set_link(Link::Absent);
                        sleep(context.interval * SLEEP_INTERVALS).await;
                        state.set_link(Link::Trying(context.now()));
                        continue;
                    }
                    Err(error) => state.on_disconnect(&error),
                }
            }
            Err(error) => {
                context.history.borrow_mut().failed_connects.push(state.incident(error.to_string()));
                sleep(RETRY_DELAY).await;
            }
        }
        if !context.roster.is_pinned(client) {
            // Half of a node's clients fail over to the next node and half to the previous one, to spread the
            // load.
            let step = if (client.number() / NODES).is_multiple_of(2) { 1 } else { NODES - 1 };
            state.node = (state.node + step) % NODES;
        }
    }
}

/// Awaits `future`, and also returns the CPU time of its polls.
async fn with_cpu_time<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("it is not negative");
    let (mut future, mut cpu) = (pin!(future), Duration::ZERO);
    let timed = poll_fn(|context| {
        let (before, poll) = (now(), future.as_mut().poll(context));
        cpu += now() - before;
        poll
    });
    (timed.await, cpu)
}

/// The reason for which a client leaves a working connection.
enum Departure {
    Sleep,
    Home,
}

struct State<'a> {
    context: &'a Context,
    client: Client,
    node: usize,
    has_connected: bool,
    /// The time of the last CONNECT.
    opened: Duration,
    /// The index of a subscriber's current session in the history.
    session: Option<usize>,
    publisher: Publisher,
    subscriber: Subscriber,
}

impl State<'_> {
    /// Keeps a client that shares its node's machine away until that node has recovered.
    async fn wait_for_home(&self) {
        let Context { roster, history, .. } = self.context;
        let has_fault = || history.borrow().fault_at(self.node, self.context.now()).is_some();
        if roster.is_pinned(self.client) && has_fault() {
            self.set_link(Link::Absent);
            while has_fault() {
                sleep(RETRY_DELAY).await;
            }
            self.set_link(Link::Trying(self.context.now()));
        }
    }

    async fn connect(&mut self, password: Password) -> io::Result<BenchClient> {
        // Slow first logins, a few at a time, would only lengthen the run.
        let is_slow = self.has_connected && self.context.roster.is(self.client, Kind::Slow);
        let pause = if is_slow { SLOW_HANDSHAKE } else { Duration::ZERO };
        let stream = timeout(OPEN_TIMEOUT, self.context.endpoints[self.node].open_slowly(pause)).await??;
        self.opened = self.context.now();
        let handshake = BenchClient::handshake(stream, self.context.connect_packet(self.client, password));
        let answer = timeout(CONNACK_TIMEOUT, handshake).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        // Without an answer, the node may have accepted the CONNECT and sent messages. An attempt that failed
        // before its CONNECT, as at a frozen node, excuses no loss.
        let connection = answer.inspect_err(|error| {
            if !error.get_ref().is_some_and(|cause| cause.is::<Refusal>()) {
                self.record_break();
            }
        })?;
        if self.has_connected && connection.session_present() != self.client.is_durable() {
            self.report(format!("Session Present is {}", connection.session_present()));
        }
        self.has_connected = true;
        self.set_link(Link::Connected(self.node));
        Ok(connection)
    }

    /// Uses the connection until it is lost, or until the client leaves it.
    async fn serve(&mut self, connection: &mut BenchClient) -> io::Result<Departure> {
        self.subscribe(connection);
        if let Client::Device(device) = self.client {
            self.publisher.resend(self.client.is_durable()).for_each(|packet| connection.queue(&packet));
            self.publish(device, Topic::Presence, connection);
            self.publish(device, Topic::Reading, connection);
        }
        let mut packets = Vec::new();
        let mut tick = self.next_tick();
        let mut gives_up: Option<Instant> = None;
        loop {
            connection.send().await?;
            if let Some(departure) = self.departure().filter(|_| self.is_idle()) {
                return Ok(departure);
            }
            let wake = gives_up.map_or(tick, |at| at.min(tick));
            if let Ok(received) = timeout_at(wake, connection.receive(&mut packets)).await {
                received?;
                gives_up = None;
            } else if gives_up.is_some_and(|at| Instant::now() >= at) {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the node does not answer PINGREQ"));
            }
            packets.drain(..).for_each(|packet| self.on_packet(&packet, connection));
            if Instant::now() >= tick {
                tick = self.next_tick();
                if self.on_tick(connection) {
                    gives_up.get_or_insert(Instant::now() + self.context.ping_timeout);
                }
            }
        }
    }

    /// Queues a device's reading, and returns whether it has queued a PINGREQ. In the basic workload, which
    /// freezes no node, a reading replaces the PINGREQ.
    fn on_tick(&mut self, connection: &mut BenchClient) -> bool {
        // On a slow cluster, new readings would keep a departing device from ever becoming idle.
        let is_quiet = self.context.history.borrow().stage == Stage::Quiet || self.departure().is_some();
        if let (Client::Device(device), false) = (self.client, is_quiet) {
            self.publish(device, Topic::Reading, connection);
            if !self.context.roster.is_full() {
                return false;
            }
        }
        connection.queue(&Packet::PingReq);
        true
    }

    /// The next time on this client's schedule. The schedules of the devices are spread evenly.
    fn next_tick(&self) -> Instant {
        let Context { roster, interval, started, .. } = self.context;
        let offset = interval.mul_f64(self.client.number() as f64 / roster.devices as f64);
        let ticks = self.context.now().saturating_sub(offset).div_duration_f64(*interval) as u32;
        *started + offset + *interval * (ticks + 1)
    }

    /// The reason for which the client leaves as soon as it is idle.
    fn departure(&self) -> Option<Departure> {
        let (roster, history) = (self.context.roster, self.context.history.borrow());
        match roster.is(self.client, Kind::Sleeper) {
            true => (history.stage == Stage::Faults).then_some(Departure::Sleep),
            false => (self.context.returns_home.get() && self.node != roster.home(self.client))
                .then_some(Departure::Home),
        }
    }

    /// Whether none of the client's requests is outstanding.
    fn is_idle(&self) -> bool {
        let history = self.context.history.borrow();
        let is_subscribed = self.session.is_none_or(|session| history.sessions[session].subscribed.is_some());
        is_subscribed && self.publisher.is_idle()
    }

    fn on_packet(&mut self, packet: &Packet, connection: &mut BenchClient) {
        let recorded = match packet {
            Packet::PingResp => Some(()),
            Packet::SubAck(ack) => self.on_suback(&ack.reasons),
            Packet::Publish(_) | Packet::PubRel(_) => self.on_delivery(packet, connection),
            _ => self.on_acknowledgement(packet, connection),
        };
        if recorded.is_none() {
            self.report(format!("unexpected {packet:?}"));
        }
    }

    fn publish(&mut self, device: usize, topic: Topic, connection: &mut BenchClient) {
        let roster = self.context.roster;
        let messages = &mut self.context.history.borrow_mut().devices[device].messages;
        let mut publish =
            Publish::new(roster.topic(device, topic), Payload::new(topic, messages.len()).to_string());
        publish.qos = roster.qos(device, topic);
        publish.retain = true;
        connection.queue(&self.publisher.publish(publish));
        messages.push(Message { topic, sent: self.context.now(), acknowledged: None });
    }

    /// Returns `None` if the acknowledgement is unexpected, out of order or repeated.
    fn on_acknowledgement(&mut self, packet: &Packet, connection: &mut BenchClient) -> Option<()> {
        let (number, release) = self.publisher.acknowledge(packet).ok()?;
        let mut history = self.context.history.borrow_mut();
        let message = &mut history.devices[self.client.number()].messages[number as usize];
        let is_repeated = release.is_some() && message.acknowledged.is_some();
        message.acknowledged.get_or_insert(self.context.now());
        release.iter().for_each(|release| connection.queue(release));
        (!is_repeated).then_some(())
    }

    fn on_disconnect(&mut self, error: &io::Error) {
        self.context.history.borrow_mut().disconnects.push(self.incident(error.to_string()));
        self.end_connection();
    }

    fn end_connection(&mut self) {
        self.set_link(Link::Trying(self.context.now()));
        self.record_break();
        if let Some(session) = self.session.take_if(|_| !self.client.is_durable()) {
            self.context.history.borrow_mut().sessions[session].has_ended = true;
            self.subscriber = Subscriber::default();
        }
    }

    /// Records that messages in flight to this client may have been lost with its connection.
    fn record_break(&self) {
        let Some(session) = self.session else { return };
        let mut history = self.context.history.borrow_mut();
        let detected = history.detection_time(Some(self.node), &(self.opened..self.context.now()));
        let last_break = &mut history.sessions[session].last_break;
        *last_break = Some(detected).max(*last_break);
    }

    fn set_link(&self, link: Link) {
        self.context.history.borrow_mut().running.insert(self.client, link);
    }

    fn report(&self, error: String) {
        self.context.history.borrow_mut().errors.push(self.incident(error));
    }

    fn incident(&self, cause: String) -> Incident {
        Incident { client: self.client, node: self.node, at: self.context.now(), cause }
    }
}
