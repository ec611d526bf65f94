//! Certificates and TLS clients of OpenSSL, and the certificates of `quorate certs`.

use super::dir_with_users;
use std::fs;
use std::net::SocketAddr;
use tests::installed::{are_installed, skip};
use tests::{Cluster, Process, Workdir, run, run_with_input, succeed};
use x509_parser::oid_registry::{OID_PKCS1_RSAENCRYPTION, OID_PKCS1_SHA256WITHRSA};
use x509_parser::pem::parse_x509_pem;
use x509_parser::x509::X509Version;

const EC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const BY_CA: &str = "-CA ca.crt -CAkey ca.key";
const TLS: &str = "[tls]\nlisten = ['127.0.0.1:0']\ncertificate = 'broker.crt'\nkey = 'broker.key'\n";
/// A CONNECT without a client identifier, and a DISCONNECT.
const SESSION: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0\xe0\0";

/// A directory with an X.509 version 1 CA certificate. `None` if OpenSSL is missing or too new to create one.
fn with_openssl_ca(key: &str) -> Option<Workdir> {
    let dir = are_installed(&["openssl"]).then(Workdir::new)?;
    if issue(&dir, "ca", key, "-signkey ca.key") != X509Version::V1 {
        skip("OpenSSL 3.2 and later do not create version 1 certificates by default");
        return None;
    }
    dir.succeed("certs . broker,127.0.0.1");
    Some(dir)
}

fn openssl(dir: &Workdir, arguments: &str) {
    succeed(&mut dir.program("openssl", arguments));
}

/// Issues `NAME.crt` with the OpenSSL commands that are commonly used, and returns its X.509 version.
fn issue(dir: &Workdir, name: &str, key: &str, signing: &str) -> X509Version {
    openssl(dir, &format!("req -new -newkey {key} -nodes -keyout {name}.key -subj /CN={name} -out csr"));
    openssl(dir, &format!("x509 -req -in csr -out {name}.crt {signing}"));
    let text = fs::read(dir.path(&format!("{name}.crt"))).expect("issued");
    parse_x509_pem(&text).expect("PEM").1.parse_x509().expect("a certificate").version()
}

fn serve_tls(dir: &Workdir, options: &str) -> (Process, SocketAddr) {
    let (mut node, _) = dir.serve(options);
    let address = node.address_of("mqtts");
    (node, address)
}

/// Starts a node with a bridge to `address` that has further `options`, and waits until it logs `expected`.
#[track_caller]
fn expect_bridge_log(address: SocketAddr, options: &str, expected: &str) {
    let branch = Workdir::new();
    let config = format!("[[bridge]]\nname = 'central'\naddress = '{address}'\nout = ['#']\n{options}");
    branch.serve(&config).0.expect_log(expected);
}

/// Sends `input` with OpenSSL's client, and returns the response.
fn exchange(dir: &Workdir, address: SocketAddr, options: &str, input: &[u8]) -> String {
    let line = format!("s_client -quiet -verify_return_error -CAfile ca.crt -connect {address} {options}");
    run_with_input(&mut dir.program("openssl", &line), input).stdout
}

fn connects(dir: &Workdir, address: SocketAddr, options: &str) -> bool {
    exchange(dir, address, options, SESSION).starts_with("\x20\x02\0\0")
}

fn logs_in(dir: &Workdir, address: SocketAddr, name: &str, options: &str) -> bool {
    let file = dir.path(name);
    connects(dir, address, &format!("-cert {0}.crt -key {0}.key {options}", file.display()))
}

#[test]
fn listener_tables_accept_version_1_and_need_a_common_name_only_for_the_user() {
    let Some(dir) = with_openssl_ca(EC) else { return };
    assert_eq!(issue(&dir, "lamp", EC, BY_CA), X509Version::V1);
    openssl(&dir, &format!("req -new -newkey {EC} -nodes -keyout fleet.key -subj /O=lab -out csr"));
    openssl(&dir, &format!("x509 -req -in csr -out fleet.crt {BY_CA}"));
    let table = TLS.replace("[tls]", "[[listener]]") + "protocol = 'mqtts'\nclient_ca = 'ca.crt'\n";
    let (mut node, named) = serve_tls(
        &dir,
        &format!(
            "{table}authentication = 'certificate'\n\
             {table}authentication = 'none'\nrequire_certificate = true"
        ),
    );
    let addresses = [named, node.address_of("mqtts")];
    assert_eq!(addresses.map(|address| logs_in(&dir, address, "lamp", "")), [true, true]);
    assert_eq!(addresses.map(|address| logs_in(&dir, address, "fleet", "")), [false, true]);
}

