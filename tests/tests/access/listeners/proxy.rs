//! Client certificates that a TLS-terminating proxy reports. `docs/guide/proxies.md` runs real proxies.

use super::{ACCEPTED, ALICE, BAD_LOGIN, LAMP, NOT_AUTHORIZED, PASSWORDS, dir_with_users, start};
use crate::scram::log_in_over;
use broker_core::codec::ReasonCode;
use rustls::{ClientConnection, StreamOwned};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use tests::tls::client_config;
use tests::{ConnectExt as _, Workdir, dial, return_code, v3};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, HandshakeError, Message};

/// The client flags of `PP2_TYPE_SSL`.
const WITHOUT_CERTIFICATE: u8 = 1;
const RESUMED: u8 = 5;
const WITH_CERTIFICATE: u8 = 7;

fn tlv(kind: u8, value: &[u8]) -> Vec<u8> {
    [&[kind][..], &u16::try_from(value.len()).expect("a short value").to_be_bytes(), value].concat()
}

fn ssl(flags: u8, result: u8, names: &[&[u8]]) -> Vec<u8> {
    let names = names.iter().flat_map(|name| tlv(0x22, name)).collect();
    tlv(0x20, &[vec![flags, 0, 0, 0, result], tlv(0x21, b"TLSv1.3"), names].concat())
}

fn lamp() -> Vec<u8> {
    ssl(WITH_CERTIFICATE, 0, &[b"lamp"])
}

/// Connects, and sends a version 2 header for a client at 192.0.2.`host`.
fn forward(address: SocketAddr, host: u8, tlvs: &[u8]) -> TcpStream {
    let rest = [&[192, 0, 2, host, 192, 0, 2, 1, 0, 7, 0, 1][..], tlvs].concat();
    let mut stream = dial(address);
    stream
        .write_all(&[&b"\r\n\r\n\0\r\nQUIT\n\x21"[..], &tlv(0x11, &rest)].concat())
        .expect("the node reads");
    stream
}

fn proxied(method: &str) -> String {
    format!("proxy_from = ['127.0.0.1']; authentication = '{method}'")
}

#[test]
fn a_reported_certificate_counts_only_where_the_listener_asks_for_it() {
    let dir = dir_with_users();
    let options = [
        proxied("certificate"),
        proxied("certificate-or-password"),
        proxied("certificate-and-password"),
        proxied("password") + "; require_certificate = true",
        String::new(),
    ];
    let top = format!("{PASSWORDS}proxy.from = ['127.0.0.1']");
    let (_node, addresses) = start(&dir, &top, options.each_ref().map(|options| ("mqtt", &**options)));
    let [ok, bad, denied] = [ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED].map(Some);
    for (tlvs, login, expected) in [
        (lamp(), None, [ok, ok, bad, denied, denied]),
        (ssl(WITH_CERTIFICATE, 0, &[b"02:00:5e:10:00:01"]), None, [ok, ok, bad, denied, denied]),
        (lamp(), ALICE, [ok, ok, bad, ok, ok]),
        ([tlv(4, b"padding"), ssl(RESUMED, 0, &[b"lamp"])].concat(), LAMP, [ok; 5]),
        (Vec::new(), LAMP, [None, ok, None, None, ok]),
        (ssl(WITHOUT_CERTIFICATE, 0, &[b"lamp"]), None, [None, denied, None, None, denied]),
        (ssl(WITH_CERTIFICATE, 10, &[b"lamp"]), LAMP, [None, None, None, None, ok]),
        (ssl(WITH_CERTIFICATE, 0, &[]), LAMP, [None, None, None, ok, ok]),
    ] {
        let codes = addresses.map(|address| return_code(forward(address, 7, &tlvs), v3("").login(login)));
        assert_eq!(codes, expected, "{tlvs:?} and {login:?}");
    }
}

