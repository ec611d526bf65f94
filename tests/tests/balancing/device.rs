//! A client that reconnects, follows Server References, and records the messages that it receives.

use broker_core::codec::packet::Connect;
use broker_core::codec::{Packet, ReasonCode, Version};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;
use tests::{Client, ConnectExt as _};

const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

/// The CONNECT of a client that loses nothing when it reconnects.
pub(super) fn durable(version: Version, id: &str) -> Connect {
    Connect::new(version, id).durable_for(3_600)
}

#[derive(Clone, Debug, Default)]
pub(super) struct DeviceHistory {
    pub(super) payloads: BTreeSet<Bytes>,
    pub(super) references: Vec<SocketAddr>,
}

/// A subscriber of `readings`. It subscribes only once, so a lost session shows as lost messages.
pub(super) struct TestDevice(Arc<Mutex<DeviceHistory>>);

impl TestDevice {
    /// The device tries `addresses` in turn, and follows a Server Reference to one of them.
    pub(super) fn start(connect: Connect, addresses: Vec<SocketAddr>) -> Self {
        let mut client = Client::connect(addresses[0], connect.clone());
        client.subscribe("readings");
        let device = TestDevice(Arc::default());
        let history = Arc::downgrade(&device.0);
        thread::spawn(move || {
            let (mut client, mut index) = (Some(client), 0);
            while history.strong_count() > 0 {
                let reference = client.and_then(|client| consume(client, &history));
                let referred = addresses.iter().position(|address| Some(*address) == reference);
                index = referred.unwrap_or((index + 1) % addresses.len());
                thread::sleep(RECONNECT_BACKOFF);
                client = Client::try_connect(addresses[index], connect.clone()).ok();
            }
        });
        device
    }

    pub(super) fn history(&self) -> DeviceHistory {
        self.0.lock().expect("not poisoned").clone()
    }
}

/// Receives messages until the connection ends, and returns the Server Reference.
fn consume(mut client: Client, history: &Weak<Mutex<DeviceHistory>>) -> Option<SocketAddr> {
    loop {
        match client.read().ok()?? {
            Packet::Publish(publish) => {
                history.upgrade()?.lock().ok()?.payloads.insert(publish.payload.clone());
                client.try_acknowledge(&publish).ok()?;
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