#[test]
fn version_1_certificates_log_in_until_they_are_revoked() {
    for ca_key in [EC, "rsa:2048"] {
        let Some(dir) = with_openssl_ca(ca_key) else { return };
        let (mut node, address) = serve_tls(&dir, &format!("{TLS}client_ca = 'ca.crt'"));
        for (name, key) in [("ec", EC), ("rsa", "rsa:2048")] {
            assert_eq!(issue(&dir, name, key, BY_CA), X509Version::V1);
            for options in ["-tls1_2 -sess_out session", "-tls1_2 -sess_in session", "-tls1_3"] {
                assert!(logs_in(&dir, address, name, options), "{name} {options}");
            }
        }
        dir.succeed("certs . --revoke ec");
        node.reload("reloaded the certificates");
        assert!(logs_in(&dir, address, "rsa", "") && !logs_in(&dir, address, "ec", ""));
        node.expect_log("it is revoked");
    }
}

#[test]
fn version_1_certificates_serve_a_listener_and_a_bridge() {
    let Some(dir) = with_openssl_ca(EC) else { return };
    for (name, signing) in [("broker", BY_CA), ("branch", BY_CA), ("other", "-signkey other.key")] {
        assert_eq!(issue(&dir, name, EC, signing), X509Version::V1);
    }
    let (_central, address) = serve_tls(&dir, &format!("{TLS}client_ca = 'ca.crt'"));
    for (ca, name, expected) in [
        ("ca.crt", "broker", "the bridge is connected"),
        ("ca.crt", "elsewhere", "not valid for name"),
        ("other.crt", "broker", "not signed by the configured CA"),
    ] {
        let [ca, certificate, key] = [ca, "branch.crt", "branch.key"].map(|name| dir.path(name));
        let options =
            format!("server_name = '{name}'\nca = {ca:?}\ncertificate = {certificate:?}\nkey = {key:?}");
        expect_bridge_log(address, &options, expected);
    }
}

#[test]
fn a_bridge_accepts_a_self_signed_certificate_as_its_ca() {
    let Some(dir) = are_installed(&["openssl"]).then(Workdir::new) else { return };
    openssl(
        &dir,
        &format!("req -x509 -newkey {EC} -nodes -keyout broker.key -subj /CN=127.0.0.1 -out broker.crt"),
    );
    let (_central, address) = serve_tls(&dir, TLS);
    expect_bridge_log(address, &format!("ca = {:?}", dir.path("broker.crt")), "the bridge is connected");
}

#[test]
fn version_1_certificates_get_the_full_path_validation() {
    let Some(dir) = with_openssl_ca(EC) else { return };
    let (mut node, address) = serve_tls(&dir, &format!("{TLS}client_ca = 'ca.crt'"));
    dir.write("extensions", "basicConstraints = CA:true");
    issue(&dir, "intermediate", EC, &format!("{BY_CA} -extfile extensions"));
    issue(&dir, "sensor", EC, BY_CA);
    issue(&dir, "namesake", EC, "-key namesake.key -subj /CN=ca");
    for (issuer, signing, refusal) in [
        ("intermediate", "", None),
        ("ca", "-days -1", Some("xpired")),
        ("ca", "-sha1", Some("SHA-1")),
        ("namesake", "", Some("a signature is invalid")),
        ("sensor", "", Some("rejected")),
        ("broker", "", Some("its issuer is not a CA")),
    ] {
        issue(&dir, "device", EC, &format!("-CA {issuer}.crt -CAkey {issuer}.key {signing}"));
        let options = format!("-cert_chain {issuer}.crt -cipher DEFAULT:@SECLEVEL=0");
        assert_eq!(logs_in(&dir, address, "device", &options), refusal.is_none(), "{issuer} {signing}");
        refusal.into_iter().for_each(|cause| node.expect_log(cause));
    }
    // This certificate has a valid chain but a weak key, so only the check of the handshake signature can
    // refuse it.
    issue(&dir, "weak", "rsa:1024", BY_CA);
    for version in ["-tls1_2", "-tls1_3"] {
        assert!(!logs_in(&dir, address, "weak", &format!("{version} -cipher DEFAULT:@SECLEVEL=0")));
    }
}

