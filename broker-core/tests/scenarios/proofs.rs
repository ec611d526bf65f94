//! Enhanced authentication: multi-step exchanges with AUTH packets. \[MQTT-4.12\]

use super::bench::{Bench, clean, publish};
use broker_core::auth::AuthAnswer;
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{Auth, AuthProperties, Connect, Packet, QoS};
use broker_core::time::Duration;
use bytes::Bytes;
use insta::assert_snapshot;

const METHOD: &str = "SCRAM-SHA-256";

fn proving(client_id: &'static str, method: &'static str) -> Connect {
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

fn proven(user: &'static str) -> AuthAnswer {
    AuthAnswer::Proven { user: user.into(), data: Bytes::from_static(b"so do I") }
}

fn bench(answers: &[AuthAnswer]) -> Bench {
    let mut bench = Bench::new();
    bench.tells_questions = true;
    bench.offer_auth_method(METHOD);
    bench.auth_answers.extend(answers.iter().cloned());
    bench
}

#[test]
fn a_client_proves_who_it_is_and_proves_it_again() {
    let go_on = AuthAnswer::Continue(Bytes::from_static(b"go on"));
    let mut bench = bench(&[go_on.clone(), proven("alice"), go_on, proven("alice"), proven("bob")]);
    bench.connect("it", proving("it", METHOD));
    bench.send("it", auth(ReasonCode::ContinueAuthentication, "last"));
    bench.send("it", auth(ReasonCode::ReAuthenticate, "first"));
    bench.send("it", publish("t", "goes on meanwhile", QoS::AtLeastOnce, 1));
    bench.send("it", auth(ReasonCode::ContinueAuthentication, "last"));
    bench.send("it", auth(ReasonCode::ReAuthenticate, "as somebody else"));
    assert!(!bench.is_open("it"));
    assert_snapshot!(bench.timeline());
}

#[test]
fn what_does_not_belong_into_an_authentication_ends_it() {
    let go_on = AuthAnswer::Continue(Bytes::from_static(b"go on"));
    let wrong = AuthAnswer::Refused("only the log says why".to_owned());
    let mut bench = bench(&[wrong, go_on.clone(), go_on.clone(), go_on]);
    bench.connect("wrong", proving("a", METHOD));
    bench.connect("unknown", proving("b", "GS2-KRB5"));
    bench.connect("impatient", proving("c", METHOD));
    bench.send("impatient", publish("t", "too early", QoS::AtMostOnce, 0));
    bench.connect("undecided", proving("d", METHOD));
    bench.send("undecided", auth(ReasonCode::ReAuthenticate, "from the start"));
    bench.connect("plain", clean("e"));
    bench.send("plain", auth(ReasonCode::ReAuthenticate, "never before"));
    bench.connect("silent", proving("f", METHOD));
    bench.pass(Duration::from_secs(60));
    for name in ["wrong", "unknown", "impatient", "undecided", "plain", "silent"] {
        assert!(!bench.is_open(name), "{name}");
    }
    assert_snapshot!(bench.timeline());
}
