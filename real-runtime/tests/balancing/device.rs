//! A client that reconnects, follows Server References, and records the messages that it receives.

use crate::support::LONG;
use broker_core::codec::packet::{Ack, Connect, Publish, Subscribe, SubscribeFilter, SubscriptionOptions};
use broker_core::codec::{self, Framer, Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

/// The CONNECT of a client that loses nothing when it reconnects.
pub(super) fn durable(version: Version, id: &str) -> Connect {
    let mut connect = Connect { clean_start: false, ..Connect::new(version, id) };
    connect.properties.session_expiry_s = (version == Version::V5).then_some(3_600);
    connect
}

/// A connection. Its methods return `None` once it is refused or closed.
pub(super) struct Link {
    stream: TcpStream,
    framer: Framer,
    version: Version,
}

impl Link {
    pub(super) fn open(address: SocketAddr, connect: Connect) -> Option<Self> {
        let stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(LONG)).expect("a duration");
        let mut link = Link { stream, framer: Framer::new(1 << 16), version: connect.version };
        link.send(&Packet::Connect(connect.into()))?;
        matches!(link.receive()?, Packet::ConnAck(ack) if ack.reason == ReasonCode::Success).then_some(link)
    }

    pub(super) fn subscribe(&mut self, filter: &str, qos: QoS) -> Option<()> {
        let options = SubscriptionOptions { qos, ..SubscriptionOptions::default() };
        let filters = vec![SubscribeFilter { filter: filter.into(), options }];
        self.send(&Packet::Subscribe(Subscribe {
            id: PacketId::new(1)?,
            properties: Default::default(),
            filters,
        }))?;
        matches!(self.receive()?, Packet::SubAck(_)).then_some(())
    }

    /// Publishes at QoS 1, and waits for PUBACK.
    pub(super) fn publish(&mut self, topic: &str, payload: String) -> Option<()> {
        let publish = Publish { qos: QoS::AtLeastOnce, id: PacketId::new(1), ..Publish::new(topic, payload) };
        self.send(&Packet::Publish(publish))?;
        matches!(self.receive()?, Packet::PubAck(ack) if ack.reason == ReasonCode::Success).then_some(())
    }

    pub(super) fn send(&mut self, packet: &Packet) -> Option<()> {
        let mut bytes = BytesMut::new();
        codec::encode(self.version, packet, &mut bytes);
        self.stream.write_all(&bytes).ok()
    }

    pub(super) fn receive(&mut self) -> Option<Packet> {
        loop {
            if let Some(frame) = self.framer.next_frame().expect("a valid frame") {
                return Some(codec::decode(self.version, frame).expect("a valid packet"));
            }
            let mut buffer = [0; 1_024];
            let count = self.stream.read(&mut buffer).ok().filter(|count| *count > 0)?;
            self.framer.push(Bytes::copy_from_slice(&buffer[..count]));
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    pub(super) payloads: BTreeSet<Bytes>,
    pub(super) references: Vec<SocketAddr>,
}

/// A subscriber of `readings`. It subscribes only once, so a lost session shows as lost messages.
pub(super) struct Device(Arc<Mutex<History>>);

impl Device {
    /// The device tries `addresses` in turn, and follows a Server Reference to one of them.
    pub(super) fn start(connect: Connect, addresses: Vec<SocketAddr>) -> Self {
        let mut link = Link::open(addresses[0], connect.clone());
        link.as_mut().and_then(|link| link.subscribe("readings", QoS::AtLeastOnce)).expect("subscribed");
        let device = Device(Arc::default());
        let history = Arc::downgrade(&device.0);
        thread::spawn(move || {
            let mut index = 0;
            while history.strong_count() > 0 {
                let reference = link.and_then(|link| consume(link, &history));
                let referred = addresses.iter().position(|address| Some(*address) == reference);
                index = referred.unwrap_or((index + 1) % addresses.len());
                thread::sleep(RECONNECT_BACKOFF);
                link = Link::open(addresses[index], connect.clone());
            }
        });
        device
    }

    pub(super) fn history(&self) -> History {
        self.0.lock().expect("not poisoned").clone()
    }
}

/// Receives messages until the connection ends, and returns the Server Reference.
fn consume(mut link: Link, history: &Weak<Mutex<History>>) -> Option<SocketAddr> {
    loop {
        match link.receive()? {
            Packet::Publish(publish) => {
                history.upgrade()?.lock().ok()?.payloads.insert(publish.payload);
                link.send(&Packet::PubAck(Ack::new(publish.id?, ReasonCode::Success)))?;
            }
            Packet::Disconnect(disconnect) if disconnect.reason == ReasonCode::UseAnotherServer => {
                let reference = disconnect.properties.server_reference?.parse().ok()?;
                history.upgrade()?.lock().ok()?.references.push(reference);
                return Some(reference);
            }
            _ => return None,
        }
    }
}