#[test]
fn ca_file_trusts_neither_devices_nor_expired_cas_nor_what_they_issued() {
    let Some(dir) = with_openssl_ca(EC) else { return };
    dir.write("extensions", "basicConstraints = CA:true");
    let cases = [
        ("current", "ca", "-extfile extensions", true),
        ("sensor", "ca", "", false),
        ("below_sensor", "sensor", "-extfile extensions", false),
        ("retired", "ca", "-extfile extensions -days -1", false),
        ("below_retired", "retired", "-extfile extensions", false),
    ];
    let read = |name: &str| dir.read(&format!("{name}.crt"));
    let mut bundle = read("ca");
    for (name, issuer, options, _) in cases {
        issue(&dir, name, EC, &format!("-CA {issuer}.crt -CAkey {issuer}.key {options}"));
        bundle += &read(name);
    }
    dir.write("bundle.crt", &bundle);
    dir.write("device", "basicConstraints = CA:false");
    let (_node, address) = serve_tls(&dir, &format!("{TLS}client_ca = 'bundle.crt'"));
    for (issuer, _, _, is_admitted) in cases {
        for version in ["", "-extfile device"] {
            issue(&dir, "device", EC, &format!("-CA {issuer}.crt -CAkey {issuer}.key {version}"));
            assert_eq!(logs_in(&dir, address, "device", ""), is_admitted, "{issuer} {version}");
            let openssl = run(&mut dir.program("openssl", "verify -CAfile bundle.crt device.crt")).stdout;
            assert_eq!(openssl.contains("device.crt: OK"), is_admitted, "OpenSSL: {issuer} {version}");
        }
    }
}

#[test]
fn intermediate_in_the_file_may_be_signed_by_p521_or_with_sha512() {
    let Some(dir) = with_openssl_ca(EC) else { return };
    dir.write("extensions", "basicConstraints = CA:true");
    let read = |name: &str| dir.read(&format!("{name}.crt"));
    let cases = [("P-521", "sha512", true), ("P-521", "sha256", true), ("P-384", "sha512", true)];
    let cases = cases.into_iter().chain([("P-256", "sha512", true), ("P-521", "sha512", false)]);
    let mut bundle = String::new();
    for (number, (curve, digest, is_genuine)) in cases.clone().enumerate() {
        let (root, branch) = (format!("root{number}"), format!("branch{number}"));
        let issue_root = || issue(&dir, &root, &EC.replace("P-256", curve), &format!("-signkey {root}.key"));
        issue_root();
        issue(&dir, &branch, EC, &format!("-CA {root}.crt -CAkey {root}.key -{digest} -extfile extensions"));
        issue(&dir, &format!("device{number}"), EC, &format!("-CA {branch}.crt -CAkey {branch}.key"));
        if !is_genuine {
            issue_root();
        }
        bundle += &(read(&root) + &read(&branch));
    }
    dir.write("bundle.crt", &bundle);
    let (_node, address) = serve_tls(&dir, &format!("{TLS}client_ca = 'bundle.crt'"));
    for (number, case) in cases.enumerate() {
        assert_eq!(logs_in(&dir, address, &format!("device{number}"), ""), case.2, "{case:?}");
    }
}

/// Issues a self-signed X.509 version 3 CA.
fn issue_root(dir: &Workdir, name: &str, key: &str) {
    dir.write("authority", "basicConstraints = CA:true");
    issue(dir, name, key, &format!("-signkey {name}.key -extfile authority"));
}

#[test]
fn devices_and_their_cas_may_use_p521_and_sha512() {
    let Some(dir) = are_installed(&["openssl"]).then(Workdir::new) else { return };
    dir.succeed("certs . broker");
    let key = |curve| EC.replace("P-256", curve);
    let curves = ["P-256", "P-384", "P-521"];
    curves.iter().for_each(|curve| issue_root(&dir, curve, &key(curve)));
    dir.write("bundle.crt", curves.map(|curve| dir.read(&format!("{curve}.crt"))).concat());
    let (_node, address) = serve_tls(&dir, &format!("{TLS}client_ca = 'bundle.crt'"));
    for is_genuine in [true, false] {
        for (curve, bits) in [("P-256", 512), ("P-384", 512), ("P-521", 256), ("P-521", 384), ("P-521", 512)]
        {
            issue(&dir, "lamp", &key(curve), &format!("-CA {curve}.crt -CAkey {curve}.key -sha{bits}"));
            for options in ["-tls1_3", &format!("-tls1_2 -client_sigalgs ECDSA+SHA{bits}")] {
                assert_eq!(logs_in(&dir, address, "lamp", options), is_genuine, "{curve} {bits} {options}");
            }
        }
        // These CAs have the trusted names, but other keys.
        curves.iter().for_each(|curve| issue_root(&dir, curve, &key(curve)));
    }
}

