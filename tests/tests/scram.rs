//! Password logins on real sockets: SCRAM-SHA-256, by a client that is written here, and queued checks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{Auth, AuthProperties, Connect, Packet, Version};
use bytes::Bytes;
use hmac::{Hmac, KeyInit as _, Mac as _};
use pbkdf2::pbkdf2_hmac;
use sha2::{Digest as _, Sha256};
use std::net::{SocketAddr, TcpStream};
use tests::{Client, ConnectExt as _, Workdir, connack, dial, v3};

const METHOD: &str = "SCRAM-SHA-256";

fn sign(key: &[u8], text: &[u8]) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts a key of any length");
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
    let mut device = Client::without_handshake(stream, Version::V5);
    let bare = format!("n={user},r=fyko+d2lbbFgONRv9qkxdawL");
    let mut connect = Connect::new(Version::V5, "device");
    connect.properties.auth_method = Some(METHOD.into());
    connect.properties.auth_data = Some(Bytes::from(format!("n,,{bare}")));
    device.send(Packet::Connect(Box::new(connect)));
    let auth = match device.receive() {
        Packet::Auth(auth) => auth,
        Packet::ConnAck(ack) => return Err(ack.reason),
        other => panic!("neither AUTH nor CONNACK: {other:?}"),
    };
    let first = auth.properties.data.expect("a salt");
    let first = str::from_utf8(&first).expect("text");
    let part = |name: &str| {
        first.split(',').find_map(|part| part.strip_prefix(name)).expect("the attribute is present")
    };
    let (nonce, salt) = (part("r="), STANDARD.decode(part("s=")).expect("base64"));
    let mut salted = [0; 32];
    pbkdf2_hmac::<Sha256>(password.as_bytes(), &salt, part("i=").parse().expect("a number"), &mut salted);
    let client_key = sign(&salted, b"Client Key");
    let auth_message = format!("{bare},{first},c=biws,r={nonce}");
    let signature = sign(&Sha256::digest(client_key), auth_message.as_bytes());
    let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, signed)| key ^ signed).collect();
    let data = Some(Bytes::from(format!("c=biws,r={nonce},p={}", STANDARD.encode(proof))));
    let properties = AuthProperties { method: Some(METHOD.into()), data, ..AuthProperties::default() };
    device.send(Packet::Auth(Auth { reason: ReasonCode::ContinueAuthentication, properties }));
    let Packet::ConnAck(ack) = device.receive() else { panic!("no CONNACK") };
    let server_final =
        format!("v={}", STANDARD.encode(sign(&sign(&salted, b"Server Key"), auth_message.as_bytes())));
    Ok((ack.reason, ack.properties.auth_data.is_some_and(|data| data == server_final)))
}

#[test]
fn clients_that_queue_for_a_password_check_are_all_admitted() {
    let dir = Workdir::with_users(&[("alice", "pencil")]);
    // With one password check at a time, clients wait long enough for the node to park their idle sockets.
    let options = "[auth]\nchecks_at_once_max = 1\n[limits]\nconnect_timeout_ms = 30000\n";
    let (_node, address) = dir.serve(&format!("password_file = 'passwords'\n{options}"));
    let log_in = |number| {
        std::thread::spawn(move || connack(address, v3(&format!("c{number}")).login(("alice", "pencil"))))
    };
    let clients: Vec<_> = (0..20).map(log_in).collect();
    for client in clients {
        assert_eq!(client.join().expect("CONNECT is answered"), [0, 0]);
    }
}

#[test]
fn a_device_logs_in_without_sending_its_password() {
    let dir = Workdir::with_users(&[("alice --scram", "pencil"), ("bob", "pencil")]);
    let (node, address) = dir.serve("password_file = 'passwords'");
    assert_eq!(log_in(address, "alice", "pencil"), (ReasonCode::Success, true));
    assert_eq!(log_in(address, "alice", "pen"), (ReasonCode::NotAuthorized, false));
    assert_eq!(log_in(address, "nobody", "pencil"), (ReasonCode::NotAuthorized, false));
    assert_eq!(log_in(address, "bob", "pencil"), (ReasonCode::NotAuthorized, false));
    // Clients without SCRAM support can still log in with a plain password.
    for user in ["alice", "bob"] {
        assert_eq!(connack(address, v3(user).login((user, "pencil"))), [0, 0]);
    }
    node.stop();
}
