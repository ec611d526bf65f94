//! Certificates and TLS clients of OpenSSL, and the certificates of `quorate certs`.

use super::{Site, is_installed, skip, succeed};
use crate::support::{Running, free_address, run};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::Command;
use x509_parser::oid_registry::{OID_PKCS1_RSAENCRYPTION, OID_PKCS1_SHA256WITHRSA};
use x509_parser::pem::parse_x509_pem;
use x509_parser::x509::X509Version;

const EC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const BY_CA: &str = "-CA ca.crt -CAkey ca.key";
const TLS: &str = "[tls]\nlisten = ['127.0.0.1:0']\ncertificate = 'broker.crt'\nkey = 'broker.key'\n";
/// A CONNECT without a client identifier, and a DISCONNECT.
const SESSION: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0\xe0\0";

impl Site {
    /// A site with a version 1 CA. `None` if OpenSSL is missing or too new to create one.
    fn with_openssl_ca(key: &str) -> Option<Self> {
        let site = is_installed("openssl").then(Site::new)?;
        if site.issue("ca", key, "-signkey ca.key") != X509Version::V1 {
            skip("OpenSSL 3.2 and later do not create version 1 certificates by default");
            return None;
        }
        succeed(&mut site.quorate("certs . broker,127.0.0.1"));
        Some(site)
    }

    fn openssl(&self, arguments: &str) -> Command {
        self.command(Command::new("openssl"), arguments)
    }

    /// Issues `NAME.crt` with the usual recipe, and returns its version.
    fn issue(&self, name: &str, key: &str, signing: &str) -> X509Version {
        succeed(
            &mut self.openssl(&format!(
                "req -new -newkey {key} -nodes -keyout {name}.key -subj /CN={name} -out csr"
            )),
        );
        succeed(&mut self.openssl(&format!("x509 -req -in csr -out {name}.crt {signing}")));
        let text = fs::read(self.path(&format!("{name}.crt"))).expect("issued");
        parse_x509_pem(&text).expect("PEM").1.parse_x509().expect("a certificate").version()
    }

    fn serve_tls(&self, options: &str) -> (Running, SocketAddr) {
        let (mut node, _) = self.serve(options);
        let address = node.address_of("mqtts");
        (node, address)
    }

    /// Sends `input` with OpenSSL's client, and returns the response.
    fn exchange(&self, address: SocketAddr, options: &str, input: &[u8]) -> String {
        fs::write(self.path("input"), input).expect("writable");
        let mut client = self.openssl(&format!(
            "s_client -quiet -verify_return_error -CAfile ca.crt -connect {address} {options}"
        ));
        run(client.stdin(File::open(self.path("input")).expect("readable"))).stdout
    }

    fn connects(&self, address: SocketAddr, options: &str) -> bool {
        self.exchange(address, options, SESSION).starts_with("\x20\x02\0\0")
    }

    fn logs_in(&self, address: SocketAddr, name: &str, options: &str) -> bool {
        let file = self.path(name);
        self.connects(address, &format!("-cert {0}.crt -key {0}.key {options}", file.display()))
    }
}

#[test]
fn listener_tables_accept_version_1_and_need_a_common_name_only_for_the_user() {
    let Some(site) = Site::with_openssl_ca(EC) else { return };
    assert_eq!(site.issue("lamp", EC, BY_CA), X509Version::V1);
    succeed(
        &mut site.openssl(&format!("req -new -newkey {EC} -nodes -keyout fleet.key -subj /O=lab -out csr")),
    );
    succeed(&mut site.openssl(&format!("x509 -req -in csr -out fleet.crt {BY_CA}")));
    let table = TLS.replace("[tls]", "[[listener]]") + "protocol = 'mqtts'\nclient_ca = 'ca.crt'\n";
    let (mut node, named) = site.serve_tls(&format!(
        "{table}authentication = 'certificate'\n{table}authentication = 'none'\nrequire_certificate = true"
    ));
    let addresses = [named, node.address_of("mqtts")];
    assert_eq!(addresses.map(|address| site.logs_in(address, "lamp", "")), [true, true]);
    assert_eq!(addresses.map(|address| site.logs_in(address, "fleet", "")), [false, true]);
}

#[test]
fn version_1_certificates_log_in_until_they_are_revoked() {
    for ca_key in [EC, "rsa:2048"] {
        let Some(site) = Site::with_openssl_ca(ca_key) else { return };
        let (mut node, address) = site.serve_tls(&format!("{TLS}client_ca = 'ca.crt'"));
        for (name, key) in [("ec", EC), ("rsa", "rsa:2048")] {
            assert_eq!(site.issue(name, key, BY_CA), X509Version::V1);
            for options in ["-tls1_2 -sess_out session", "-tls1_2 -sess_in session", "-tls1_3"] {
                assert!(site.logs_in(address, name, options), "{name} {options}");
            }
        }
        succeed(&mut site.quorate("certs . --revoke ec"));
        node.hang_up();
        node.log_line("reloaded the certificates");
        assert!(site.logs_in(address, "rsa", "") && !site.logs_in(address, "ec", ""));
        node.log_line("it is revoked");
    }
}