#[test]
fn p521_ca_signs_remote_brokers_and_crls() {
    let Some(dir) = are_installed(&["openssl"]).then(Workdir::new) else { return };
    let p521 = EC.replace("P-256", "P-521");
    issue_root(&dir, "ca", &p521);
    dir.write("extensions", "subjectAltName = IP:127.0.0.1");
    issue(&dir, "broker", EC, &format!("{BY_CA} -sha512 -extfile extensions"));
    let (central, address) = serve_tls(&dir, TLS);
    expect_bridge_log(address, &format!("ca = {:?}", dir.path("ca.crt")), "the bridge is connected");
    central.kill();

    dir.write("q.toml", format!("listen = []\n{TLS}client_ca = 'ca.crt'"));
    dir.write("index", "");
    dir.write("ca.cnf", "[ca]\ndefault_ca = own\n[own]\ndatabase = index\ndefault_md = sha512\n");
    openssl(&dir, "ca -config ca.cnf -gencrl -crldays 99 -cert ca.crt -keyfile ca.key -out ca.crl");
    let report = dir.succeed("check q.toml");
    assert!(!report.contains("no configured CA verifies") && !report.contains("unsupported"), "{report}");
    issue_root(&dir, "ca", &p521);
    let refused = dir.run("check q.toml");
    assert!(!refused.status.success() && refused.stderr.contains("ca.crl"), "{refused:?}");
}

#[test]
fn check_and_import_name_unsupported_algorithms() {
    let Some(dir) = are_installed(&["openssl"]).then(Workdir::new) else { return };
    dir.succeed("certs . broker");
    let (mut bundle, mut expected) = (dir.read("ca.crt"), vec!["signature (ecdsa-with-SHA1)".to_owned()]);
    for (number, (key, name)) in [
        ("ed448", "Ed448"),
        ("rsa:1024", "RSA with 1024 bits"),
        (&EC.replace("P-256", "secp256k1"), "secp256k1"),
        (&format!("{EC} -pkeyopt ec_param_enc:explicit"), "a curve with explicit parameters"),
    ]
    .into_iter()
    .enumerate()
    {
        issue_root(&dir, &format!("root{number}"), key);
        bundle += &dir.read(&format!("root{number}.crt"));
        expected.push(format!("key ({name})"));
    }
    issue(&dir, "branch", EC, &format!("{BY_CA} -sha1 -extfile authority"));
    dir.write("bundle.crt", bundle + &dir.read("branch.crt"));
    dir.write("q.toml", format!("listen = []\n{TLS}client_ca = 'bundle.crt'"));
    dir.write(
        "mosquitto.conf",
        "listener 8883 127.0.0.1\ncafile bundle.crt\ncertfile broker.crt\nkeyfile broker.key\n\
         require_certificate true\nuse_identity_as_username true\n",
    );
    for command in ["check q.toml", "import-mosquitto mosquitto.conf --output new"] {
        let report = dir.succeed(command);
        assert!(expected.iter().all(|part| report.contains(part)), "{report}");
        assert_eq!(report.matches("has an unsupported").count(), expected.len(), "{report}");
    }
    issue(&dir, "broker", &EC.replace("P-256", "P-521"), BY_CA);
    for command in ["check q.toml", "import-mosquitto mosquitto.conf --output other"] {
        let refused = dir.run(command);
        assert!(!refused.status.success() && refused.stderr.contains("key is P-521"), "{refused:?}");
    }
}

