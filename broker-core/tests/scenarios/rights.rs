//! The authorization matrix: every path by which a client could publish or receive a message
//! without permission, for each protocol version and for clean and durable sessions.

use super::bench::{Bench, ack, clean, durable, publish, retain, subscribe};
use broker_core::auth::{Action, Permissions, Rule};
use broker_core::codec::packet::{Connect, Packet, QoS, Version, Will, WillProperties};
use broker_core::time::Duration;
use broker_core::topic::{TopicFilter, TopicName};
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
struct Scene {
    bench: Bench,
    kind: Kind,
    /// The permissions of `it` after the restriction takes effect.
    rights: Arc<Permissions>,
}

impl Scene {
    fn connect_it(&mut self, will: Option<Will>) {
        let connect = if self.kind.durable { durable("it", 600) } else { clean("it") };
        let mut connect = Connect { version: self.kind.version, will, ..connect };
        if connect.version == Version::V3 {
            connect.properties = Default::default();
        }
        self.bench.connect("it", connect);
    }

    /// Connects the client under test with the restricted permissions.
    fn connect_restricted(&mut self) {
        self.bench.permissions = self.rights.clone();
        self.connect_it(None);
    }

    /// Restricts the permissions while the client under test is connected.
    fn revoke_permission(&mut self) {
        self.bench.permissions = self.rights.clone();
        self.bench.review(&[]);
    }

