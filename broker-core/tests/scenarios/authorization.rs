//! The authorization matrix: every path by which a client could publish or receive a message
//! without permission, for each protocol version and for clean and durable sessions.

use super::harness::{Harness, ack, clean, durable, publish, retain, subscribe};
use broker_core::auth::{Action, Permissions, Rule};
use broker_core::codec::packet::{Connect, Packet, QoS, Version, Will, WillProperties};
use broker_core::time::Duration;
use broker_core::{TopicFilter, TopicName};
use bytes::Bytes;
use insta::assert_snapshot;
use std::fmt::Write as _;
use std::num::NonZeroU16;
use std::sync::Arc;

const QOS0: QoS = QoS::AtMostOnce;
const QOS1: QoS = QoS::AtLeastOnce;
const QOS2: QoS = QoS::ExactlyOnce;

/// The protocol version and session type of the client under test.
#[derive(Clone, Copy)]
struct Kind {
    version: Version,
    durable: bool,
}

const KINDS: [Kind; 4] = [
    Kind { version: Version::V3, durable: false },
    Kind { version: Version::V3, durable: true },
    Kind { version: Version::V5, durable: false },
    Kind { version: Version::V5, durable: true },
];

/// A node with the client under test, named `it`, and another client with full permissions.
struct Fixture {
    harness: Harness,
    kind: Kind,
    /// The permissions of `it` after the restriction takes effect.
    permissions: Arc<Permissions>,
}

impl Fixture {
    fn connect_subject(&mut self, will: Option<Will>) {
        let connect = if self.kind.durable { durable("it", 600) } else { clean("it") };
        let mut connect = Connect { version: self.kind.version, will, ..connect };
        if connect.version == Version::V3 {
            connect.properties = Default::default();
        }
        self.harness.connect("it", connect);
    }

    /// Connects the client under test with the restricted permissions.
    fn connect_restricted(&mut self) {
        self.harness.permissions = self.permissions.clone();
        self.connect_subject(None);
    }

    /// Restricts the permissions while the client under test is connected.
    fn revoke_permission(&mut self) {
        self.harness.permissions = self.permissions.clone();
        self.harness.update_permissions(&[]);
    }

    fn listen(&mut self, filter: &'static str) {
        self.harness.send("it", subscribe(filter, QOS2));
    }
}

fn will() -> Will {
    let topic = TopicName::parse("secret/1".into()).expect("valid");
    let payload = Bytes::from_static(b"x");
    Will { qos: QOS1, retain: false, topic, payload, properties: WillProperties::default() }
}

fn aliased(topic: &'static str, id: u16) -> Packet {
    let Packet::Publish(mut packet) = publish(topic, "x", QOS1, id) else { unreachable!("it is a PUBLISH") };
    packet.properties.topic_alias = NonZeroU16::new(1);
    Packet::Publish(packet)
}

