//! Tests that common devices and client libraries can connect, and that the log explains refusals.

mod certificates;
mod limits;
mod names;
mod websocket;

use crate::support::{Running, dial, quorate, run};
use broker_core::auth::Password;
use broker_core::codec::packet::{Connect, Packet, Publish, QoS, Subscribe, SubscribeFilter, Version};
use broker_core::codec::{self, Framer, ReasonCode};
use broker_core::ids::PacketId;
use bytes::{Bytes, BytesMut};
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use tempfile::{TempDir, tempdir};

/// The working directory of a node and of the commands that prepare it.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        Site(tempdir().expect("a temporary folder"))
    }

    /// Creates the file `passwords`, in which each user has the password `secret`.
    fn with_users(users: &[&str]) -> Self {
        let site = Site::new();
        site.write("secret", "secret");
        for user in users {
            let input = File::open(site.path("secret")).expect("readable");
            succeed(site.quorate("passwd --stdin passwords").arg(user).stdin(input));
        }
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("writable");
    }

    fn command(&self, mut program: Command, arguments: &str) -> Command {
        program.args(arguments.split_whitespace()).current_dir(&self.0);
        program
    }

    fn quorate(&self, arguments: &str) -> Command {
        self.command(quorate(), arguments)
    }

    /// Starts a node, and returns its plaintext address.
    fn serve(&self, options: &str) -> (Running, SocketAddr) {
        self.write("q.toml", &format!("listen = ['127.0.0.1:0']\n{options}"));
        let mut node = Running::start(&mut self.quorate("serve --config q.toml --data data"));
        let address = node.address();
        (node, address)
    }
}

fn succeed(command: &mut Command) {
    let ended = run(command);
    assert!(ended.status.success(), "{command:?}: {ended:?}");
}

/// Whether `program` is installed. Otherwise reports that the test is skipped.
fn is_installed(program: &str) -> bool {
    let Err(error) = Command::new(program).arg("--help").output() else { return true };
    skip(&format!("cannot run {program}: {error}"));
    false
}

/// Reports that a test is skipped, which CI does not allow.
fn skip(reason: &str) {
    assert!(std::env::var_os("CI").is_none(), "{reason}");
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("standard error is open");
}

fn anonymous(client_id: &str) -> Connect {
    Connect::new(Version::V5, client_id.to_owned())
}

fn login(client_id: &str, user: &str) -> Connect {
    Connect { user_name: Some(user.into()), password: Some(Password::new("secret")), ..anonymous(client_id) }
}

fn encode(packet: &Packet) -> Bytes {
    let mut bytes = BytesMut::new();
    codec::encode(Version::V5, packet, &mut bytes);
    bytes.freeze()
}

/// An MQTT 5.0 client.
struct Device {
    stream: TcpStream,
    framer: Framer,
}

impl Device {
    fn try_connect(address: SocketAddr, connect: Connect) -> Result<Self, ReasonCode> {
        let mut device = Device { stream: dial(address), framer: Framer::new(u32::MAX) };
        let Packet::ConnAck(ack) = device.request(&Packet::Connect(Box::new(connect))) else {
            panic!("no CONNACK")
        };
        if ack.reason.is_error() { Err(ack.reason) } else { Ok(device) }
    }

    fn connect(address: SocketAddr, connect: Connect) -> Self {
        Self::try_connect(address, connect).expect("the client is accepted")
    }

    /// Subscribes at QoS 0, and returns the number of granted filters.
    fn subscribe(&mut self, filters: impl IntoIterator<Item = impl AsRef<str>>) -> usize {
        let filters = filters
            .into_iter()
            .map(|text| SubscribeFilter { filter: text.as_ref().into(), options: Default::default() })
            .collect();
        let subscribe =
            Subscribe { id: PacketId::new(1).expect("not 0"), properties: Default::default(), filters };
        let Packet::SubAck(ack) = self.request(&Packet::Subscribe(subscribe)) else { panic!("no SUBACK") };
        ack.reasons.iter().filter(|reason| !reason.is_error()).count()
    }

    /// Publishes a retained message at QoS 1, and returns whether it was accepted.
    fn retain(&mut self, topic: &str, payload: impl Into<Bytes>) -> bool {
        let publish = Publish {
            qos: QoS::AtLeastOnce,
            id: PacketId::new(1),
            retain: true,
            ..Publish::new(topic, payload)
        };
        let Packet::PubAck(ack) = self.request(&Packet::Publish(publish)) else { panic!("no PUBACK") };
        !ack.reason.is_error()
    }

    fn message(&mut self) -> Bytes {
        let Packet::Publish(publish) = self.receive() else { panic!("no PUBLISH") };
        publish.payload
    }

    fn request(&mut self, packet: &Packet) -> Packet {
        self.stream.write_all(&encode(packet)).expect("the connection is open");
        self.receive()
    }

    fn receive(&mut self) -> Packet {
        loop {
            if let Some(frame) = self.framer.next_frame().expect("a valid header") {
                return codec::decode(Version::V5, frame).expect("a valid packet");
            }
            let mut buffer = [0; 16 << 10];
            let count = self.stream.read(&mut buffer).expect("a response");
            assert!(count > 0, "the connection is closed");
            self.framer.push(Bytes::copy_from_slice(&buffer[..count]));
        }
    }
}