#[test]
fn invalid_reports_are_refused_with_their_cause() {
    let dir = Workdir::new();
    let options = proxied("certificate");
    let elsewhere = options.replace("127.0.0.1", "127.0.0.2");
    let (mut node, [address, elsewhere]) = start(&dir, "", [("mqtt", &options), ("mqtt", &elsewhere)]);
    let cases = [
        (address, Vec::new(), "the PROXY header reports none"),
        (
            address,
            ssl(WITH_CERTIFICATE, 10, &[b"lamp"]),
            "could not verify the client's certificate (error 10)",
        ),
        (address, ssl(WITH_CERTIFICATE, 0, &[b"lamp", b"alice"]), "repeated TLV"),
        (address, lamp().repeat(2), "repeated TLV"),
        (address, ssl(WITH_CERTIFICATE, 0, &[b""]), "not a valid user name"),
        (address, ssl(WITH_CERTIFICATE, 0, &[b"lamp\0"]), "not a valid user name"),
        (address, ssl(WITH_CERTIFICATE, 0, &[b"\xff"]), "not a valid user name"),
        (elsewhere, lamp(), "the peer is not in its `proxy_from`"),
    ];
    for (host, (address, tlvs, cause)) in (1..).zip(cases) {
        assert_eq!(return_code(forward(address, host, &tlvs), v3("")), None, "{cause}");
        node.expect_log(cause);
    }
    for length in 0..=lamp().len() {
        let code = return_code(forward(address, 7, &lamp()[..length]), v3(""));
        assert_eq!(code.is_some(), length == lamp().len(), "{length} bytes");
    }
}

#[test]
fn the_report_applies_to_websocket_but_not_to_tls_that_is_passed_through() {
    let dir = dir_with_users();
    dir.succeed("certs certs broker,127.0.0.1");
    let options = proxied("certificate-or-password");
    let tls = format!(
        "{options}; certificate = 'certs/broker.crt'; key = 'certs/broker.key'; client_ca = 'certs/ca.crt'"
    );
    let (_node, [ws, mqtts]) = start(&dir, PASSWORDS, [("ws", &options), ("mqtts", &tls)]);
    for (tlvs, code) in [(lamp(), ACCEPTED), (Vec::new(), NOT_AUTHORIZED)] {
        let request = ClientRequestBuilder::new(format!("ws://{ws}/").parse().expect("a URL"))
            .with_sub_protocol("mqtt");
        let (mut socket, _) = tungstenite::client(request, forward(ws, 7, &tlvs)).expect("an upgrade");
        socket.send(Message::binary(&b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0"[..])).expect("the node reads");
        assert_eq!(socket.read().expect("CONNACK").into_data()[..], [0x20, 2, 0, code]);
    }
    let config = client_config(dir.root(), None, rustls::DEFAULT_VERSIONS);
    let connection = ClientConnection::new(config, mqtts.ip().into()).expect("a configuration");
    let stream = StreamOwned::new(connection, forward(mqtts, 7, &lamp()));
    assert_eq!(return_code(stream, v3("")), Some(NOT_AUTHORIZED));
}

#[test]
fn a_foreign_origin_is_allowed_only_where_the_page_needs_a_password() {
    let dir = dir_with_users();
    let options = [
        proxied("password"),
        proxied("password") + "; allow_anonymous = true",
        proxied("none"),
        proxied("none") + "; require_certificate = true",
        proxied("certificate-or-password"),
    ];
    let (_node, addresses) = start(&dir, PASSWORDS, options.each_ref().map(|options| ("ws", &**options)));
    for (origin, expected) in [
        ("https://elsewhere.example", [101, 403, 403, 403, 403]),
        ("https://broker.example", [101, 403, 403, 403, 101]),
    ] {
        let request = ClientRequestBuilder::new("ws://broker.example/".parse().expect("a URL"))
            .with_sub_protocol("mqtt")
            .with_header("Origin", origin);
        let status = |address| match tungstenite::client(request.clone(), forward(address, 7, &lamp())) {
            Ok((_, response)) => response.status().as_u16(),
            Err(HandshakeError::Failure(tungstenite::Error::Http(response))) => response.status().as_u16(),
            Err(error) => panic!("no HTTP response: {error}"),
        };
        assert_eq!(addresses.map(status), expected, "{origin}");
    }
}

#[test]
fn scram_proves_only_the_password_of_the_certificate_user() {
    let dir = Workdir::new();
    dir.set_password("alice --scram", "one");
    dir.set_password("lamp --scram", "two");
    let tables = [("mqtt", &*proxied("certificate-and-password")), ("mqtt", &*proxied("none"))];
    let (_node, [both, open]) = start(&dir, PASSWORDS, tables);
    for (address, user, password, expected) in [
        (both, "lamp", "two", Ok((ReasonCode::Success, true))),
        (both, "lamp", "one", Ok((ReasonCode::NotAuthorized, false))),
        (both, "alice", "one", Ok((ReasonCode::NotAuthorized, false))),
        (open, "alice", "one", Err(ReasonCode::NotAuthorized)),
    ] {
        assert_eq!(log_in_over(forward(address, 7, &lamp()), user, password), expected, "{user}");
    }
}