#[test]
fn path_length_of_a_root_binds_devices_bridges_and_members() {
    const CAUSE: &str = "allows fewer intermediate CAs below it";
    let Some(dir) = are_installed(&["openssl"]).then(Workdir::new) else { return };
    // This CA allows no intermediate CAs.
    dir.succeed("certs . broker");
    dir.write("extensions", "basicConstraints = CA:true");
    issue(&dir, "branch", EC, &format!("{BY_CA} -extfile extensions"));
    dir.write("extensions", "subjectAltName = IP:127.0.0.1");
    issue(&dir, "below", EC, "-CA branch.crt -CAkey branch.key -extfile extensions");
    let read = |name| dir.read(name);
    dir.write("bundle.crt", &(read("ca.crt") + &read("branch.crt")));
    for (ca, is_admitted) in [("branch.crt", true), ("bundle.crt", false)] {
        let (mut node, address) = serve_tls(&dir, &format!("{TLS}client_ca = '{ca}'"));
        assert_eq!(logs_in(&dir, address, "below", ""), is_admitted, "{ca}");
        if !is_admitted {
            node.expect_log(CAUSE);
        }
        node.kill();

        let below = TLS.replace("broker", "below");
        let (_central, address) = serve_tls(&dir, &below);
        let expected = if is_admitted { "the bridge is connected" } else { CAUSE };
        expect_bridge_log(address, &format!("ca = {:?}", dir.path(ca)), expected);

        Cluster::builder(1).dir(&dir).config(&below).cluster_options(&format!("ca = '{ca}'")).build();
        let checked = dir.run("check 1.toml");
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
    if !are_installed(&["openssl"]) {
        return;
    }
    let dir = dir_with_users(&["a4"]);
    dir.succeed(&format!("certs . broker {MAC}"));
    let serve = |prefix| {
        serve_tls(
            &dir,
            &format!(
                "password_file = 'passwords'\nclient_id_prefixes = ['{prefix}']\n{TLS}client_ca = 'ca.crt'"
            ),
        )
    };
    let (node, address) = serve("%u-");
    assert!(logs_in(&dir, address, MAC, ""));
    for string_mask in ["default", "pkix"] {
        dir.write("req.cnf", format!("[req]\nstring_mask = {string_mask}\ndistinguished_name = dn\n[dn]\n"));
        issue(&dir, "sensor_7", &format!("{EC} -config req.cnf"), BY_CA);
        assert!(logs_in(&dir, address, "sensor_7", ""), "{string_mask}");
    }
    node.kill();
    let (mut node, address) = serve("%u:");
    assert!(!logs_in(&dir, address, MAC, ""));
    node.expect_log("`%u:` in `client_id_prefixes` is ambiguous");
}

#[test]
fn foreign_page_cannot_use_the_certificate_of_a_browser() {
    if !are_installed(&["openssl"]) {
        return;
    }
    let dir = dir_with_users(&["alice"]);
    dir.succeed("certs . broker alice");
    let (mut node, _) = serve_tls(
        &dir,
        &format!(
            "password_file = 'passwords'\nwebsocket.listen_tls = ['127.0.0.1:0']\n{TLS}client_ca = 'ca.crt'"
        ),
    );
    let (address, certificate) = (node.address_of("wss"), "-cert alice.crt -key alice.key");
    for (origin, options, status) in
        [("broker", certificate, 101), ("other", "", 101), ("other", certificate, 403)]
    {
        let request = format!(
            "GET / HTTP/1.1\r\nHost: broker\r\nOrigin: https://{origin}\r\nUpgrade: websocket\r\n\
             Connection: Upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
        );
        let response = exchange(&dir, address, options, &[request.as_bytes(), b"\x88\x80mask"].concat());
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{origin} {options}: {response}");
    }
}

#[test]
fn log_names_what_a_tls_client_lacks_and_rsa_serves_tasmota() {
    const TASMOTA: &str = "-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256";
    if !are_installed(&["openssl"]) {
        return;
    }
    let dir = Workdir::new();
    dir.succeed("certs . broker");
    let assert_refused = |options, cause| {
        let (mut node, address) = serve_tls(&dir, TLS);
        assert!(!connects(&dir, address, options), "{options}");
        node.expect_log(cause);
    };
    assert_refused(TASMOTA, "need an RSA certificate");
    assert_refused("-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA256", "ECDHE and AES-GCM");
    assert_refused("-tls1_2 -cipher AES128-SHA256", "ECDHE and AES-GCM");
    assert_refused("-tls1_1 -cipher DEFAULT:@SECLEVEL=0", "TLS 1.1 or older");
    assert_refused("-groups P-521", "key exchange group");
    assert_refused("-sigalgs rsa_pss_rsae_sha256", "no signature algorithm");
    dir.run("certs . --rsa broker").assert_error(2, "add --new-key");
    dir.succeed("certs . --rsa --new-key broker");
    assert_refused("-tls1_2 -cipher ECDHE-ECDSA-AES128-GCM-SHA256", "need an ECDSA certificate");
    let (_node, address) = serve_tls(&dir, TLS);
    assert!(connects(&dir, address, TASMOTA));
}

#[test]
fn certificates_suit_apple_devices_and_keep_their_key_type() {
    let dir = Workdir::new();
    for (flags, is_rsa) in
        [("--rsa", true), ("--days 825", true), ("--new-key", true), ("--ecdsa --new-key", false)]
    {
        dir.succeed(&format!("certs . broker.local {flags}"));
        let (_, pem) = parse_x509_pem(&fs::read(dir.path("broker.local.crt")).expect("issued")).expect("PEM");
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
