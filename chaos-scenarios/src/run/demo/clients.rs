//! The built-in clients of one side: sensors with clean sessions, and a logger with a durable session.
//!
//! All use QoS 1. A client whose connection fails tries the next node, and a sensor then repeats its
//! unacknowledged readings. Each client returns to its home node once that node is healthy, so that both
//! sides meet the next fault with the same placement.

use super::controls::NODES;
use super::ledger::{Ledger, SENSORS};
use crate::run::connection::{Connection, Dialer};
use broker_core::codec::packet::{Connect, Publish, SubscriptionOptions};
use broker_core::codec::{Packet, QoS, Version};
use quorate_common::address::Address;
use quorate_node::mqtt_client::Publisher;
use serde::Serialize;
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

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
/// The pause before a client tries the next node.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long a client's home node must be healthy before the client returns to it.
const RETURN_DELAY: Duration = Duration::from_secs(2);

/// The state that the clients of one side share with the side.
pub(super) struct Lab {
    pub(super) ledger: Ledger,
    pub(super) clients: [Placement; LOGGER + 1],
    /// For each node, whether it is up and has no fault.
    pub(super) is_healthy: [bool; NODES],
    pub(super) is_logger_off: bool,
    /// For each sensor, whether the logger has received one of its probes, which have no payload. Readings
    /// begin afterwards, because a subscription may reach the other nodes later than its SUBACK.
    has_probe_arrived: [bool; SENSORS.len()],
}

/// The node that a client uses, tries to use, or used last.
#[derive(Clone, Copy, Serialize)]
pub(super) struct Placement {
    name: &'static str,
    node: usize,
    pub(super) is_connected: bool,
}

impl Lab {
    pub(super) fn new() -> Self {
        let clients = std::array::from_fn(|client| Placement {
            name: SENSORS.get(client).unwrap_or(&"logger"),
            node: home_of(client),
            is_connected: false,
        });
        let (is_healthy, is_logger_off, has_probe_arrived) = Default::default();
        Lab { ledger: Ledger::new(Instant::now()), clients, is_healthy, is_logger_off, has_probe_arrived }
    }

    /// Whether messages of every sensor reach the logger.
    pub(super) fn is_ready(&self) -> bool {
        !self.has_probe_arrived.contains(&false)
    }

    fn is_off(&self, client: usize) -> bool {
        client == LOGGER && self.is_logger_off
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
pub(super) async fn run(lab: Rc<RefCell<Lab>>, client: usize, addresses: [SocketAddr; NODES]) {
    let mut publisher = Publisher::default();
    loop {
        while lab.borrow().is_off(client) {
            sleep(POLL_INTERVAL).await;
        }
        let node = lab.borrow().clients[client].node;
        let result = use_node(&lab, client, addresses[node], &mut publisher).await;
        lab.borrow_mut().clients[client].is_connected = false;
        let next = match result {
            Ok(()) if lab.borrow().is_off(client) => node,
            Ok(()) => home_of(client),
            // Failures are the subject of the demonstration. The page shows that the client is connecting.
            Err(_) => {
                sleep(RETRY_DELAY).await;
                (node + 1) % NODES
            }
        };
        lab.borrow_mut().clients[client].node = next;
    }
}

/// Uses one connection until it fails, the client is switched off, or the client returns to its home node.
async fn use_node(
    lab: &RefCell<Lab>,
    client: usize,
    address: SocketAddr,
    publisher: &mut Publisher,
) -> io::Result<()> {
    let Placement { name, node, .. } = lab.borrow().clients[client];
    let connect = Connect { clean_start: client != LOGGER, ..Connect::new(Version::V3, name) };
    let (dialer, address) = (Dialer::default(), Address::Number(address));
    let opened = timeout(RESPONSE_TIMEOUT, Connection::open(&dialer, &address, connect)).await?;
    let (connection, now) = (opened.map_err(io::Error::other)?, Instant::now());
    let mut session = Session { client, connection, publisher, pinged_at: now, received_at: now };
    let mut return_at = Instant::now() + RETURN_DELAY;
    loop {
        let received = timeout(POLL_INTERVAL, session.connection.receive()).await;
        let lab = &mut *lab.borrow_mut();
        match received {
            Ok(packet) => session.on_packet(&packet.map_err(io::Error::other)?, lab)?,
            Err(elapsed) if session.received_at.elapsed() > RESPONSE_TIMEOUT => return Err(elapsed.into()),
            Err(_) => {}
        }
        let (home, is_connected) = (home_of(client), lab.clients[client].is_connected);
        if node == home || !lab.is_healthy[home] || !is_connected {
            return_at = Instant::now() + RETURN_DELAY;
        }
        if lab.is_off(client) || Instant::now() >= return_at {
            if session.publisher.is_idle() {
                lab.clients[client].is_connected = false;
                break;
            }
        } else if is_connected {
            session.queue_packets(lab);
        }
    }
    // The client leaves this node, even if the node does not close the connection.
    let _ = timeout(RESPONSE_TIMEOUT, session.connection.close()).await;
    Ok(())
}

/// The protocol state of a client on one connection.
struct Session<'a> {
    client: usize,
    connection: Connection,
    publisher: &'a mut Publisher,
    pinged_at: Instant,
    received_at: Instant,
}

impl Session<'_> {
    fn on_packet(&mut self, packet: &Packet, lab: &mut Lab) -> io::Result<()> {
        let client = self.client;
        self.received_at = Instant::now();
        match packet {
            // The logger subscribes on every connection, because its session may be new.
            Packet::ConnAck(ack) if !ack.reason.is_error() => match client {
                LOGGER => {
                    let options =
                        SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
                    self.connection.queue_subscribe(&["lab/#"], options);
                }
                _ => {
                    lab.clients[client].is_connected = true;
                    self.publisher.resend(false).for_each(|packet| self.connection.queue(&packet));
                }
            },
            Packet::SubAck(ack) if !ack.reasons.iter().any(|reason| reason.is_error()) => {
                lab.clients[client].is_connected = true;
                lab.ledger.disturb(Instant::now());
            }
            Packet::PubAck(_) => {
                self.publisher.acknowledge(packet)?;
                lab.ledger.acknowledge(client);
            }
            Packet::Publish(publish) => lab.log(publish),
            Packet::PingResp => {}
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
        Ok(())
    }

    /// Queues a sensor's probe or new readings, and pings.
    fn queue_packets(&mut self, lab: &Lab) {
        if let Some(name) = SENSORS.get(self.client) {
            let publish = |payload: String| Publish::new(format!("lab/{name}"), payload);
            if !lab.has_probe_arrived[self.client] {
                self.connection.queue(&Packet::Publish(publish(String::new())));
            }
            let taken = lab.ledger.unacknowledged(self.client).end;
            while self.publisher.published() < taken && self.publisher.has_room(IN_FLIGHT_MAX) {
                let reading = publish(self.publisher.published().to_string());
                self.connection.queue(&self.publisher.publish(Publish { qos: QoS::AtLeastOnce, ..reading }));
            }
        }
        // A PINGRESP would hide that the node acknowledges no readings.
        if self.publisher.is_idle() && self.pinged_at.max(self.received_at).elapsed() >= PING_INTERVAL {
            self.pinged_at = Instant::now();
            self.connection.queue(&Packet::PingReq);
        }
    }
}
