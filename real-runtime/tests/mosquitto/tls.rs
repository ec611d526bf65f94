//! An imported TLS listener admits the same certificates as before.

use super::lab::{HASH, Lab, assert_has, is_installed};

const MUTUAL: &str = "LISTENER\ncertfile certs/broker.crt\nkeyfile certs/broker.key\ncafile ca.crt\n\
                      require_certificate true\ncrlfile certs/ca.crt\npassword_file passwd\n";

fn with_certificates(conf: &str) -> Lab {
    let lab = Lab::new(conf);
    lab.write("passwd", format!("alice:{HASH}\n"));
    lab.succeed("certs certs broker,127.0.0.1 good stolen");
    lab.write("ca.crt", lab.read("certs/ca.crt"));
    lab.succeed("certs certs --revoke stolen");
    lab
}

fn is_admitted(lab: &Lab, options: &str) -> bool {
    let arguments = format!("-h 127.0.0.1 -p {} --cafile ca.crt -q 1 -t a -m 1{options}", lab.address.port());
    lab.run("mosquitto_pub", &arguments).status.success()
}

#[test]
fn certificates_passwords_and_revocations_are_enforced() {
    if !is_installed("mosquitto_pub") {
        return;
    }
    let [good, stolen] =
        ["good", "stolen"].map(|name| format!(" --cert certs/{name}.crt --key certs/{name}.key"));
    let login = " -u alice -P secret";
    let attempts = [good.clone() + login, good, stolen + login, login.to_owned()];
    for uses_identity in [false, true] {
        let lab = with_certificates(&format!("{MUTUAL}use_identity_as_username {uses_identity}"));
        lab.import();
        let _node = lab.start_quorate("mqtts");
        assert_eq!(
            attempts.each_ref().map(|options| is_admitted(&lab, options)),
            [true, uses_identity, false, false]
        );
    }
}

#[test]
fn no_further_authority_becomes_trusted() {
    let lab = with_certificates(&MUTUAL.replace("cafile ca.crt", "capath certs"));
    assert_has(&lab.refusal(), &["mosquitto.conf:5: require_certificate: no CA is trusted"]);
    lab.write("certs/0123abcd.0", lab.read("ca.crt"));
    lab.write("certs/0123abcd.1", lab.read("certs/good.crt"));
    assert_has(&lab.refusal(), &["mosquitto.conf:6: crlfile: a trusted CA has no CRL"]);

    let lab = with_certificates(&MUTUAL.replace("crlfile certs/ca.crt\n", ""));
    lab.write("ca.crt", lab.read("certs/good.crt"));
    assert_has(&lab.refusal(), &["mosquitto.conf:5: require_certificate: a trusted CA lacks its issuer"]);
}

#[test]
fn an_intermediate_in_the_ca_file_completes_the_chain() {
    if !is_installed("openssl") || !is_installed("mosquitto_pub") {
        return;
    }
    let lab =
        Lab::new("LISTENER\nallow_anonymous true\ncafile chain.crt\ncertfile leaf.crt\nkeyfile leaf.key");
    for (name, options) in [
        ("ca", ""),
        ("chain", " -CA ca.crt -CAkey ca.key"),
        ("leaf", " -CA chain.crt -CAkey chain.key -addext subjectAltName=IP:127.0.0.1"),
    ] {
        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key");
        let ended = lab.run("openssl", &format!("req -x509 {key} -subj /CN={name} -out {name}.crt{options}"));
        assert!(ended.status.success(), "{ended:?}");
    }
    assert_has(&lab.import(), &[":4: certfile: the certificate and key are copied, so renewals"]);
    let _node = lab.start_quorate("mqtts");
    assert!(is_admitted(&lab, ""));
}
