//! An imported TLS listener admits the same certificates as before.

use super::installation::{HASH, Installation, assert_has};
use tests::installed::are_installed;
use tests::{run, succeed};

const MUTUAL: &str = "LISTENER\ncertfile certs/broker.crt\nkeyfile certs/broker.key\ncafile ca.crt\n\
                      require_certificate true\ncrlfile certs/ca.crt\npassword_file passwd\n";

fn with_certificates(conf: &str) -> Installation {
    let install = Installation::new(conf);
    install.write("passwd", format!("alice:{HASH}\n"));
    install.succeed("certs certs broker,127.0.0.1 good stolen");
    install.write("ca.crt", install.read("certs/ca.crt"));
    install.succeed("certs certs --revoke stolen");
    install
}

fn is_admitted(install: &Installation, options: &str) -> bool {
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
    install.write("certs/0123abcd.1", install.read("certs/good.crt"));
    assert_has(&install.refusal(), &["mosquitto.conf:6: crlfile: a trusted CA has no CRL"]);

    let install = with_certificates(&MUTUAL.replace("crlfile certs/ca.crt\n", ""));
    install.write("ca.crt", install.read("certs/good.crt"));
    assert_has(&install.refusal(), &["mosquitto.conf:5: require_certificate: a trusted CA lacks its issuer"]);
}

#[test]
fn an_intermediate_in_the_ca_file_completes_the_chain() {
    if !are_installed(&["openssl", "mosquitto_pub"]) {
        return;
    }
    let install = Installation::new(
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