#[test]
fn version_1_certificates_serve_a_listener_and_a_bridge() {
    let Some(site) = Site::with_openssl_ca(EC) else { return };
    for (name, signing) in [("broker", BY_CA), ("branch", BY_CA), ("other", "-signkey other.key")] {
        assert_eq!(site.issue(name, EC, signing), X509Version::V1);
    }
    let (_central, address) = site.serve_tls(&format!("{TLS}client_ca = 'ca.crt'"));
    for (ca, name, expected) in [
        ("ca.crt", "broker", "the bridge is connected"),
        ("ca.crt", "elsewhere", "not valid for name"),
        ("other.crt", "broker", "not signed by the configured CA"),
    ] {
        let [ca, certificate, key] = [ca, "branch.crt", "branch.key"].map(|name| site.path(name));
        let branch = Site::new();
        let (mut node, _) = branch.serve(&format!(
            "[[bridge]]\nname = 'central'\naddress = '{address}'\nout = ['#']\nserver_name = '{name}'\n\
             ca = {ca:?}\ncertificate = {certificate:?}\nkey = {key:?}"
        ));
        node.log_line(expected);
    }
}

#[test]
fn a_bridge_accepts_a_self_signed_certificate_as_its_ca() {
    let Some(site) = is_installed("openssl").then(Site::new) else { return };
    succeed(&mut site.openssl(&format!(
        "req -x509 -newkey {EC} -nodes -keyout broker.key -subj /CN=127.0.0.1 -out broker.crt"
    )));
    let ((_central, address), ca, branch) = (site.serve_tls(TLS), site.path("broker.crt"), Site::new());
    let (mut node, _) = branch
        .serve(&format!("[[bridge]]\nname = 'central'\naddress = '{address}'\nout = ['#']\nca = {ca:?}"));
    node.log_line("the bridge is connected");
}

#[test]
fn version_1_certificates_get_the_full_path_validation() {
    let Some(site) = Site::with_openssl_ca(EC) else { return };
    let (mut node, address) = site.serve_tls(&format!("{TLS}client_ca = 'ca.crt'"));
    site.write("extensions", "basicConstraints = CA:true");
    site.issue("intermediate", EC, &format!("{BY_CA} -extfile extensions"));
    site.issue("sensor", EC, BY_CA);
    site.issue("namesake", EC, "-key namesake.key -subj /CN=ca");
    for (issuer, signing, refusal) in [
        ("intermediate", "", None),
        ("ca", "-days -1", Some("xpired")),
        ("ca", "-sha1", Some("SHA-1")),
        ("namesake", "", Some("a signature is invalid")),
        ("sensor", "", Some("rejected")),
        ("broker", "", Some("its issuer is not a CA")),
    ] {
        site.issue("device", EC, &format!("-CA {issuer}.crt -CAkey {issuer}.key {signing}"));
        let options = format!("-cert_chain {issuer}.crt -cipher DEFAULT:@SECLEVEL=0");
        assert_eq!(site.logs_in(address, "device", &options), refusal.is_none(), "{issuer} {signing}");
        refusal.into_iter().for_each(|cause| node.log_line(cause));
    }
    // The path of this certificate is valid, so only the check of the handshake signature can refuse it.
    site.issue("weak", "rsa:1024", BY_CA);
    for version in ["-tls1_2", "-tls1_3"] {
        assert!(!site.logs_in(address, "weak", &format!("{version} -cipher DEFAULT:@SECLEVEL=0")));
    }
}

#[test]
fn ca_file_trusts_neither_devices_nor_expired_cas_nor_what_they_issued() {
    let Some(site) = Site::with_openssl_ca(EC) else { return };
    site.write("extensions", "basicConstraints = CA:true");
    let cases = [
        ("current", "ca", "-extfile extensions", true),
        ("sensor", "ca", "", false),
        ("below_sensor", "sensor", "-extfile extensions", false),
        ("retired", "ca", "-extfile extensions -days -1", false),
        ("below_retired", "retired", "-extfile extensions", false),
    ];
    let read = |name: &str| fs::read_to_string(site.path(&format!("{name}.crt"))).expect("issued");
    let mut bundle = read("ca");
    for (name, issuer, options, _) in cases {
        site.issue(name, EC, &format!("-CA {issuer}.crt -CAkey {issuer}.key {options}"));
        bundle += &read(name);
    }
    site.write("bundle.crt", &bundle);
    site.write("device", "basicConstraints = CA:false");
    let (_node, address) = site.serve_tls(&format!("{TLS}client_ca = 'bundle.crt'"));
    for (issuer, _, _, is_admitted) in cases {
        for version in ["", "-extfile device"] {
            site.issue("device", EC, &format!("-CA {issuer}.crt -CAkey {issuer}.key {version}"));
            assert_eq!(site.logs_in(address, "device", ""), is_admitted, "{issuer} {version}");
            let openssl = run(&mut site.openssl("verify -CAfile bundle.crt device.crt")).stdout;
            assert_eq!(openssl.contains("device.crt: OK"), is_admitted, "OpenSSL: {issuer} {version}");
        }
    }
}

