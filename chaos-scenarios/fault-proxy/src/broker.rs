//! The built-in broker: the production core on a loopback port, with its state in memory. It accepts any
//! credentials, and can publish to the client's subscriptions.

use crate::connection::encode;
use crate::payload::Payload;
use crate::sockets::{self, SocketSet};
use crate::transport::Transport;
use broker_core::auth::{Decision, Permissions};
use broker_core::codec::packet::{Ack, Connect, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::{ConnId, NodeId, PacketId};
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::wal::Recovered;
use broker_core::{Broker, Durability, Input, Output, Setup};
use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread::JoinHandle;

/// The interval between two deliveries to each topic.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(250);
const TOPICS_MAX: usize = 8;
/// The connection of the internal publisher, which has no socket.
const PUBLISHER: ConnId = ConnId(1);

/// A running broker. Its thread ends after this handle is dropped.
pub(crate) struct BuiltInBroker {
    pub(crate) address: SocketAddr,
    topics: Sender<String>,
    clock_us: Arc<AtomicU64>,
    thread: JoinHandle<io::Result<()>>,
}

impl BuiltInBroker {
    /// With a `payload`, the broker publishes it to the filters of [`BuiltInBroker::deliver_to`].
    pub(crate) fn start(payload: Option<Payload>) -> Result<Self, String> {
        let (listener, address) = sockets::listen((Ipv4Addr::LOCALHOST, 0).into())?;
        let (topics, receiver) = mpsc::channel();
        let clock_us = Arc::new(AtomicU64::new(0));
        let clock = clock_us.clone();
        let thread =
            std::thread::Builder::new().spawn(move || serve(&listener, &receiver, &clock, payload.as_ref()));
        let thread = thread.map_err(|error| format!("cannot start the built-in broker: {error}"))?;
        Ok(BuiltInBroker { address, topics, clock_us, thread })
    }

    /// Advances the broker's clock with that of the run. In real time on a busy host, the broker would close a
    /// silent connection before the proxy can judge it.
    pub(crate) fn advance(&self, step: Duration) {
        self.clock_us.fetch_add(step.as_micros() as u64, Ordering::Relaxed);
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.thread.is_finished()
    }

    pub(crate) fn deliver_to(&self, filter: &str) {
        let shared = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
        let topic = shared.map_or(filter, |(_, filter)| filter).replace(['+', '#'], "chaos");
        // The broker would disconnect the publisher for a reserved or very long topic.
        if !topic.is_empty() && !topic.starts_with('$') && topic.len() <= 255 {
            // `is_running` reports a broker that has ended.
            let _ = self.topics.send(topic);
        }
    }
}

struct BrokerDriver {
    node: Box<dyn Broker>,
    sockets: SocketSet,
    now: Instant,
}

fn serve(
    listener: &TcpListener,
    new_topics: &Receiver<String>,
    clock_us: &AtomicU64,
    payload: Option<&Payload>,
) -> io::Result<()> {
    let setup = Setup {
        node: NodeId(1),
        seed: 0,
        limits: Default::default(),
        durability: Durability::Sync,
        snapshot_log_bytes: 64 << 20,
        report_every: None,
        wall: WallTime::from_millis(0),
        cluster: None,
    };
    let node =
        broker_core::broker::open(setup, Recovered::default(), Instant::ZERO).map_err(io::Error::other)?;
    let mut driver = BrokerDriver { node: Box::new(node), sockets: SocketSet::default(), now: Instant::ZERO };
    driver.input(Input::ClientOpened { conn: PUBLISHER, peer: String::new() });
    driver.send(&Packet::Connect(Box::new(Connect::new(Version::V3, "chaos-client-publisher"))));
    let mut last_conn = PUBLISHER.0;
    let (mut topics, mut next_delivery) = (HashMap::new(), Instant::ZERO);
    loop {
        let ready = driver.sockets.wait(&[listener.as_fd()])?;
        driver.now = Instant::ZERO + Duration::from_micros(clock_us.load(Ordering::Relaxed));
        for (key, bytes) in ready.input {
            let conn = ConnId(key);
            driver.input(match bytes.is_empty() {
                true => Input::ClientClosed { conn },
                false => Input::ClientBytes { conn, bytes: bytes.into() },
            });
        }
        if ready.others[0]
            && let Ok((stream, peer)) = listener.accept()
            && driver.sockets.insert(last_conn + 1, stream, Transport::default()).is_ok()
        {
            last_conn += 1;
            driver.input(Input::ClientOpened { conn: ConnId(last_conn), peer: peer.to_string() });
        }
        if driver.node.deadline().is_some_and(|(at, _)| at <= driver.now) {
            driver.input(Input::Wake);
        }
        loop {
            match new_topics.try_recv() {
                Ok(topic) => {
                    if let Some(payload) = payload.filter(|_| topics.len() < TOPICS_MAX) {
                        topics.entry(topic).or_insert_with(|| payload.reserve());
                    }
                }
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return Ok(()),
            }
        }
        if let Some(payload) = payload.filter(|_| driver.now >= next_delivery) {
            next_delivery = driver.now + DELIVERY_INTERVAL;
            topics.iter_mut().for_each(|(topic, number)| driver.publish(topic, payload, number));
        }
    }
}

impl BrokerDriver {
    /// Publishes one message with QoS 1, and one with QoS 2.
    fn publish(&mut self, topic: &str, payload: &Payload, number: &mut u64) {
        let id = PacketId::new(1).expect("1 is not 0");
        for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
            self.send(&Packet::Publish(Publish {
                qos,
                id: Some(id),
                ..Publish::new(topic, payload.take(number))
            }));
        }
        self.send(&Packet::PubRel(Ack::new(id, ReasonCode::Success)));
    }

    fn send(&mut self, packet: &Packet) {
        self.input(Input::ClientBytes { conn: PUBLISHER, bytes: encode(4, packet) });
    }

    /// Passes `input` to the core, and executes the outputs until the core is idle.
    fn input(&mut self, input: Input) {
        self.node.handle(self.now, input);
        loop {
            let mut outputs = Vec::new();
            self.node.drain(&mut outputs);
            if outputs.is_empty() {
                return;
            }
            for output in outputs {
                let response = match output {
                    Output::SendClient { conn, bytes } => {
                        self.sockets.write(conn.0, &bytes);
                        Input::ClientSent { conn, bytes: bytes.len() }
                    }
                    Output::CloseClient { conn } => {
                        self.sockets.close(conn.0);
                        continue;
                    }
                    Output::Authenticate { conn, .. } => Input::Authenticated {
                        conn,
                        decision: Decision::Allowed(Arc::new(Permissions::all())),
                    },
                    Output::Persist { write, .. } => Input::Persisted { write },
                    Output::Snapshot(snapshot) => Input::SnapshotStored { upto: snapshot.upto },
                    _ => continue,
                };
                self.node.handle(self.now, response);
            }
        }
    }
}