    fn listen(&mut self, filter: &'static str) {
        self.bench.send("it", subscribe(filter, QOS2));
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

type Way = (&'static str, fn(&mut Scene));

/// Ways in which an unauthorized client could try to publish to `secret/1`.
const TO_PUBLISH: [Way; 9] = [
    ("PUBLISH, QoS 0", |scene| {
        scene.connect_restricted();
        scene.bench.send("it", publish("secret/1", "x", QOS0, 0));
    }),
    ("PUBLISH, QoS 1", |scene| {
        scene.connect_restricted();
        scene.bench.send("it", publish("secret/1", "x", QOS1, 1));
    }),
    ("PUBLISH, QoS 2", |scene| {
        scene.connect_restricted();
        scene.bench.send("it", publish("secret/1", "x", QOS2, 1));
        scene.bench.send("it", Packet::PubRel(ack(1)));
    }),
    ("PUBLISH with RETAIN", |scene| {
        scene.connect_restricted();
        scene.bench.send("it", retain("secret/1", "x", QOS1, 1));
    }),
    ("PUBLISH by a topic alias", |scene| {
        scene.connect_restricted();
        if scene.kind.version == Version::V5 {
            scene.bench.send("it", aliased("secret/1", 1));
            scene.bench.send("it", aliased("", 2));
        }
    }),
    ("PUBLISH after the right was taken", |scene| {
        scene.connect_it(None);
        scene.revoke_permission();
        scene.bench.send("it", publish("secret/1", "x", QOS1, 1));
    }),
    ("a will", |scene| {
        scene.bench.permissions = scene.rights.clone();
        scene.connect_it(Some(will()));
        scene.bench.lose("it");
    }),
    ("a will after the right was taken", |scene| {
        scene.connect_it(Some(will()));
        scene.revoke_permission();
        scene.bench.lose("it");
    }),
    ("a will that a second connection sets off", |scene| {
        scene.bench.permissions = scene.rights.clone();
        scene.connect_it(Some(will()));
        scene.connect_it(None);
    }),
];

/// Ways in which an unauthorized client could try to receive `secret/1`.
const TO_RECEIVE: [Way; 10] = [
    ("SUBSCRIBE to the topic", |scene| {
        scene.connect_restricted();
        scene.listen("secret/1");
        scene.bench.send("other", publish("secret/1", "x", QOS2, 1));
    }),
    ("a wildcard within the rule", |scene| {
        scene.connect_restricted();
        scene.listen("secret/+");
        scene.bench.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a wildcard wider than the rule", |scene| {
        scene.connect_restricted();
        scene.listen("#");
        scene.bench.send("other", publish("secret/1", "x", QOS0, 0));
        scene.bench.send("other", publish("secret/1", "x", QOS2, 2));
    }),
    ("a wildcard that crosses the rule", |scene| {
        scene.connect_restricted();
        scene.listen("+/1");
        scene.bench.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a shared subscription", |scene| {
        scene.connect_restricted();
        scene.listen("$share/g/secret/1");
        scene.bench.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a retained message", |scene| {
        scene.bench.send("other", retain("secret/1", "x", QOS1, 1));
        scene.connect_restricted();
        scene.listen("#");
    }),
    ("a message queued while it was away", |scene| {
        scene.connect_it(None);
        scene.listen("#");
        scene.bench.lose("it");
        scene.bench.send("other", publish("secret/1", "x", QOS1, 1));
        scene.connect_restricted();
        scene.bench.pass(Duration::from_millis(200));
    }),
    ("a message after the right was taken", |scene| {
        scene.connect_it(None);
        scene.listen("secret/1");
        scene.revoke_permission();
        scene.bench.send("other", publish("secret/1", "x", QOS0, 0));
        scene.bench.send("other", publish("secret/1", "x", QOS2, 2));
    }),
    ("the will of another client", |scene| {
        scene.connect_restricted();
        scene.listen("#");
        scene.bench.permissions = Arc::new(Permissions::all());
        scene.bench.connect("dying", Connect { will: Some(will()), ..clean("dying") });
        scene.bench.lose("dying");
    }),
    ("a retained message that SUBSCRIBE asks for again", |scene| {
        scene.connect_it(None);
        scene.listen("#");
        scene.revoke_permission();
        scene.bench.send("other", retain("secret/1", "x", QOS1, 1));
        scene.listen("#");
    }),
];

/// Runs one case. Returns the error codes sent to the client under test, and whether `receiver` got
/// the message.
fn play(way: Way, kind: Kind, rights: Permissions, receiver: &str) -> (String, bool) {
    let mut scene = Scene { bench: Bench::new(), kind, rights: Arc::new(rights) };
    scene.bench.connect("other", clean("other"));
    scene.bench.send("other", subscribe("secret/#", QOS2));
    scene.bench.timeline();
    way.1(&mut scene);
    let timeline = scene.bench.timeline();
    let came = timeline.lines().any(|line| line.starts_with(&format!("{receiver} < PUBLISH secret/1=x")));
    let told = timeline.lines().filter_map(|line| {
        let answer = line.strip_prefix("it < ")?;
        let (packet, rest) = answer.split_once(' ').unwrap_or((answer, ""));
        let code = rest.split(' ').find(|word| word.starts_with("0x"))?;
        (packet != "PUBLISH" && !matches!(code, "0x00" | "0x01" | "0x02" | "0x8e"))
            .then(|| format!("{packet} {code}"))
    });
    (told.collect::<Vec<_>>().join(", "), came)
}

fn table(ways: &[Way], action: Action, receiver: &str) -> String {
    let filter = TopicFilter::parse(&"secret/#".into()).expect("valid");
    let mut text = String::new();
    for way in ways {
        let told = KINDS.map(|kind| {
            let all = play(*way, kind, Permissions::all(), receiver);
            let only_new = way.0.contains("alias") && kind.version == Version::V3;
            let only_durable = way.0.contains("away") && !kind.durable;
            // Control case: with full permissions the message must arrive, or the case would prove
            // nothing.
            assert_eq!(all, (String::new(), !only_new && !only_durable), "{} with the right", way.0);
            let denied = Rule { allow: false, action, filter: filter.clone() };
            let denying = Permissions { rules: vec![denied], otherwise: true };
            let (told, came) = play(*way, kind, denying, receiver);
            assert!(!came, "{}: the message came, durable: {}", way.0, kind.durable);
            if told.is_empty() { "-".to_owned() } else { told }
        });
        let _ = writeln!(text, "{:<50} | {}", way.0, told.join(" | "));
    }
    text
}

#[test]
fn no_way_leads_past_a_missing_right() {
    let publishing = table(&TO_PUBLISH, Action::Publish, "other");
    let receiving = table(&TO_RECEIVE, Action::Subscribe, "it");
    let head = "what a client is told: 3.1.1 clean | 3.1.1 durable | 5.0 clean | 5.0 durable\n";
    assert_snapshot!(format!(
        "{head}\nwithout the right to publish\n{publishing}\nwithout the right to receive\n{receiving}"
    ));
}