#[test]
fn intermediate_in_the_file_may_be_signed_by_p521_or_with_sha512() {
    let Some(site) = Site::with_openssl_ca(EC) else { return };
    site.write("extensions", "basicConstraints = CA:true");
    let read = |name: &str| fs::read_to_string(site.path(&format!("{name}.crt"))).expect("issued");
    let cases = [("P-521", "sha512", true), ("P-521", "sha256", true), ("P-384", "sha512", true)];
    let cases = cases.into_iter().chain([("P-256", "sha512", true), ("P-521", "sha512", false)]);
    let mut bundle = String::new();
    for (number, (curve, digest, is_genuine)) in cases.clone().enumerate() {
        let (root, branch) = (format!("root{number}"), format!("branch{number}"));
        let issue_root = || site.issue(&root, &EC.replace("P-256", curve), &format!("-signkey {root}.key"));
        issue_root();
        site.issue(&branch, EC, &format!("-CA {root}.crt -CAkey {root}.key -{digest} -extfile extensions"));
        site.issue(&format!("device{number}"), EC, &format!("-CA {branch}.crt -CAkey {branch}.key"));
        if !is_genuine {
            issue_root();
        }
        bundle += &(read(&root) + &read(&branch));
    }
    site.write("bundle.crt", &bundle);
    let (_node, address) = site.serve_tls(&format!("{TLS}client_ca = 'bundle.crt'"));
    for (number, case) in cases.enumerate() {
        assert_eq!(site.logs_in(address, &format!("device{number}"), ""), case.2, "{case:?}");
    }
}

#[test]
fn path_length_of_a_root_binds_devices_bridges_and_members() {
    const CAUSE: &str = "allows fewer intermediate CAs below it";
    let Some(site) = is_installed("openssl").then(Site::new) else { return };
    // This CA allows no intermediate CAs.
    succeed(&mut site.quorate("certs . broker"));
    site.write("extensions", "basicConstraints = CA:true");
    site.issue("branch", EC, &format!("{BY_CA} -extfile extensions"));
    site.write("extensions", "subjectAltName = IP:127.0.0.1");
    site.issue("below", EC, "-CA branch.crt -CAkey branch.key -extfile extensions");
    let read = |name| fs::read_to_string(site.path(name)).expect("issued");
    site.write("bundle.crt", &(read("ca.crt") + &read("branch.crt")));
    for (ca, is_admitted) in [("branch.crt", true), ("bundle.crt", false)] {
        let (mut node, address) = site.serve_tls(&format!("{TLS}client_ca = '{ca}'"));
        assert_eq!(site.logs_in(address, "below", ""), is_admitted, "{ca}");
        if !is_admitted {
            node.log_line(CAUSE);
        }
        node.kill();

        let below = TLS.replace("broker", "below");
        let ((_central, address), file, other) = (site.serve_tls(&below), site.path(ca), Site::new());
        let (mut node, _) = other.serve(&format!(
            "[[bridge]]\nname = 'central'\naddress = '{address}'\nout = ['#']\nca = {file:?}"
        ));
        node.log_line(if is_admitted { "the bridge is connected" } else { CAUSE });

        site.write("secret", "0123456789abcdef0123456789abcdef");
        let own = free_address();
        site.write(
            "member.toml",
            &format!(
                "listen = ['127.0.0.1:0']\ndata = 'member'\n{below}[cluster]\nname = 'lab'\nnode = 1\n\
                 listen = '{own}'\nsecret_file = 'secret'\nca = '{ca}'\n\
                 members = [{{ node = 1, address = '{own}' }}]"
            ),
        );
        let checked = run(&mut site.quorate("check member.toml"));
        assert_eq!(
            (checked.status.success(), checked.stderr.contains(CAUSE)),
            (is_admitted, !is_admitted),
            "{checked:?}"
        );
    }
}

