//! The devices and subscribers of the lab. Each drives a [`WorkloadClient`], and records a [`LabHistory`].
//!
//! This file handles connections and publishes. [`receiving`] handles subscriptions and their messages.

mod receiving;
mod sys_topics;

use super::history::{ClientIncident, DevicePayload, LabHistory, LinkState, RunStage, SentMessage};
use super::roster::{Client, DeviceKind, LabSpec, NODES, Topic};
use broker_core::TopicName;
use broker_core::auth::Password;
use broker_core::codec::packet::{Connect, Publish, Will, WillProperties};
use broker_core::codec::{QoS, Version};
use quorate_loadgen::{ClientEvent, ClientTiming, ConnectionError, Endpoint, WorkloadClient};
use rustix::time::{ClockId, clock_gettime};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::hash::{BuildHasher as _, RandomState};
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep};

const KEEP_ALIVE_S: u16 = 60;
/// The pause after a failed connection attempt. The first attempt after a disconnect is immediate.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The time that a slow device computes during its TLS handshake, as an ESP32 does.
const SLOW_HANDSHAKE: Duration = Duration::from_millis(1_500);
const TIMING: ClientTiming = ClientTiming {
    open_timeout: Duration::from_secs(10),
    reconnect_delay: Duration::ZERO,
    ..ClientTiming::new(Duration::from_secs(30), RETRY_DELAY)
};
/// A sleeping device sleeps for this many intervals.
const SLEEP_INTERVALS: u32 = 3;

/// The state that all clients share.
pub(super) struct ClientContext {
    pub(super) roster: LabSpec,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) history: RefCell<LabHistory>,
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

