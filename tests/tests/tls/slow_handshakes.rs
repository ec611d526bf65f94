//! A crowd of devices behind one address computes for long during its handshakes, beside idle sockets.

use super::configure;
use rustls::version::{TLS12, TLS13};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::Duration;
use tests::tls::{TlsStream, client_config, encrypt_with};
use tests::{Workdir, connack, dial, v3};

/// The number of devices, and of idle sockets. It exceeds the slots of a listener under a low file limit.
const CROWD: usize = 150;
/// The time that a microcontroller needs to verify the server's certificate and to agree on a key.
const COMPUTATION: Duration = Duration::from_millis(1_500);
const PATIENT: &str = "[limits]\nconnect_timeout_ms = 120000\n";

/// Opens connections that send `header`, and then nothing or the start of a TLS record.
fn idle_sockets(address: SocketAddr, header: &[u8]) -> Vec<TcpStream> {
    let open = |number: usize| {
        let mut socket = dial(address);
        socket.write_all(&[header, &b"\x16\x03"[..number % 3]].concat()).expect("the node listens");
        socket
    };
    (0..CROWD).map(open).collect()
}

/// Begins the handshakes of all devices, with TLS 1.2 and 1.3 in turn, and returns when they have computed.
fn slow_devices(dir: &Workdir, address: SocketAddr, header: &[u8]) -> Vec<TlsStream> {
    let configs = [&TLS12, &TLS13].map(|version| client_config(dir.root(), Some("lamp"), &[version]));
    let begin = |number: usize| {
        let mut device = encrypt_with(&configs[number % 2], address);
        device.sock.write_all(header).expect("the node listens");
        device.conn.write_tls(&mut device.sock).expect("the node listens");
        assert_eq!(device.sock.peek(&mut [0]).expect("the node answers"), 1);
        device
    };
    let devices = (0..CROWD).map(begin).collect();
    sleep(COMPUTATION);
    devices
}

#[test]
fn every_device_connects_at_its_first_attempt() {
    let dir = configure(PATIENT);
    let (broker, address) = super::start(&dir);
    let idle = idle_sockets(address, b"");
    for device in slow_devices(&dir, address, b"") {
        assert_eq!(connack(device, v3("lamp")), [0, 0]);
    }
    drop(idle);
    broker.stop();
}

#[test]
fn every_device_gets_through_a_proxy_tls_and_the_websocket_upgrade() {
    const HEADER: &[u8] = b"PROXY TCP4 192.0.2.7 192.0.2.1 40000 443\r\n";
    const UPGRADE: &[u8] = b"GET /mqtt HTTP/1.1\r\nHost: 127.0.0.1\r\nUpgrade: websocket\r\n\
        Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let dir = configure(&format!(
        "{PATIENT}[[listener]]\nlisten = ['127.0.0.1:0']\nprotocol = 'wss'\nauthentication = 'none'\n\
         proxy_from = ['127.0.0.1']"
    ));
    let (mut broker, _) = super::start(&dir);
    let address = broker.address_of("wss");
    let idle = idle_sockets(address, HEADER);
    let mut devices = slow_devices(&dir, address, HEADER);
    for device in &mut devices {
        device.flush().expect("the TLS handshake succeeds");
    }
    sleep(COMPUTATION);
    for mut device in devices {
        let mut status = [0; 12];
        device.write_all(UPGRADE).and_then(|()| device.read_exact(&mut status)).expect("the node answers");
        assert_eq!(&status, b"HTTP/1.1 101");
    }
    drop(idle);
    broker.stop();
}
