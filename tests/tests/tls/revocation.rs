//! Tests that certificates are rejected if they are expired or revoked, their CA was removed, or
//! their name is ambiguous.

use super::{configure, start};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, DEFAULT_VERSIONS, HandshakeKind};
use std::io::{Read as _, Write as _};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tests::tls::{TlsStream, client_config, encrypt, encrypt_with};
use tests::{Client, Cluster, Workdir, eventually, v3};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Message};

/// An MQTT 5.0 CONNECT for the client `c`, with a retained will on the topic `will`.
const CONNECT: &[u8] = b"\x10\x18\0\x04MQTT\x05\x26\0\x3c\0\0\x01c\0\0\x04will\0\x01x";

/// Whether the broker accepts a CONNECT on `stream`.
fn logs_in(stream: &mut TlsStream) -> bool {
    let mut connack = [0; 4];
    let sent = stream.write_all(b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0");
    sent.and_then(|()| stream.read_exact(&mut connack)).is_ok() && connack == [0x20, 2, 0, 0]
}

fn config_of(dir: &Workdir, user: &str) -> Arc<ClientConfig> {
    client_config(dir.root(), Some(user), DEFAULT_VERSIONS)
}

fn read(dir: &Workdir, name: &str) -> String {
    dir.read(&format!("certs/{name}"))
}

fn write(dir: &Workdir, name: &str, content: impl AsRef<[u8]>) {
    dir.write(&format!("certs/{name}"), content);
}

fn issuer(dir: &Workdir, name: &str) -> Issuer<'static, KeyPair> {
    let key = KeyPair::from_pem(&read(dir, &format!("{name}.key"))).expect("a key");
    Issuer::from_ca_cert_pem(&read(dir, &format!("{name}.crt")), key).expect("an authority")
}

/// Issues `NAME.crt` from the CA `ca`, with the serial number `serial`. `adjust` can change its
/// parameters.
fn issue(dir: &Workdir, ca: &str, name: &str, serial: u64, adjust: impl FnOnce(&mut CertificateParams)) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    adjust(&mut params);
    let key = KeyPair::generate().expect("a key");
    write(dir, &format!("{name}.crt"), params.signed_by(&key, &issuer(dir, ca)).expect("signed").pem());
    write(dir, &format!("{name}.key"), key.serialize_pem());
}

/// Replaces `ca.crt` with an unconstrained certificate for the same name and key. `adjust` can change its
/// parameters.
fn renew_ca(dir: &Workdir, adjust: impl FnOnce(&mut CertificateParams)) {
    let (_, pem) = x509_parser::pem::parse_x509_pem(read(dir, "ca.crt").as_bytes()).expect("PEM");
    let old = pem.parse_x509().expect("a certificate");
    let name = old.subject().iter_common_name().next().expect("a name").as_str().expect("text");
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    adjust(&mut params);
    write(dir, "ca.crt", params.self_signed(issuer(dir, "ca").key()).expect("signed").pem());
}

