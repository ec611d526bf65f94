//! TLS on real sockets, with certificates that `quorate certs` makes.

#[path = "encrypted/revocation.rs"]
mod revocation;
mod support;

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;
use support::{Client, LONG, Running, dial, quorate, run};
use tempfile::{TempDir, tempdir};

type Stream = StreamOwned<ClientConnection, TcpStream>;

/// Has the binary make certificates for these.
fn certify(folder: &Path, names: &[&str]) {
    let made = run(quorate().arg("certs").arg(folder.join("certs")).args(names));
    assert!(made.status.success(), "{made:?}");
}

/// A folder with certificates for a broker at 127.0.0.1 and for the device `lamp`, and a
/// configuration that serves with TLS only.
fn lab(more: &str) -> TempDir {
    let folder = tempdir().expect("a temporary folder");
    certify(folder.path(), &["broker,127.0.0.1", "lamp"]);
    let certs = folder.path().join("certs");
    let certs = certs.display();
    let text = format!(
        "listen = []\n{more}\n[tls]\nlisten = [\"127.0.0.1:0\"]\ncertificate = \"{certs}/broker.crt\"\n\
         key = \"{certs}/broker.key\"\nclient_ca = \"{certs}/ca.crt\"\n"
    );
    std::fs::write(folder.path().join("q.toml"), text).expect("writable");
    folder
}

fn serve(folder: &Path) -> Command {
    let mut command = quorate();
    command.arg("serve").arg("--config").arg(folder.join("q.toml")).arg("--data").arg(folder.join("data"));
    command
}

/// A client's side of a connection. It trusts the authority of `folder`, and has the certificate of
/// `user`, if there is one.
fn encrypt(folder: &Path, address: SocketAddr, user: Option<&str>) -> Stream {
    encrypt_with(&client_config(folder, user, rustls::DEFAULT_VERSIONS), address)
}