impl ClientContext {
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
                payload: DevicePayload::Offline.to_string().into(),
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
pub(super) async fn run(context: Rc<ClientContext>, client: Client, password: Password) {
    let (roster, connect) = (context.roster, context.connect_packet(client, password.clone()));
    let timing = ClientTiming { ping_timeout: context.ping_timeout, ..TIMING };
    let mut mqtt = WorkloadClient::new(connect, context.endpoints.clone(), roster.home(client), timing);
    if !roster.is_pinned(client) {
        // Half of a node's clients fail over to the next node and half to the previous one, to spread the
        // load.
        mqtt.failover_step = if (client.number() / NODES).is_multiple_of(2) { 1 } else { NODES - 1 };
        mqtt.endpoints.truncate(NODES);
    }
    let mut state =
        ClientState { context: &context, client, mqtt, has_connected: false, tick: None, session: None };
    loop {
        match state.next_event().await {
            ClientEvent::Connecting => {
                state.wait_for_home().await;
                state.mqtt.connect = context.connect_packet(client, password.clone());
            }
            ClientEvent::ConnectFailed(error) => state.on_connect_failed(&error),
            ClientEvent::Connected { session_present } => state.on_connected(session_present),
            ClientEvent::Subscribed => state.on_subscribed(),
            ClientEvent::Acknowledged { number, is_complete } => state.on_acknowledged(number, is_complete),
            ClientEvent::Message(message) => state.on_message(&message),
            ClientEvent::Timer => state.on_tick(),
            ClientEvent::Disconnected(error) => state.on_disconnect(&error),
        }
        if let Some(departure) = state.departure().filter(|_| state.mqtt.is_idle()) {
            state.depart(departure).await;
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
enum DisconnectReason {
    Sleep,
    Home,
}

struct ClientState<'a> {
    context: &'a ClientContext,
    client: Client,
    mqtt: WorkloadClient,
    has_connected: bool,
    /// The time of the next reading or PINGREQ.
    tick: Option<Instant>,
    /// The index of a subscriber's current session in the history.
    session: Option<usize>,
}

impl ClientState<'_> {
    /// Keeps a client that shares its node's machine away until that node has recovered.
    async fn wait_for_home(&self) {
        let ClientContext { roster, history, .. } = self.context;
        let has_fault = || history.borrow().fault_at(self.mqtt.node, self.context.now()).is_some();
        if roster.is_pinned(self.client) && has_fault() {
            self.set_link(LinkState::Absent);
            while has_fault() {
                sleep(RETRY_DELAY).await;
            }
            self.set_link(LinkState::Trying(self.context.now()));
        }
    }

    /// Also accounts for the CPU time of a reconnect.
    async fn next_event(&mut self) -> ClientEvent {
        if self.mqtt.is_connected() || !self.has_connected {
            return self.mqtt.next_event(self.tick).await;
        }
        let (event, cpu) = with_cpu_time(self.mqtt.next_event(self.tick)).await;
        self.context.reconnect_cpu.set(self.context.reconnect_cpu.get() + cpu);
        event
    }

    fn on_connect_failed(&self, error: &ConnectionError) {
        // Without an answer, the node may have accepted the CONNECT and sent messages.
        if !matches!(error, ConnectionError::Refused(_)) {
            self.record_break();
        }
        self.context.history.borrow_mut().failed_connects.push(self.incident(error.to_string()));
    }

    fn on_connected(&mut self, session_present: bool) {
        if self.has_connected && session_present != self.client.is_durable() {
            self.report(format!("Session Present is {session_present}"));
        }
        (self.has_connected, self.tick) = (true, Some(self.next_tick()));
        // Slow first logins, a few at a time, would only lengthen the run.
        if self.context.roster.is(self.client, DeviceKind::Slow) {
            self.mqtt.timing.handshake_pause = SLOW_HANDSHAKE;
        }
        self.set_link(LinkState::Connected(self.mqtt.node));
        self.subscribe();
        if let Client::Device(device) = self.client {
            self.publish(device, Topic::Presence);
            self.publish(device, Topic::Reading);
        }
    }

    /// Queues a device's reading, and a PINGREQ. In the basic workload, which freezes no node, a reading
    /// replaces the PINGREQ.
    fn on_tick(&mut self) {
        self.tick = Some(self.next_tick());
        // On a slow cluster, new readings would keep a departing device from ever becoming idle.
        let is_quiet = self.context.history.borrow().stage == RunStage::Quiet || self.departure().is_some();
        if let (Client::Device(device), false) = (self.client, is_quiet) {
            self.publish(device, Topic::Reading);
            if !self.context.roster.is_full() {
                return;
            }
        }
        self.mqtt.ping();
    }

    /// The next time on this client's schedule. The schedules of the devices are spread evenly.
    fn next_tick(&self) -> Instant {
        let ClientContext { roster, interval, started, .. } = self.context;
        let offset = interval.mul_f64(self.client.number() as f64 / roster.devices as f64);
        let ticks = self.context.now().saturating_sub(offset).div_duration_f64(*interval) as u32;
        *started + offset + *interval * (ticks + 1)
    }

    /// The reason for which the client leaves as soon as it is idle.
    fn departure(&self) -> Option<DisconnectReason> {
        let (roster, history) = (self.context.roster, self.context.history.borrow());
        match roster.is(self.client, DeviceKind::Sleeper) {
            true => (history.stage == RunStage::Faults).then_some(DisconnectReason::Sleep),
            false => (self.context.returns_home.get() && self.mqtt.node != roster.home(self.client))
                .then_some(DisconnectReason::Home),
        }
    }

    async fn depart(&mut self, departure: DisconnectReason) {
        match departure {
            DisconnectReason::Home => {
                match self.mqtt.disconnect().await {
                    Ok(()) => self.end_connection(),
                    Err(error) => self.on_disconnect(&error.into()),
                }
                self.mqtt.node = self.context.roster.home(self.client);
            }
            DisconnectReason::Sleep => {
                if let Err(error) = self.mqtt.abandon().await {
                    return self.on_disconnect(&error.into());
                }
                self.set_link(LinkState::Absent);
                sleep(self.context.interval * SLEEP_INTERVALS).await;
                self.set_link(LinkState::Trying(self.context.now()));
            }
        }
    }

    fn publish(&mut self, device: usize, topic: Topic) {
        let roster = self.context.roster;
        let messages = &mut self.context.history.borrow_mut().devices[device].messages;
        let mut publish =
            Publish::new(roster.topic(device, topic), DevicePayload::new(topic, messages.len()).to_string());
        publish.qos = roster.qos(device, topic);
        publish.retain = true;
        self.mqtt.publish(publish);
        messages.push(SentMessage { topic, sent: self.context.now(), acknowledged: None });
    }

    fn on_acknowledged(&self, number: u64, is_complete: bool) {
        let mut history = self.context.history.borrow_mut();
        let message = &mut history.devices[self.client.number()].messages[number as usize];
        if message.acknowledged.is_none() {
            message.acknowledged = Some(self.context.now());
        } else if !is_complete {
            history.errors.push(self.incident(format!("a second PUBREC for message {number}")));
        }
    }

    fn on_disconnect(&mut self, error: &ConnectionError) {
        if let ConnectionError::UnexpectedPacket(_) = error {
            self.report(error.to_string());
        }
        self.context.history.borrow_mut().disconnects.push(self.incident(error.to_string()));
        self.end_connection();
    }

    fn end_connection(&mut self) {
        self.set_link(LinkState::Trying(self.context.now()));
        self.record_break();
        if let Some(session) = self.session.take_if(|_| !self.client.is_durable()) {
            self.context.history.borrow_mut().sessions[session].has_ended = true;
        }
    }

    /// Records that messages in flight to this client may have been lost with its connection. An attempt
    /// that failed before its CONNECT, as at a frozen node, excuses no loss.
    fn record_break(&self) {
        let Some((session, opened)) = self.session.zip(self.mqtt.connect_sent_at()) else { return };
        let mut history = self.context.history.borrow_mut();
        let period = opened - self.context.started..self.context.now();
        let detected = history.detection_time(Some(self.mqtt.node), &period);
        let last_break = &mut history.sessions[session].last_break;
        *last_break = Some(detected).max(*last_break);
    }

    fn set_link(&self, link: LinkState) {
        self.context.history.borrow_mut().running.insert(self.client, link);
    }

    fn report(&self, error: String) {
        self.context.history.borrow_mut().errors.push(self.incident(error));
    }

    fn incident(&self, cause: String) -> ClientIncident {
        ClientIncident { client: self.client, node: self.mqtt.node, at: self.context.now(), cause }
    }
}
