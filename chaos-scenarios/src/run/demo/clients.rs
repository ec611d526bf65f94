//! The built-in clients of one side: sensors with clean sessions, and a logger with a durable session.
//!
//! All use QoS 1. A client whose connection fails tries the next node, and a sensor then repeats its
//! unacknowledged readings. Each client returns to its home node once that node is healthy, so that both
//! sides meet the next fault with the same placement.

use super::controls::NODES;
use super::ledger::{ReadingLedger, SENSORS};
use broker_core::codec::packet::{Connect, Publish};
use broker_core::codec::{QoS, Version};
use quorate_loadgen::{ClientEvent, ClientTiming, Endpoint, WorkloadClient};
use serde::Serialize;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The index of the logger among the clients. The sensors come first.
pub(super) const LOGGER: usize = SENSORS.len();
const LOGGER_HOME: usize = 1;
/// The most readings that a sensor has in flight.
const IN_FLIGHT_MAX: u16 = 16;
/// A client gives up on a node that has sent nothing for this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for a packet, before a client looks for new readings and controls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PING_INTERVAL: Duration = Duration::from_secs(1);
const TIMING: ClientTiming = ClientTiming {
    ping_timeout: RESPONSE_TIMEOUT.saturating_sub(PING_INTERVAL),
    ack_timeout: Some(RESPONSE_TIMEOUT),
    ..ClientTiming::new(RESPONSE_TIMEOUT, Duration::from_millis(250))
};
/// How long a client's home node must be healthy before the client returns to it.
const RETURN_DELAY: Duration = Duration::from_secs(2);

/// The state that the clients of one side share with the side.
pub(super) struct SharedClientState {
    pub(super) ledger: ReadingLedger,
    pub(super) clients: [ClientPlacement; LOGGER + 1],
    /// For each node, whether it is up and has no fault.
    pub(super) is_healthy: [bool; NODES],
    pub(super) is_logger_off: bool,
    /// For each sensor, whether the logger has received one of its probes, which have no payload. Readings
    /// begin afterwards, because a subscription may reach the other nodes later than its SUBACK.
    has_probe_arrived: [bool; SENSORS.len()],
}

/// The node that a client uses, tries to use, or used last.
#[derive(Clone, Copy, Serialize)]
pub(super) struct ClientPlacement {
    name: &'static str,
    node: usize,
    pub(super) is_connected: bool,
}

impl SharedClientState {
    pub(super) fn new() -> Self {
        let clients = std::array::from_fn(|client| ClientPlacement {
            name: SENSORS.get(client).unwrap_or(&"logger"),
            node: home_of(client),
            is_connected: false,
        });
        let (is_healthy, is_logger_off, has_probe_arrived) = Default::default();
        SharedClientState {
            ledger: ReadingLedger::new(Instant::now()),
            clients,
            is_healthy,
            is_logger_off,
            has_probe_arrived,
        }
    }

    /// Whether messages of every sensor reach the logger.
    pub(super) fn is_ready(&self) -> bool {
        !self.has_probe_arrived.contains(&false)
    }

    fn is_off(&self, client: usize) -> bool {
        client == LOGGER && self.is_logger_off
    }

    fn on_event(&mut self, client: usize, mqtt: &mut WorkloadClient, event: &ClientEvent) {
        let placement = &mut self.clients[client];
        match event {
            ClientEvent::Connecting => placement.node = mqtt.node,
            // The logger subscribes on every connection, because its session may be new.
            ClientEvent::Connected { .. } if client == LOGGER => {
                mqtt.subscribe(vec!["lab/#".to_owned()], QoS::AtLeastOnce);
            }
            ClientEvent::Connected { .. } => placement.is_connected = true,
            ClientEvent::Subscribed => {
                placement.is_connected = true;
                self.ledger.disturb(Instant::now());
            }
            ClientEvent::Acknowledged { .. } => self.ledger.acknowledge(client),
            ClientEvent::Message(message) => self.log(message),
            // Failures are the subject of the demonstration. The page shows that the client is connecting.
            ClientEvent::ConnectFailed(_) | ClientEvent::Disconnected(_) => placement.is_connected = false,
            ClientEvent::Timer => {}
        }
    }

    /// Queues a sensor's probe, or its readings from `next_reading` on.
    fn publish(&self, client: usize, mqtt: &mut WorkloadClient, next_reading: &mut u64) {
        let Some(name) = SENSORS.get(client) else { return };
        let message = |payload: String| Publish::new(format!("lab/{name}"), payload);
        if !self.has_probe_arrived[client] {
            mqtt.publish(message(String::new()));
        }
        while *next_reading < self.ledger.unacknowledged(client).end && mqtt.has_room(IN_FLIGHT_MAX) {
            mqtt.publish(Publish { qos: QoS::AtLeastOnce, ..message(next_reading.to_string()) });
            *next_reading += 1;
        }
    }

    /// Records a message that the logger has received. Messages of other publishers are ignored.
    fn log(&mut self, publish: &Publish) {
        let name = publish.topic.strip_prefix("lab/");
        let Some(sensor) = SENSORS.iter().position(|sensor| Some(*sensor) == name) else { return };
        match str::from_utf8(&publish.payload).ok().and_then(|text| text.parse().ok()) {
            Some(number) => self.ledger.deliver(sensor, number, Instant::now()),
            None => self.has_probe_arrived[sensor] = true,
        }
    }
}

fn home_of(client: usize) -> usize {
    if client == LOGGER { LOGGER_HOME } else { client }
}

/// Runs the client with this index until its task is aborted. `addresses` are those of the nodes.
pub(super) async fn run(lab: Rc<RefCell<SharedClientState>>, client: usize, addresses: Vec<SocketAddr>) {
    let (name, home) = (lab.borrow().clients[client].name, home_of(client));
    let connect =
        Connect { clean_start: client != LOGGER, keep_alive_s: 60, ..Connect::new(Version::V3, name) };
    let mut mqtt =
        WorkloadClient::new(connect, addresses.into_iter().map(Endpoint::from).collect(), home, TIMING);
    mqtt.failover_step = 1;
    let (mut next_reading, mut ping_at, mut return_at) = (0, Instant::now(), Instant::now());
    loop {
        let event = mqtt.next_event(Some((Instant::now() + POLL_INTERVAL).into())).await;
        lab.borrow_mut().on_event(client, &mut mqtt, &event);
        while matches!(event, ClientEvent::Connecting) && lab.borrow().is_off(client) {
            sleep(POLL_INTERVAL).await;
        }
        let (is_off, is_connected) = (lab.borrow().is_off(client), lab.borrow().clients[client].is_connected);
        if mqtt.node == home || !lab.borrow().is_healthy[home] || !is_connected {
            return_at = Instant::now() + RETURN_DELAY;
        }
        if is_off || Instant::now() >= return_at {
            if mqtt.is_idle() {
                lab.borrow_mut().clients[client].is_connected = false;
                // The client leaves this node, even if the connection has just failed.
                let _ = mqtt.disconnect().await;
                mqtt.node = if is_off { mqtt.node } else { home };
            }
        } else if is_connected {
            lab.borrow().publish(client, &mut mqtt, &mut next_reading);
            // A PINGRESP would hide that the node acknowledges no readings.
            if mqtt.is_idle() && Instant::now() >= ping_at {
                ping_at = Instant::now() + PING_INTERVAL;
                mqtt.ping();
            }
        }
    }
}