type AccessPath = (&'static str, fn(&mut Fixture));

/// Ways in which an unauthorized client could try to publish to `secret/1`.
const TO_PUBLISH: [AccessPath; 9] = [
    ("PUBLISH, QoS 0", |fixture| {
        fixture.connect_restricted();
        fixture.harness.send("it", publish("secret/1", "x", QOS0, 0));
    }),
    ("PUBLISH, QoS 1", |fixture| {
        fixture.connect_restricted();
        fixture.harness.send("it", publish("secret/1", "x", QOS1, 1));
    }),
    ("PUBLISH, QoS 2", |fixture| {
        fixture.connect_restricted();
        fixture.harness.send("it", publish("secret/1", "x", QOS2, 1));
        fixture.harness.send("it", Packet::PubRel(ack(1)));
    }),
    ("PUBLISH with RETAIN", |fixture| {
        fixture.connect_restricted();
        fixture.harness.send("it", retain("secret/1", "x", QOS1, 1));
    }),
    ("PUBLISH by a topic alias", |fixture| {
        fixture.connect_restricted();
        if fixture.kind.version == Version::V5 {
            fixture.harness.send("it", aliased("secret/1", 1));
            fixture.harness.send("it", aliased("", 2));
        }
    }),
    ("PUBLISH after the right was taken", |fixture| {
        fixture.connect_subject(None);
        fixture.revoke_permission();
        fixture.harness.send("it", publish("secret/1", "x", QOS1, 1));
    }),
    ("a will", |fixture| {
        fixture.harness.permissions = fixture.permissions.clone();
        fixture.connect_subject(Some(will()));
        fixture.harness.lose("it");
    }),
    ("a will after the right was taken", |fixture| {
        fixture.connect_subject(Some(will()));
        fixture.revoke_permission();
        fixture.harness.lose("it");
    }),
    ("a will that a second connection sets off", |fixture| {
        fixture.harness.permissions = fixture.permissions.clone();
        fixture.connect_subject(Some(will()));
        fixture.connect_subject(None);
    }),
];

/// Ways in which an unauthorized client could try to receive `secret/1`.
const TO_RECEIVE: [AccessPath; 10] = [
    ("SUBSCRIBE to the topic", |fixture| {
        fixture.connect_restricted();
        fixture.listen("secret/1");
        fixture.harness.send("other", publish("secret/1", "x", QOS2, 1));
    }),
    ("a wildcard within the rule", |fixture| {
        fixture.connect_restricted();
        fixture.listen("secret/+");
        fixture.harness.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a wildcard wider than the rule", |fixture| {
        fixture.connect_restricted();
        fixture.listen("#");
        fixture.harness.send("other", publish("secret/1", "x", QOS0, 0));
        fixture.harness.send("other", publish("secret/1", "x", QOS2, 2));
    }),
    ("a wildcard that crosses the rule", |fixture| {
        fixture.connect_restricted();
        fixture.listen("+/1");
        fixture.harness.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a shared subscription", |fixture| {
        fixture.connect_restricted();
        fixture.listen("$share/g/secret/1");
        fixture.harness.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a retained message", |fixture| {
        fixture.harness.send("other", retain("secret/1", "x", QOS1, 1));
        fixture.connect_restricted();
        fixture.listen("#");
    }),
    ("a message queued while it was away", |fixture| {
        fixture.connect_subject(None);
        fixture.listen("#");
        fixture.harness.lose("it");
        fixture.harness.send("other", publish("secret/1", "x", QOS1, 1));
        fixture.connect_restricted();
        fixture.harness.pass(Duration::from_millis(200));
    }),
    ("a message after the right was taken", |fixture| {
        fixture.connect_subject(None);
        fixture.listen("secret/1");
        fixture.revoke_permission();
        fixture.harness.send("other", publish("secret/1", "x", QOS0, 0));
        fixture.harness.send("other", publish("secret/1", "x", QOS2, 2));
    }),
    ("the will of another client", |fixture| {
        fixture.connect_restricted();
        fixture.listen("#");
        fixture.harness.permissions = Arc::new(Permissions::all());
        fixture.harness.connect("dying", Connect { will: Some(will()), ..clean("dying") });
        fixture.harness.lose("dying");
    }),
    ("a retained message that SUBSCRIBE asks for again", |fixture| {
        fixture.connect_subject(None);
        fixture.listen("#");
        fixture.revoke_permission();
        fixture.harness.send("other", retain("secret/1", "x", QOS1, 1));
        fixture.listen("#");
    }),
];

/// Runs one case. Returns the error codes sent to the client under test, and whether `receiver` got
/// the message.
fn run_case(path: AccessPath, kind: Kind, permissions: Permissions, receiver: &str) -> (String, bool) {
    let mut fixture = Fixture { harness: Harness::new(), kind, permissions: Arc::new(permissions) };
    fixture.harness.connect("other", clean("other"));
    fixture.harness.send("other", subscribe("secret/#", QOS2));
    fixture.harness.timeline();
    path.1(&mut fixture);
    let timeline = fixture.harness.timeline();
    let arrived = timeline.lines().any(|line| line.starts_with(&format!("{receiver} < PUBLISH secret/1=x")));
    let codes = timeline.lines().filter_map(|line| {
        let answer = line.strip_prefix("it < ")?;
        let (packet, rest) = answer.split_once(' ').unwrap_or((answer, ""));
        let code = rest.split(' ').find(|word| word.starts_with("0x"))?;
        (packet != "PUBLISH" && !matches!(code, "0x00" | "0x01" | "0x02" | "0x8e"))
            .then(|| format!("{packet} {code}"))
    });
    (codes.collect::<Vec<_>>().join(", "), arrived)
}

fn table(paths: &[AccessPath], action: Action, receiver: &str) -> String {
    let filter = TopicFilter::parse(&"secret/#".into()).expect("valid");
    let mut text = String::new();
    for path in paths {
        let codes = KINDS.map(|kind| {
            let all = run_case(*path, kind, Permissions::all(), receiver);
            let only_new = path.0.contains("alias") && kind.version == Version::V3;
            let only_durable = path.0.contains("away") && !kind.durable;
            // Control case: with full permissions the message must arrive, or the case would prove
            // nothing.
            assert_eq!(all, (String::new(), !only_new && !only_durable), "{} with the right", path.0);
            let denied = Rule { allow: false, action, filter: filter.clone() };
            let denying = Permissions { rules: vec![denied], otherwise: true };
            let (codes, arrived) = run_case(*path, kind, denying, receiver);
            assert!(!arrived, "{}: the message came, durable: {}", path.0, kind.durable);
            if codes.is_empty() { "-".to_owned() } else { codes }
        });
        let _ = writeln!(text, "{:<50} | {}", path.0, codes.join(" | "));
    }
    text
}

#[test]
fn no_path_bypasses_authorization() {
    let publishing = table(&TO_PUBLISH, Action::Publish, "other");
    let receiving = table(&TO_RECEIVE, Action::Subscribe, "it");
    let head = "what a client is told: 3.1.1 clean | 3.1.1 durable | 5.0 clean | 5.0 durable\n";
    assert_snapshot!(format!(
        "{head}\nwithout the right to publish\n{publishing}\nwithout the right to receive\n{receiving}"
    ));
}
