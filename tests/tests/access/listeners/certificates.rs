//! Listeners with their own server certificates and client CAs.

use super::{ACCEPTED, ALICE, BAD_LOGIN, LAMP, NOT_AUTHORIZED, PASSWORDS, dir_with_users, start};
use tests::tls::{client_config, encrypt, encrypt_with};
use tests::{Client, ConnectExt as _, Workdir, free_address, http, return_code, v3};

const SERVER: &str = "certificate = 'certs/broker.crt'\nkey = 'certs/broker.key'\n";

fn with_ca(options: &str) -> String {
    format!("{SERVER}client_ca = 'certs/ca.crt'; {options}")
}

#[test]
fn each_method_requires_its_credentials() {
    let dir = dir_with_users();
    dir.succeed("certs certs broker,127.0.0.1 lamp");
    let options = [
        "authentication = 'certificate'",
        "authentication = 'certificate-or-password'",
        "authentication = 'certificate-and-password'",
        "require_certificate = true",
        "require_certificate = true; authentication = 'none'",
    ]
    .map(with_ca);
    let top = format!("{PASSWORDS}[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = '%u'");
    let (_node, addresses) = start(&dir, &top, options.each_ref().map(|options| ("mqtts", &**options)));
    let [ok, bad, denied] = [ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED].map(Some);
    for (certificate, login, expected) in [
        (None, None, [None, denied, None, None, None]),
        (None, LAMP, [None, ok, None, None, None]),
        (Some("lamp"), None, [ok, ok, bad, denied, ok]),
        (Some("lamp"), LAMP, [ok; 5]),
        (Some("lamp"), ALICE, [ok, ok, bad, ok, ok]),
        (Some("lamp"), Some(("lamp", "wrong")), [ok, ok, bad, bad, ok]),
    ] {
        // All connections share one TLS client configuration, so each listener is offered the session tickets
        // that the previous listeners issued.
        let tls = client_config(dir.root(), certificate, rustls::DEFAULT_VERSIONS);
        let codes = addresses.map(|address| return_code(encrypt_with(&tls, address), v3("").login(login)));
        assert_eq!(codes, expected, "{certificate:?} and {login:?}");
    }
    let users =
        [(ALICE, "lamp"), (ALICE, "lamp"), (Some(("alice", "two")), "lamp"), (ALICE, "alice"), (ALICE, "")];
    for (address, (login, user)) in addresses.into_iter().zip(users) {
        let mut client = Client::connect(encrypt(dir.root(), address, Some("lamp")), v3("").login(login));
        for topic in ["lamp", "alice"] {
            assert_eq!(client.try_subscribe(topic) == 1, topic == user, "{topic} as {user:?}");
        }
    }
}

#[test]
fn a_client_with_certificate_and_password_depends_on_its_password() {
    let dir = dir_with_users();
    dir.succeed("certs certs broker,127.0.0.1 lamp alice");
    let options = with_ca("authentication = 'certificate-and-password'");
    let (_node, [address]) = start(&dir, PASSWORDS, [("mqtts", &options)]);
    let [lamp, mut alice] = [("lamp", LAMP), ("alice", ALICE)].map(|(name, login)| {
        Client::connect(encrypt(dir.root(), address, Some(name)), v3(name).durable().login(login))
    });
    let has_session = |name| dir.succeed("sessions list --config q.toml").contains(name);
    assert!(has_session("lamp"));
    dir.succeed("passwd --delete passwords lamp");
    dir.succeed("config reload --config q.toml");
    assert_eq!(lamp.await_close(), []);
    assert!(has_session("lamp"));

    alice.ping();
    dir.succeed_with_input("users passwd alice --stdin --config q.toml", "new");
    assert_eq!(alice.await_close(), []);
    assert!(has_session("alice"));
}

#[test]
fn listeners_trust_only_their_own_ca_and_apply_revocations() {
    let (dir, other) = (Workdir::new(), Workdir::new());
    dir.succeed("certs certs broker,127.0.0.1 lamp");
    other.succeed("certs certs guest");
    for (from, to) in [("ca.crt", "guests.crt"), ("guest.crt", "guest.crt"), ("guest.key", "guest.key")] {
        dir.write(&format!("certs/{to}"), other.read(&format!("certs/{from}")));
    }
    let own = with_ca("authentication = 'certificate'");
    let foreign = format!(
        "{SERVER}client_ca = 'certs/guests.crt'; authentication = 'none'; require_certificate = true"
    );
    let (_node, [own, foreign]) = start(&dir, "", [("mqtts", &own), ("mqtts", &foreign)]);
    let tls = |address, name| encrypt(dir.root(), address, Some(name));
    let is_refused = |address, name| return_code(tls(address, name), v3("")).is_none();
    assert!(is_refused(own, "guest") && is_refused(foreign, "lamp"));
    let lamp = Client::connect(tls(own, "lamp"), v3("lamp"));
    let mut guest = Client::connect(tls(foreign, "guest"), v3("guest"));

    dir.succeed("certs certs --revoke lamp");
    assert!(dir.succeed("config reload --config q.toml").contains("certificates"));
    assert_eq!(lamp.await_close(), []);
    guest.ping();
    dir.succeed("revocations add certs/guest.crt --yes --config q.toml");
    assert_eq!(guest.await_close(), []);
    assert!(is_refused(own, "lamp") && is_refused(foreign, "guest"));
}

#[test]
fn every_server_certificate_is_served_and_monitored() {
    let dir = Workdir::new();
    dir.succeed("certs certs broker,127.0.0.1");
    dir.succeed("certs public/certs broker,127.0.0.1 --days 3");
    let monitoring = free_address();
    let top = format!("[tls]\n{SERVER}[monitoring]\nlisten = ['{monitoring}']");
    let public = SERVER.replace("certs/", "public/certs/") + "authentication = 'none'";
    let (mut node, addresses) = start(&dir, &top, [("mqtts", "authentication = 'none'"), ("mqtts", &public)]);
    for (folder, expected) in [(".", [Some(ACCEPTED), None]), ("public", [None, Some(ACCEPTED)])] {
        let connect = |address| return_code(encrypt(&dir.path(folder), address, None), v3(""));
        assert_eq!(
            addresses.map(connect),
            expected,
            "wrong result for a client that trusts the CA in {folder}"
        );
    }
    node.expect_log("days (public/certs/broker.crt)");
    let metrics = http::get(monitoring, "/metrics");
    for file in ["certs/broker.crt", "public/certs/broker.crt"] {
        assert!(metrics.contains(&format!("file=\"{file}\"")), "{metrics}");
    }
}
