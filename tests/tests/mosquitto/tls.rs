//! An imported TLS listener admits the same certificates as before.

use super::installation::{HASH, MosquittoInstallation, assert_has};
use tests::installed::are_installed;
use tests::{free_address, run, succeed};

const MUTUAL: &str = "LISTENER\ncertfile certs/broker.crt\nkeyfile certs/broker.key\ncafile ca.crt\n\
                      require_certificate true\ncrlfile certs/ca.crt\npassword_file passwd\n";

fn with_certificates(conf: &str) -> MosquittoInstallation {
    let install = MosquittoInstallation::new(conf);
    install.write("passwd", format!("alice:{HASH}\n"));
    install.succeed("certs certs broker,127.0.0.1 good stolen");
    install.write("ca.crt", install.read("certs/ca.crt"));
    install.succeed("certs certs --revoke stolen");
    install
}

fn is_admitted(install: &MosquittoInstallation, options: &str) -> bool {
    let arguments =
        format!("-h 127.0.0.1 -p {} --cafile ca.crt -q 1 -t a -m 1{options}", install.address.port());
    run(&mut install.program("mosquitto_pub", &arguments)).status.success()
}

#[test]
fn certificates_passwords_and_revocations_are_enforced() {
    if !are_installed(&["mosquitto_pub"]) {
        return;
    }
    let [good, stolen] =
        ["good", "stolen"].map(|name| format!(" --cert certs/{name}.crt --key certs/{name}.key"));
    let login = " -u alice -P secret";
    let attempts = [good.clone() + login, good, stolen + login, login.to_owned()];
    for uses_identity in [false, true] {
        let install = with_certificates(&format!("{MUTUAL}use_identity_as_username {uses_identity}"));
        install.import();
        let _node = install.start_quorate("mqtts");
        assert_eq!(
            attempts.each_ref().map(|options| is_admitted(&install, options)),
            [true, uses_identity, false, false]
        );
    }
}

#[test]
fn no_further_authority_becomes_trusted() {
    let install = with_certificates(&MUTUAL.replace("cafile ca.crt", "capath certs"));
    assert_has(&install.refusal(), &["mosquitto.conf:5: require_certificate: no CA is trusted"]);
    install.write("certs/0123abcd.0", install.read("ca.crt"));
    install.succeed("certs other broker");
    install.write("certs/0123abcd.1", install.read("other/ca.crt"));
    assert_has(&install.import(), &["mosquitto.conf:6: crlfile: a trusted CA has no current CRL"]);

    let install = with_certificates(&MUTUAL.replace("crlfile certs/ca.crt\n", ""));
    install.write("ca.crt", install.read("certs/good.crt"));
    assert_has(&install.refusal(), &["mosquitto.conf:5: require_certificate: a trusted CA lacks its issuer"]);
}

#[test]
fn an_intermediate_in_the_ca_file_completes_the_chain() {
    if !are_installed(&["openssl", "mosquitto_pub"]) {
        return;
    }
    let install = MosquittoInstallation::new(
        "LISTENER\nallow_anonymous true\ncafile chain.crt\ncertfile leaf.crt\nkeyfile leaf.key",
    );
    for (name, options) in [
        ("ca", ""),
        ("chain", " -CA ca.crt -CAkey ca.key"),
        ("leaf", " -CA chain.crt -CAkey chain.key -addext subjectAltName=IP:127.0.0.1"),
    ] {
        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key");
        succeed(
            &mut install
                .program("openssl", &format!("req -x509 {key} -subj /CN={name} -out {name}.crt{options}")),
        );
    }
    assert_has(&install.import(), &[":4: certfile: the certificate and key are copied, so renewals"]);
    let _node = install.start_quorate("mqtts");
    assert!(is_admitted(&install, ""));
}

#[test]
fn a_device_needs_a_current_and_complete_crl_of_its_issuer() {
    if !are_installed(&["openssl", "mosquitto_pub", "mosquitto"]) {
        return;
    }
    let tls = "certfile broker.crt\nkeyfile broker.key\nrequire_certificate true\ncafile trusted.crt";
    let other_port = free_address().port();
    let install = MosquittoInstallation::new(&format!(
        "allow_anonymous true\nLISTENER\n{tls}\ncrlfile own.crl\n\
         listener {other_port} 127.0.0.1\n{tls}\ncrlfile other.crl"
    ));
    let openssl = |line: &str| succeed(&mut install.program("openssl", line));
    let issue = |name: &str, issuer: &str, extensions: &str| {
        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key");
        let signer =
            if name == issuer { String::new() } else { format!(" -CA {issuer}.crt -CAkey {issuer}.key") };
        openssl(&format!("req -x509 {key} -subj /CN={name} -out {name}.crt{signer}{extensions}"));
    };
    const LEAF: &str =
        " -addext basicConstraints=CA:FALSE -addext crlDistributionPoints=URI:http://lab.example/1";
    issue("ca", "ca", "");
    issue("broker", "ca", &format!("{LEAF} -addext subjectAltName=IP:127.0.0.1"));
    install.write("index", "");
    // Each case is a CA below the root: its name, its CRL's extension and options, that CRL's file, and
    // whether its device is admitted.
    let scope = |scope| format!("issuingDistributionPoint=critical,{scope}");
    let cases = [
        ("complete", String::new(), "", "own.crl", true),
        ("with-cas", String::new(), "", "trusted.crt", true),
        ("same-point", scope("fullname:URI:http://lab.example/1"), "", "own.crl", true),
        ("missing", String::new(), "", "unused.crl", false),
        ("other-listener", String::new(), "", "other.crl", false),
        (
            "expired",
            String::new(),
            " -crl_lastupdate 200101000000Z -crl_nextupdate 200201000000Z",
            "own.crl",
            false,
        ),
        ("other-point", scope("fullname:URI:http://lab.example/2"), "", "own.crl", false),
        ("only-cas", scope("onlyCA:TRUE"), "", "own.crl", false),
        ("some-reasons", scope("onlysomereasons:keyCompromise"), "", "own.crl", false),
    ];
    install.write("trusted.crt", install.read("ca.crt"));
    ["own.crl", "other.crl", "unused.crl"].into_iter().for_each(|file| install.write(file, ""));
    for (name, extension, options, file, _) in &cases {
        issue(name, "ca", "");
        issue(&format!("{name}-device"), name, LEAF);
        install.append(&format!("{name}-device.crt"), &install.read(&format!("{name}.crt")));
        let section = "database=index\ndefault_md=sha256\ndefault_crl_days=9\ncrl_extensions=more";
        install.write("ca.cnf", format!("[ca]\ndefault_ca=own\n[own]\n{section}\n[more]\n{extension}\n"));
        openssl(&format!(
            "ca -config ca.cnf -gencrl -cert {name}.crt -keyfile {name}.key -out new.crl{options}"
        ));
        install.append(file, &install.read("new.crl"));
    }
    let assert_outcomes = |broker: &str| {
        for (name, .., expected) in &cases {
            let device = format!(" --cert {name}-device.crt --key {name}-device.key");
            assert_eq!(is_admitted(&install, &device), *expected, "{broker}: {name}");
        }
    };
    let mosquitto = install.start_mosquitto();
    assert_outcomes("mosquitto");
    mosquitto.kill();
    assert_has(&install.import(), &["a client is refused unless its issuer has a current CRL"]);
    let mut node = install.start_quorate("mqtts");
    assert_outcomes("quorate");
    node.expect_log("has no revocation list (CRL) that covers");
}
