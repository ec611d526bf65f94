//! Enhanced authentication: multi-step exchanges with AUTH packets. \[MQTT-4.12\]

use super::harness::Harness;
use broker_core::Broker as _;
use broker_core::auth::AuthResponse;
use broker_core::codec::packet::{Auth, AuthProperties};
use bytes::Bytes;
use insta::assert_snapshot;
use quorate_testbed::prelude::*;

const METHOD: &str = "SCRAM-SHA-256";

fn with_auth_method(client_id: &'static str, method: &'static str) -> Connect {
    let mut connect = clean(client_id);
    connect.properties.auth_method = Some(method.into());
    connect.properties.auth_data = Some(Bytes::from_static(b"first"));
    connect
}

fn auth(reason: ReasonCode, data: &'static str) -> Packet {
    let data = Some(Bytes::from_static(data.as_bytes()));
    Packet::Auth(Auth {
        reason,
        properties: AuthProperties { method: Some(METHOD.into()), data, ..Default::default() },
    })
}

fn proven(user: &'static str) -> AuthResponse {
    AuthResponse::Proven { user: user.into(), data: Bytes::from_static(b"so do I") }
}

fn harness(answers: &[AuthResponse]) -> Harness {
    let mut harness = Harness::new();
    harness.records_auth_requests = true;
    harness.node().set_auth_methods(&[METHOD]);
    harness.auth_answers.extend(answers.iter().cloned());
    harness
}

#[test]
fn client_authenticates_and_reauthenticates() {
    let go_on = AuthResponse::Continue(Bytes::from_static(b"go on"));
    let mut harness = harness(&[go_on.clone(), proven("alice"), go_on, proven("alice"), proven("bob")]);
    harness.connect("it", with_auth_method("it", METHOD));
    harness.send("it", auth(ReasonCode::ContinueAuthentication, "last"));
    harness.send("it", auth(ReasonCode::ReAuthenticate, "first"));
    harness.send("it", publish("t", "goes on meanwhile", QOS1, 1));
    harness.send("it", auth(ReasonCode::ContinueAuthentication, "last"));
    harness.send("it", auth(ReasonCode::ReAuthenticate, "as somebody else"));
    assert!(!harness.is_open("it"));
    assert_snapshot!(harness.timeline());
}

#[test]
fn invalid_authentication_step_closes_the_connection() {
    let go_on = AuthResponse::Continue(Bytes::from_static(b"go on"));
    let wrong = AuthResponse::Refused("only the log says why".to_owned());
    let mut harness = harness(&[wrong, go_on.clone(), go_on.clone(), go_on]);
    harness.connect("wrong", with_auth_method("a", METHOD));
    harness.connect("unknown", with_auth_method("b", "GS2-KRB5"));
    harness.connect("impatient", with_auth_method("c", METHOD));
    harness.send("impatient", publish("t", "too early", QOS0, 0));
    harness.connect("undecided", with_auth_method("d", METHOD));
    harness.send("undecided", auth(ReasonCode::ReAuthenticate, "from the start"));
    harness.connect("plain", clean("e"));
    harness.send("plain", auth(ReasonCode::ReAuthenticate, "never before"));
    harness.connect("silent", with_auth_method("f", METHOD));
    harness.advance(Duration::from_secs(60));
    for name in ["wrong", "unknown", "impatient", "undecided", "plain", "silent"] {
        assert!(!harness.is_open(name), "{name}");
    }
    assert_snapshot!(harness.timeline());
}