/// A CRL that revokes `serial` and whose `nextUpdate` is in the past.
fn crl(issuer: &Issuer<'_, KeyPair>, serial: u64) -> rcgen::CertificateRevocationList {
    let this_update = date_time_ymd(2020, 1, 1);
    let entry = RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update,
        next_update: date_time_ymd(2020, 2, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![entry],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(issuer).expect("signed")
}

#[test]
fn an_expired_certificate_cannot_resume_its_session() {
    let dir = configure("");

    let (mut broker, address) = start(&dir);
    let now = || SystemTime::UNIX_EPOCH.elapsed().expect("after 1970");
    // Retry with longer lifetimes: on a slow host, a certificate may expire before it is used.
    let resumed = [2, 6, 20].into_iter().find_map(|seconds| {
        let end = Duration::from_secs(now().as_secs() + seconds);
        issue(&dir, "ca", "brief", 1, |params| params.not_after = date_time_ymd(1970, 1, 1) + end);
        let configs = [&TLS12, &TLS13].map(|version| client_config(dir.root(), Some("brief"), &[version]));
        let resumes = |config| {
            let is_let_in = logs_in(&mut encrypt_with(config, address));
            let mut second = encrypt_with(config, address);
            is_let_in && logs_in(&mut second) && second.conn.handshake_kind() == Some(HandshakeKind::Resumed)
        };
        configs.iter().all(resumes).then_some((configs, end))
    });
    let (configs, end) = resumed.expect("a valid certificate resumes its session");
    std::thread::sleep((end + Duration::from_secs(1)).saturating_sub(now()));
    for config in &configs {
        let mut late = encrypt_with(config, address);
        assert!(!logs_in(&mut late), "{:?}", late.conn.protocol_version());
        assert_eq!(late.conn.handshake_kind(), Some(HandshakeKind::Resumed));
    }
    broker.expect_log("certificate expired");
}

#[test]
#[cfg_attr(not(full_campaign), ignore = "waits 30 s; needs QUORATE_CAMPAIGN=full")]
fn a_deleted_crl_applies_until_the_operator_reloads() {
    let dir = configure("");
    issue(&dir, "ca", "stolen", 7, |_| {});
    write(&dir, "ca.crl", crl(&issuer(&dir, "ca"), 7).der());
    let (mut broker, address) = start(&dir);
    let is_admitted = || logs_in(&mut encrypt_with(&config_of(&dir, "stolen"), address));
    dir.remove("certs/ca.crl");
    broker.expect_log("ca.crl is missing or older than before");
    assert!(!is_admitted());
    broker.reload("reloaded the certificates");
    assert!(is_admitted());
}

#[test]
#[cfg_attr(not(full_campaign), ignore = "waits 30 s; needs QUORATE_CAMPAIGN=full")]
fn an_automatic_reload_adds_revocations_and_drops_none() {
    let dir = configure("");
    let users = ["first", "second", "kept"];
    users.iter().zip(1..).for_each(|(user, serial)| issue(&dir, "ca", user, serial, |_| {}));
    write(&dir, "ca.crl", crl(&issuer(&dir, "ca"), 1).der());
    let (mut broker, address) = start(&dir);
    write(&dir, "ca.crl", crl(&issuer(&dir, "ca"), 2).der());
    broker.expect_log("lack earlier entries");
    broker.expect_log("reloaded the certificates");
    let accepts = |user| logs_in(&mut encrypt(dir.root(), address, Some(user)));
    assert_eq!(users.map(accepts), [false, false, true]);
}

#[test]
fn revocations_outlast_a_restart_without_their_crl_until_the_operator_reloads() {
    let dir = configure("");
    issue(&dir, "ca", "stolen", 7, |_| {});
    write(&dir, "ca.crl", crl(&issuer(&dir, "ca"), 7).der());
    let accepts =
        |address| ["stolen", "lamp"].map(|user| logs_in(&mut encrypt(dir.root(), address, Some(user))));
    let (broker, _) = start(&dir);
    eventually(|| dir.path("data/revocations").exists());
    broker.stop();
    dir.remove("certs/ca.crl");

    let (mut broker, address) = start(&dir);
    broker.await_output("lack earlier entries");
    assert_eq!(accepts(address), [false, true]);
    broker.await_output("certificate_unusable");
    broker.reload("reloaded the certificates");
    broker.await_output("are accepted again");
    eventually(|| dir.read("data/revocations").is_empty());
    broker.stop();
    let (_broker, address) = start(&dir);
    assert_eq!(accepts(address), [true, true]);
}

#[test]
fn revocations_apply_again_when_a_replaced_ca_returns_without_its_crl() {
    let dir = configure("");
    issue(&dir, "ca", "stolen", 7, |_| {});
    write(&dir, "ca.crl", crl(&issuer(&dir, "ca"), 7).der());
    let (broker, _) = start(&dir);
    eventually(|| dir.path("data/revocations").exists());
    broker.stop();
    dir.remove("certs/ca.crl");

    let (original, namesake) = (dir.read("certs/ca.crt"), configure("").read("certs/ca.crt"));
    for ca in [namesake, original] {
        write(&dir, "ca.crt", ca.as_bytes());
        let (broker, _) = start(&dir);
        broker.stop();
    }
    let (_broker, address) = start(&dir);
    assert_eq!(
        ["stolen", "lamp"].map(|user| logs_in(&mut encrypt(dir.root(), address, Some(user)))),
        [false, true]
    );
}

#[test]
fn a_reload_disconnects_revoked_clients_in_every_state() {
    let dir = configure("[websocket]\nlisten_tls = [\"127.0.0.1:0\"]");

    // Keep a copy of the certificate as the "stolen" one, and then renew it.
    let stolen = config_of(&dir, "lamp");
    dir.succeed("certs certs lamp kept");
    let (mut broker, address) = start(&dir);
    let web = broker.address_of("wss");
    let mut kept = Client::connect(encrypt(dir.root(), address, Some("kept")), v3("kept"));
    let mut connected = encrypt_with(&stolen, address);
    assert!(logs_in(&mut connected));
    let request =
        ClientRequestBuilder::new(format!("wss://{web}/").parse().expect("a URL")).with_sub_protocol("mqtt");
    let (mut browser, _) = tungstenite::client(request, encrypt_with(&stolen, web)).expect("upgraded");
    browser.send(Message::binary(CONNECT)).expect("sent");
    let connack = browser.read().expect("CONNACK").into_data();
    assert_eq!((connack[0], connack[3]), (0x20, 0));
    dir.succeed("certs certs --revoke lamp");
    let mut before_connect = encrypt_with(&stolen, address);
    before_connect.flush().expect("the handshake is complete");
    let mut in_handshake = encrypt_with(&stolen, address);
    in_handshake.conn.write_tls(&mut in_handshake.sock).expect("ClientHello");
    in_handshake.sock.peek(&mut [0]).expect("ServerHello");
    broker.reload("reloaded the certificates");

    let disconnect = browser.read().expect("DISCONNECT").into_data();
    assert_eq!((disconnect[0], disconnect[2]), (0xE0, 0x87));
    assert_eq!(connected.read(&mut [0]).expect("an orderly end"), 0);
    assert!(!logs_in(&mut before_connect) && !logs_in(&mut in_handshake));
    for config in [&stolen, &config_of(&dir, "lamp")] {
        assert!(!logs_in(&mut encrypt_with(config, address)));
    }
    broker.expect_log("the peer's certificate was rejected: it is revoked");
    // Check that the revoked client's will was not published: it would arrive before the PINGRESP.
    kept.subscribe("will");
    kept.ping();
}

#[test]
fn a_reload_disconnects_clients_of_a_removed_authority() {
    let (dir, other) = (configure(""), configure(""));

    let own = read(&dir, "ca.crt");
    write(&dir, "ca.crt", own.clone() + &read(&other, "ca.crt"));
    for kind in ["crt", "key"] {
        write(&dir, &format!("guest.{kind}"), read(&other, &format!("lamp.{kind}")));
    }
    let (mut broker, address) = start(&dir);
    let mut lamp = Client::connect(encrypt(dir.root(), address, Some("lamp")), v3("lamp"));
    let config = config_of(&dir, "guest");
    let mut guest = encrypt_with(&config, address);
    assert!(logs_in(&mut guest));
    write(&dir, "ca.crt", own);
    broker.reload("reloaded the certificates");
    assert_eq!(guest.read(&mut [0]).expect("an orderly end"), 0);
    assert!(!logs_in(&mut encrypt_with(&config, address)));
    lamp.ping();
}

#[test]
fn a_reload_applies_the_limits_of_a_renewed_authority() {
    let dir = configure("");

    let (mut broker, address) = start(&dir);
    let mut lamp = Client::connect(encrypt(dir.root(), address, Some("lamp")), v3("lamp"));
    renew_ca(&dir, |_| {});
    broker.reload("reloaded the certificates");
    lamp.ping();
    renew_ca(&dir, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    broker.reload("closing a connection whose certificate is no longer accepted");
}

#[test]
fn a_revoked_key_gets_no_new_certificate() {
    let dir = configure("");

    let first = config_of(&dir, "lamp");
    dir.succeed("certs certs --new-key lamp");
    let second = config_of(&dir, "lamp");
    dir.succeed("certs certs --revoke lamp");
    dir.succeed("certs certs lamp");
    let before = read(&dir, "ca.crt");
    assert_eq!(before.matches("BEGIN X509 CRL").count(), 1);
    let refused = dir.run("certs certs --revoke lamp lmap");
    refused.assert_error(1, "has no lmap.crt");
    assert_eq!(read(&dir, "ca.crt"), before);
    let (_broker, address) = start(&dir);
    let accepted =
        [first, second, config_of(&dir, "lamp")].map(|config| logs_in(&mut encrypt_with(&config, address)));
    assert_eq!(accepted, [false, false, true]);
}

#[test]
fn crl_applies_from_every_file_and_invalid_crl_is_reported() {
    let dir = configure("");

    // Reissue the CA without constraints, because the one from `quorate certs` allows no intermediate CAs.
    renew_ca(&dir, |_| {});
    let ca = issuer(&dir, "ca");
    let pem = |serial| crl(&ca, serial).pem().expect("PEM");
    let users = ["first", "second", "chain", "key", "beside", "kept"];
    users.iter().zip(1..).for_each(|(user, serial)| issue(&dir, "ca", user, serial, |_| {}));
    issue(&dir, "ca", "branch", 7, |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    issue(&dir, "branch", "below", 8, |_| {});
    let (mut broker, address) = start(&dir);
    let accepts = |user| logs_in(&mut encrypt(dir.root(), address, Some(user)));
    let append = |name, text: String| write(&dir, name, read(&dir, name) + &text);
    append("ca.crt", read(&dir, "branch.crt") + &pem(1) + &pem(2));
    append("broker.crt", pem(3));
    append("broker.key", pem(4));
    write(&dir, "ca.crl", crl(&ca, 5).der());
    broker.reload("reloaded the certificates");
    assert_eq!(users.map(accepts), [false, false, false, false, false, true]);
    assert!(accepts("below"));
    write(&dir, "ca.crl", pem(5) + &pem(7));
    broker.reload("reloaded the certificates");
    assert!(!accepts("below"), "a certificate from a revoked intermediate CA must be refused");

    let forger = Issuer::from_ca_cert_pem(&read(&dir, "ca.crt"), KeyPair::generate().expect("a key"));
    let forged = crl(&forger.expect("an authority"), 6).pem().expect("PEM");
    for (content, why) in [(&*forged, "is not signed by the configured CA"), ("", "ca.crl is damaged")] {
        write(&dir, "ca.crl", content);
        broker.reload(why);
        assert!(!accepts("beside") && accepts("kept"), "the previous CRLs stay in effect");
        let checked = dir.run("check q.toml");
        assert!(!checked.status.success() && checked.stderr.contains(why), "{checked:?}");
    }
}

#[test]
fn certificate_with_several_common_names_is_rejected() {
    let dir = configure("");

    let common_name = DnType::CustomDnType(vec![2, 5, 4, 3]);
    issue(&dir, "ca", "Users", 1, |params| params.distinguished_name.push(common_name, "carol"));
    let (mut broker, address) = start(&dir);
    assert!(!logs_in(&mut encrypt(dir.root(), address, Some("Users"))));
    broker.expect_log("several common names");
}

#[test]
fn a_revoked_member_loses_its_link_until_it_has_a_new_key() {
    let builder = Cluster::builder(2).tls().shards(1).cluster_options("replicas = 1");
    let dir = builder.config("log.format = 'json'").build();
    let start = |node| dir.serve_node(node).0;
    let [mut first, mut second] = [1, 2].map(start);
    first.expect_log("\"peer_linked\"");
    second.expect_log("\"peer_linked\"");
    // Only the first member learns of the revocation.
    dir.succeed("certs certs --new-key node-2");
    first.reload("\"certificate_rejected\"");
    first.expect_log("\"peer_lost\"");
    // A restart resets the rate limits of the log.
    first.kill();
    let mut first = start(1);
    first.expect_log("the member's certificate is revoked; give that member a new key");
    second.hang_up();
    first.expect_log("\"peer_linked\"");
}

#[test]
fn replicated_revocation_ends_connections_and_survives_a_restart() {
    let dir = configure("");
    let command = |line: &str| dir.run(&format!("{line} --config q.toml"));
    let (broker, address) = start(&dir);
    let mut lamp = encrypt(dir.root(), address, Some("lamp"));
    assert!(logs_in(&mut lamp));
    command("revocations add certs/broker.crt --yes").assert_error(1, "node 1 uses this key");
    command("revocations add certs/ca.crt --yes").assert_error(2, "CA certificate");
    command("revocations add certs/lamp.key --yes").assert_error(2, "no certificate");

    let revoked = command("revocations add certs/lamp.crt --yes");
    let fingerprint = revoked.stdout.trim().strip_prefix("revoked key ").expect("a fingerprint");
    let end = lamp.read(&mut [0]).map_err(|error| error.kind());
    assert!(!matches!(end, Ok(1..) | Err(std::io::ErrorKind::WouldBlock)), "{end:?}");
    assert!(!logs_in(&mut encrypt(dir.root(), address, Some("lamp"))));
    broker.kill();
    let (_broker, address) = start(&dir);
    assert!(!logs_in(&mut encrypt(dir.root(), address, Some("lamp"))));
    assert!(command(&format!("revocations remove {fingerprint} --yes")).status.success());
    assert!(logs_in(&mut encrypt(dir.root(), address, Some("lamp"))));
}