#[test]
fn mac_addresses_and_legacy_strings_are_user_names() {
    const MAC: &str = "a4:cf:12:00:be:ef";
    if !is_installed("openssl") {
        return;
    }
    let site = Site::with_users(&["a4"]);
    succeed(&mut site.quorate(&format!("certs . broker {MAC}")));
    let serve = |prefix| {
        site.serve_tls(&format!(
            "password_file = 'passwords'\nclient_id_prefixes = ['{prefix}']\n{TLS}client_ca = 'ca.crt'"
        ))
    };
    let (node, address) = serve("%u-");
    assert!(site.logs_in(address, MAC, ""));
    for string_mask in ["default", "pkix"] {
        site.write(
            "req.cnf",
            &format!("[req]\nstring_mask = {string_mask}\ndistinguished_name = dn\n[dn]\n"),
        );
        site.issue("sensor_7", &format!("{EC} -config req.cnf"), BY_CA);
        assert!(site.logs_in(address, "sensor_7", ""), "{string_mask}");
    }
    node.kill();
    let (mut node, address) = serve("%u:");
    assert!(!site.logs_in(address, MAC, ""));
    node.log_line("`%u:` in `client_id_prefixes` is ambiguous");
}

#[test]
fn foreign_page_cannot_use_the_certificate_of_a_browser() {
    if !is_installed("openssl") {
        return;
    }
    let site = Site::with_users(&["alice"]);
    succeed(&mut site.quorate("certs . broker alice"));
    let (mut node, _) = site.serve_tls(&format!(
        "password_file = 'passwords'\nwebsocket.listen_tls = ['127.0.0.1:0']\n{TLS}client_ca = 'ca.crt'"
    ));
    let (address, certificate) = (node.address_of("wss"), "-cert alice.crt -key alice.key");
    for (origin, options, status) in
        [("broker", certificate, 101), ("other", "", 101), ("other", certificate, 403)]
    {
        let request = format!(
            "GET / HTTP/1.1\r\nHost: broker\r\nOrigin: https://{origin}\r\nUpgrade: websocket\r\n\
             Connection: Upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
        );
        let response = site.exchange(address, options, &[request.as_bytes(), b"\x88\x80mask"].concat());
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{origin} {options}: {response}");
    }
}

#[test]
fn log_names_what_a_tls_client_lacks_and_rsa_serves_tasmota() {
    const TASMOTA: &str = "-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256";
    if !is_installed("openssl") {
        return;
    }
    let site = Site::new();
    succeed(&mut site.quorate("certs . broker"));
    let assert_refused = |options, cause| {
        let (mut node, address) = site.serve_tls(TLS);
        assert!(!site.connects(address, options), "{options}");
        node.log_line(cause);
    };
    assert_refused(TASMOTA, "need an RSA certificate");
    assert_refused("-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA256", "ECDHE and AES-GCM");
    assert_refused("-tls1_2 -cipher AES128-SHA256", "ECDHE and AES-GCM");
    assert_refused("-tls1_1 -cipher DEFAULT:@SECLEVEL=0", "TLS 1.1 or older");
    assert_refused("-groups P-521", "key exchange group");
    assert_refused("-sigalgs rsa_pss_rsae_sha256", "no signature algorithm");
    assert!(run(&mut site.quorate("certs . --rsa broker")).sentence(2).contains("add --new-key"));
    succeed(&mut site.quorate("certs . --rsa --new-key broker"));
    assert_refused("-tls1_2 -cipher ECDHE-ECDSA-AES128-GCM-SHA256", "need an ECDSA certificate");
    let (_node, address) = site.serve_tls(TLS);
    assert!(site.connects(address, TASMOTA));
}

#[test]
fn certificates_suit_apple_devices_and_keep_their_key_type() {
    let site = Site::new();
    for (flags, is_rsa) in
        [("--rsa", true), ("--days 825", true), ("--new-key", true), ("--ecdsa --new-key", false)]
    {
        succeed(&mut site.quorate(&format!("certs . broker.local {flags}")));
        let (_, pem) =
            parse_x509_pem(&fs::read(site.path("broker.local.crt")).expect("issued")).expect("PEM");
        let certificate = pem.parse_x509().expect("a certificate");
        let validity = certificate.validity();
        assert_eq!(validity.not_after.timestamp() - validity.not_before.timestamp() + 1, 825 * 86_400);
        assert!(certificate.extended_key_usage().expect("valid").expect("present").value.server_auth);
        assert!(certificate.subject_alternative_name().expect("valid").is_some());
        assert_eq!(certificate.signature_algorithm.algorithm, OID_PKCS1_SHA256WITHRSA);
        assert_eq!(
            certificate.public_key().algorithm.algorithm == OID_PKCS1_RSAENCRYPTION,
            is_rsa,
            "{flags}"
        );
    }
}
