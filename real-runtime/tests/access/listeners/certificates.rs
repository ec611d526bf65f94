//! Listeners with their own server certificates and client CAs.

use super::{
    ACCEPTED, ALICE, BAD_LOGIN, LAMP, Lab, NOT_AUTHORIZED, PASSWORDS, eventually, lab_with_users, start,
};
use crate::encrypted::{client_config, encrypt, encrypt_with};
use crate::support::{Client, dial, free_address};
use std::io::{Read as _, Write as _};

const SERVER: &str = "certificate = 'certs/broker.crt'\nkey = 'certs/broker.key'\n";

fn with_ca(options: &str) -> String {
    format!("{SERVER}client_ca = 'certs/ca.crt'; {options}")
}

#[test]
fn each_method_requires_its_credentials() {
    let lab = lab_with_users();
    lab.succeed("certs certs broker,127.0.0.1 lamp");
    let options = [
        "authentication = 'certificate'",
        "authentication = 'certificate-or-password'",
        "authentication = 'certificate-and-password'",
        "require_certificate = true",
        "require_certificate = true; authentication = 'none'",
    ]
    .map(with_ca);
    let top = format!("{PASSWORDS}[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = '%u'");
    let (_node, addresses) = start(&lab, &top, options.each_ref().map(|options| ("mqtts", &**options)));
    let [ok, bad, denied] = [ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED].map(Some);
    for (certificate, login, expected) in [
        (None, None, [None, denied, None, None, None]),
        (None, LAMP, [None, ok, None, None, None]),
        (Some("lamp"), None, [ok, ok, bad, denied, ok]),
        (Some("lamp"), LAMP, [ok; 5]),
        (Some("lamp"), ALICE, [ok, ok, bad, ok, ok]),
        (Some("lamp"), Some(("lamp", "wrong")), [ok, ok, bad, bad, ok]),
    ] {
        // The shared configuration offers each listener the session tickets of the previous ones.
        let tls = client_config(lab.0.path(), certificate, rustls::DEFAULT_VERSIONS);
        let codes = addresses.map(|address| Client::return_code_over(encrypt_with(&tls, address), login));
        assert_eq!(codes, expected, "{certificate:?} and {login:?}");
    }
    let users =
        [(ALICE, "lamp"), (ALICE, "lamp"), (Some(("alice", "two")), "lamp"), (ALICE, "alice"), (ALICE, "")];
    for (address, (login, user)) in addresses.into_iter().zip(users) {
        let (mut client, _) = Client::over(encrypt(lab.0.path(), address, Some("lamp")), "", true, login);
        for topic in ["lamp", "alice"] {
            assert_eq!(client.try_subscribe(topic) == 1, topic == user, "{topic} as {user:?}");
        }
    }
}

#[test]
fn a_client_with_certificate_and_password_depends_on_its_password() {
    let lab = lab_with_users();
    lab.succeed("certs certs broker,127.0.0.1 lamp alice");
    let options = with_ca("authentication = 'certificate-and-password'");
    let (_node, [address]) = start(&lab, PASSWORDS, [("mqtts", &options)]);
    let [lamp, mut alice] = [("lamp", LAMP), ("alice", ALICE)]
        .map(|(name, login)| Client::over(encrypt(lab.0.path(), address, Some(name)), name, false, login).0);
    let has_session = |name| lab.succeed("sessions list --config q.toml").contains(name);
    assert!(has_session("lamp"));
    lab.succeed("passwd --delete passwords lamp");
    lab.succeed("config reload --config q.toml");
    assert_eq!(lamp.rest(), b"");
    eventually(|| !has_session("lamp"));

    alice.ping();
    lab.with_password("users passwd alice --stdin --config q.toml", "new");
    assert_eq!(alice.rest(), b"");
    assert!(has_session("alice"));
}

#[test]
fn listeners_trust_only_their_own_ca_and_apply_revocations() {
    let (lab, other) = (Lab::new(), Lab::new());
    lab.succeed("certs certs broker,127.0.0.1 lamp");
    other.succeed("certs certs guest");
    for (from, to) in [("ca.crt", "guests.crt"), ("guest.crt", "guest.crt"), ("guest.key", "guest.key")] {
        lab.write(&format!("certs/{to}"), &other.read(&format!("certs/{from}")));
    }
    let own = with_ca("authentication = 'certificate'");
    let foreign = format!(
        "{SERVER}client_ca = 'certs/guests.crt'; authentication = 'none'; require_certificate = true"
    );
    let (_node, [own, foreign]) = start(&lab, "", [("mqtts", &own), ("mqtts", &foreign)]);
    let tls = |address, name| encrypt(lab.0.path(), address, Some(name));
    let is_refused = |address, name| Client::return_code_over(tls(address, name), None).is_none();
    assert!(is_refused(own, "guest") && is_refused(foreign, "lamp"));
    let (lamp, _) = Client::over(tls(own, "lamp"), "lamp", true, None);
    let (mut guest, _) = Client::over(tls(foreign, "guest"), "guest", true, None);

    lab.succeed("certs certs --revoke lamp");
    assert!(lab.succeed("config reload --config q.toml").contains("certificates"));
    assert_eq!(lamp.rest(), b"");
    guest.ping();
    lab.succeed("revocations add certs/guest.crt --yes --config q.toml");
    assert_eq!(guest.rest(), b"");
    assert!(is_refused(own, "lamp") && is_refused(foreign, "guest"));
}

#[test]
fn every_server_certificate_is_served_and_monitored() {
    let lab = Lab::new();
    lab.succeed("certs certs broker,127.0.0.1");
    lab.succeed("certs public/certs broker,127.0.0.1 --days 3");
    let http = free_address();
    let top = format!("[tls]\n{SERVER}[monitoring]\nlisten = ['{http}']");
    let public = SERVER.replace("certs/", "public/certs/") + "authentication = 'none'";
    let (mut node, addresses) = start(&lab, &top, [("mqtts", "authentication = 'none'"), ("mqtts", &public)]);
    for (folder, expected) in [(".", [Some(ACCEPTED), None]), ("public", [None, Some(ACCEPTED)])] {
        let connect =
            |address| Client::return_code_over(encrypt(&lab.0.path().join(folder), address, None), None);
        assert_eq!(addresses.map(connect), expected, "with the CA in {folder}");
    }
    node.log_line("days (public/certs/broker.crt)");
    let (mut stream, mut metrics) = (dial(http), String::new());
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: {http}\r\n\r\n").expect("the node reads");
    stream.read_to_string(&mut metrics).expect("a response");
    for file in ["certs/broker.crt", "public/certs/broker.crt"] {
        assert!(metrics.contains(&format!("file=\"{file}\"")), "{metrics}");
    }
}