/// The configuration for [`encrypt`]. Connections that share it resume each other's sessions.
fn client_config(
    folder: &Path,
    user: Option<&str>,
    versions: &[&'static SupportedProtocolVersion],
) -> Arc<ClientConfig> {
    let file = |name: &str| folder.join("certs").join(name);
    let certificate = |name: &str| CertificateDer::from_pem_file(file(name)).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca.crt")).expect("an authority");
    #[expect(deprecated, reason = "the provider that the broker has too")]
    let provider = Arc::new(ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .expect("supported versions")
        .with_root_certificates(roots);
    let config = match user {
        None => builder.with_no_client_auth(),
        Some(user) => {
            let key = PrivateKeyDer::from_pem_file(file(&format!("{user}.key"))).expect("a key");
            let chain = vec![certificate(&format!("{user}.crt"))];
            builder.with_client_auth_cert(chain, key).expect("a pair")
        }
    };
    Arc::new(config)
}

fn encrypt_with(config: &Arc<ClientConfig>, address: SocketAddr) -> Stream {
    let name = ServerName::from(address.ip());
    let client = ClientConnection::new(config.clone(), name).expect("a configuration");
    StreamOwned::new(client, dial(address))
}

#[test]
fn a_device_with_a_certificate_needs_no_password_and_has_the_rights_of_its_name() {
    let folder = lab(
        "user_name_as_client_id = true\npassword_file = \"PASSWORDS\"\n[[acl]]\nuser = \"lamp\"\naccess = \"allow\"\n\
         action = \"all\"\nfilter = \"%c/#\"\n",
    );
    let passwords = folder.path().join("passwords");
    std::fs::write(&passwords, "").expect("writable");
    let config = folder.path().join("q.toml");
    let text = std::fs::read_to_string(&config).expect("written above");
    std::fs::write(&config, text.replace("PASSWORDS", &passwords.display().to_string())).expect("writable");
    let mut broker = Running::start(&mut serve(folder.path()));
    let address = broker.address_of("mqtts");
    let lamp = encrypt(folder.path(), address, Some("lamp"));
    let (mut lamp, connack) = Client::over(lamp, "what it says", true, Some(("alice", "no password")));
    assert_eq!(connack, [0, 0]);
    lamp.subscribe("lamp/#");
    assert_eq!(lamp.try_subscribe("alice/#"), 0x80, "the name in the certificate counts");
    // More than the socket takes at once, in records of TLS.
    for number in 0..3 {
        let payload = number.to_string();
        lamp.publish_only("lamp/on", &payload, false);
    }
    let mut seen = Vec::new();
    while seen.len() < 3 {
        seen.extend(lamp.message_or_ack("lamp/on"));
    }
    assert_eq!(seen, ["0", "1", "2"]);
    let (_, connack) = Client::over(encrypt(folder.path(), address, None), "c", true, Some(("lamp", "")));
    assert_eq!(connack, [0, 4], "neither a certificate nor a password");
    broker.terminate();
    assert!(broker.end().status.success());
}

#[test]
fn who_cannot_connect_is_in_the_log_with_what_to_do() {
    let folder = lab("");
    let mut broker = Running::start(&mut serve(folder.path()));
    let address = broker.address_of("mqtts");
    let mut plain = dial(address);
    plain.write_all(b"\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01c").expect("it listens");
    broker.log_line("it does not speak TLS, and this port does");
    let stranger = tempdir().expect("a temporary folder");
    certify(stranger.path(), &["lamp"]);
    let mut trusts_others = encrypt(stranger.path(), address, None);
    trusts_others.flush().expect_err("the broker is not of its authority");
    broker.log_line("it does not accept this node's certificate");
    let mut nobody = encrypt(folder.path(), address, None);
    // In TLS 1.3 the client is done before the broker has seen that there is no certificate.
    let _ = nobody.flush();
    broker.log_line("it has no certificate, and without one nobody is let in here");
    broker.terminate();
    assert!(broker.end().status.success());
}

#[test]
fn a_new_certificate_is_used_without_a_restart() {
    let folder = lab("");
    let mut broker = Running::start(&mut serve(folder.path()));
    let address = broker.address_of("mqtts");
    let (mut lamp, _) = Client::over(encrypt(folder.path(), address, Some("lamp")), "c", true, None);
    let before = std::fs::read(folder.path().join("certs/broker.crt")).expect("made");
    // The names that it had stay.
    certify(folder.path(), &["broker"]);
    let after = CertificateDer::from_pem_file(folder.path().join("certs/broker.crt")).expect("made anew");
    assert_ne!(std::fs::read(folder.path().join("certs/broker.crt")).expect("made anew"), before);
    broker.hang_up();
    broker.log_line("the certificates were read anew");
    let mut late = encrypt(folder.path(), address, Some("lamp"));
    late.flush().expect("it is trusted");
    assert_eq!(late.conn.peer_certificates().and_then(|chain| chain.first()), Some(&after));
    lamp.subscribe("still/there");
    // What cannot be used changes nothing.
    std::fs::write(folder.path().join("certs/broker.key"), "no key").expect("writable");
    broker.hang_up();
    broker.log_line("the certificates stay as they were read before");
    encrypt(folder.path(), address, Some("lamp")).flush().expect("it still serves");
    broker.terminate();
    assert!(broker.end().status.success());
}

#[test]
fn clients_that_say_nothing_keep_nobody_out() {
    let folder = lab("");
    let mut broker = Running::start(&mut serve(folder.path()));
    let address = broker.address_of("mqtts");
    let begun = Instant::now();
    let silent: Vec<_> = (0..200).map(|_| dial(address)).collect();
    encrypt(folder.path(), address, Some("lamp")).flush().expect("it is let in");
    assert!(begun.elapsed() < LONG);
    drop(silent);
    broker.terminate();
    assert!(broker.end().status.success());
}

#[test]
fn files_that_do_not_fit_are_refused_at_the_start() {
    let folder = lab("");
    let certs = folder.path().join("certs");
    let refusal = |folder: &Path| run(&mut serve(folder)).sentence(1).to_owned();
    std::fs::copy(certs.join("lamp.key"), certs.join("broker.key")).expect("writable");
    let sentence = refusal(folder.path());
    assert!(sentence.contains("broker.key does not belong to the certificate in"), "{sentence}");
    std::fs::copy(certs.join("lamp.key"), certs.join("broker.crt")).expect("writable");
    let sentence = refusal(folder.path());
    assert!(sentence.contains("has no certificate; give a file in PEM"), "{sentence}");
    std::fs::write(certs.join("broker.crt"), b"\x30\x82\x01\x0a\x02\x82").expect("writable");
    let sentence = refusal(folder.path());
    assert!(sentence.contains("broker.crt is not in PEM; write it anew: openssl x509"), "{sentence}");
    std::fs::remove_file(certs.join("broker.crt")).expect("it was there");
    certify(folder.path(), &["broker"]);
    std::fs::copy(certs.join("lamp.crt"), certs.join("ca.crt")).expect("writable");
    let sentence = refusal(folder.path());
    assert!(sentence.contains("ca.crt has a certificate that is not of an authority"), "{sentence}");
    std::fs::remove_file(certs.join("ca.key")).expect("it was there");
    let more = run(quorate().arg("certs").arg(&certs).arg("bulb"));
    assert!(more.sentence(1).contains("has ca.crt and no ca.key; bring that back"), "{more:?}");
    for wrong in ["ca", "a b", "../x", "x,a b", ""] {
        let refused = run(quorate().arg("certs").arg(&certs).arg(wrong));
        assert_eq!(refused.status.code(), Some(2), "{wrong:?}: {refused:?}");
    }
}
