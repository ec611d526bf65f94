//! Password logins on real sockets: SCRAM-SHA-256, by a client that is written here, and queued checks.

use crate::support::{Client, Running, dial, quorate, serve};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::codec::packet::{Auth, AuthProperties, Connect, Packet, Version};
use broker_core::codec::{self, Framer, ReasonCode};
use bytes::{Bytes, BytesMut};
use hmac::{Hmac, KeyInit as _, Mac as _};
use pbkdf2::pbkdf2_hmac;
use sha2::{Digest as _, Sha256};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Stdio;

const METHOD: &str = "SCRAM-SHA-256";

struct Device {
    stream: TcpStream,
    framer: Framer,
}

impl Device {
    fn send(&mut self, packet: &Packet) {
        let mut bytes = BytesMut::new();
        codec::encode(Version::V5, packet, &mut bytes);
        self.stream.write_all(&bytes).expect("it reads");
    }

    fn receive(&mut self) -> Packet {
        loop {
            if let Some(frame) = self.framer.next_frame().expect("a packet") {
                return codec::decode(Version::V5, frame).expect("a packet");
            }
            let mut buffer = [0; 1_024];
            let length = self.stream.read(&mut buffer).expect("an answer");
            assert!(length > 0, "closed without an answer");
            self.framer.push(Bytes::copy_from_slice(&buffer[..length]));
        }
    }
}

fn sign(key: &[u8], text: &[u8]) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("any length");
    mac.chain_update(text).finalize().into_bytes().into()
}

/// Authenticates with SCRAM. Returns the CONNACK reason code, and whether the server signature is
/// valid.
fn log_in(address: SocketAddr, user: &str, password: &str) -> (ReasonCode, bool) {
    log_in_over(dial(address), user, password).expect("the node sends a challenge")
}

/// Like [`log_in`], over an existing stream. Fails if the node refuses the client without a challenge.
pub(crate) fn log_in_over(
    stream: TcpStream,
    user: &str,
    password: &str,
) -> Result<(ReasonCode, bool), ReasonCode> {
    let mut device = Device { stream, framer: Framer::new(10_000) };
    let bare = format!("n={user},r=fyko+d2lbbFgONRv9qkxdawL");
    let mut connect = Connect::new(Version::V5, "device");
    connect.properties.auth_method = Some(METHOD.into());
    connect.properties.auth_data = Some(Bytes::from(format!("n,,{bare}")));
    device.send(&Packet::Connect(Box::new(connect)));
    let auth = match device.receive() {
        Packet::Auth(auth) => auth,
        Packet::ConnAck(ack) => return Err(ack.reason),
        other => panic!("neither AUTH nor CONNACK: {other:?}"),
    };
    let first = auth.properties.data.expect("a salt");
    let first = str::from_utf8(&first).expect("text");
    let part = |name: &str| first.split(',').find_map(|part| part.strip_prefix(name)).expect("a part");
    let (nonce, salt) = (part("r="), STANDARD.decode(part("s=")).expect("base64"));
    let mut salted = [0; 32];
    pbkdf2_hmac::<Sha256>(password.as_bytes(), &salt, part("i=").parse().expect("a number"), &mut salted);
    let client_key = sign(&salted, b"Client Key");
    let said = format!("{bare},{first},c=biws,r={nonce}");
    let signature = sign(&Sha256::digest(client_key), said.as_bytes());
    let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, signed)| key ^ signed).collect();
    let data = Some(Bytes::from(format!("c=biws,r={nonce},p={}", STANDARD.encode(proof))));
    let properties = AuthProperties { method: Some(METHOD.into()), data, ..AuthProperties::default() };
    device.send(&Packet::Auth(Auth { reason: ReasonCode::ContinueAuthentication, properties }));
    let Packet::ConnAck(ack) = device.receive() else { panic!("no CONNACK") };
    let own = format!("v={}", STANDARD.encode(sign(&sign(&salted, b"Server Key"), said.as_bytes())));
    Ok((ack.reason, ack.properties.auth_data.is_some_and(|data| data == own)))
}

fn set_password(file: &Path, user: &str, password: &str, flags: &[&str]) {
    let mut command = quorate();
    command.arg("passwd").args(flags).arg("--stdin").arg(file).arg(user).stdin(Stdio::piped());
    let mut child = command.spawn().expect("the binary was built");
    writeln!(child.stdin.take().expect("piped"), "{password}").expect("it reads");
    assert!(child.wait().expect("it is ours").success());
}

#[test]
fn clients_that_queue_for_a_password_check_are_all_admitted() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let passwords = folder.path().join("passwords");
    set_password(&passwords, "alice", "pencil", &[]);
    let config = folder.path().join("q.toml");
    // The queue takes much longer than a new socket may be idle before it is parked.
    let options = "[auth]\nchecks_at_once_max = 1\n[limits]\nconnect_timeout_ms = 30000\n";
    std::fs::write(&config, format!("password_file = \"{}\"\n{options}", passwords.display()))
        .expect("writable");
    let mut node = Running::start(serve(&folder.path().join("data")).arg("--config").arg(config));
    let address = node.address();
    let log_in = |number| {
        std::thread::spawn(move || {
            Client::connect(address, &format!("c{number}"), true, Some(("alice", "pencil"))).1
        })
    };
    let clients: Vec<_> = (0..20).map(log_in).collect();
    for client in clients {
        assert_eq!(client.join().expect("CONNECT is answered"), [0, 0]);
    }
}

#[test]
fn a_device_logs_in_without_sending_its_password() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let passwords = folder.path().join("passwords");
    set_password(&passwords, "alice", "pencil", &["--scram"]);
    set_password(&passwords, "bob", "pencil", &[]);
    let config = folder.path().join("q.toml");
    std::fs::write(&config, format!("password_file = \"{}\"\n", passwords.display())).expect("writable");
    let mut node = Running::start(serve(&folder.path().join("data")).arg("--config").arg(config));
    let address = node.address();
    assert_eq!(log_in(address, "alice", "pencil"), (ReasonCode::Success, true));
    assert_eq!(log_in(address, "alice", "pen"), (ReasonCode::NotAuthorized, false));
    assert_eq!(log_in(address, "nobody", "pencil"), (ReasonCode::NotAuthorized, false));
    assert_eq!(log_in(address, "bob", "pencil"), (ReasonCode::NotAuthorized, false));
    // Clients without SCRAM support can still log in with a plain password.
    for user in ["alice", "bob"] {
        assert_eq!(Client::connect(address, user, true, Some((user, "pencil"))).1, [0, 0]);
    }
    node.terminate();
    node.end();
}
