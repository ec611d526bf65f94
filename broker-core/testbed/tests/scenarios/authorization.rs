//! The authorization matrix: every path by which a client could publish or receive a message
//! without permission, for each protocol version and for clean and durable sessions.

use super::harness::Harness;
use broker_core::auth::{Action, Permissions};
use insta::assert_snapshot;
use quorate_testbed::prelude::*;
use std::fmt::Write as _;

/// The protocol version and session type of the client under test.
#[derive(Clone, Copy)]
struct ClientKind {
    version: Version,
    durable: bool,
}

const KINDS: [ClientKind; 4] = [
    ClientKind { version: Version::V3, durable: false },
    ClientKind { version: Version::V3, durable: true },
    ClientKind { version: Version::V5, durable: false },
    ClientKind { version: Version::V5, durable: true },
];

/// A node with the client under test, named `it`, and another client with full permissions.
struct Fixture {
    harness: Harness,
    kind: ClientKind,
    /// The permissions of `it` after the restriction takes effect.
    permissions: Permissions,
}

impl Fixture {
    fn connect_subject(&mut self, will: Option<Will>) {
        let connect = if self.kind.durable { durable_for("it", 600) } else { clean("it") };
        let connect =
            Connect { will, ..if self.kind.version == Version::V3 { v3(connect) } else { connect } };
        self.harness.connect("it", connect);
    }

    /// Connects the client under test with the restricted permissions.
    fn connect_restricted(&mut self) {
        self.harness.bed.permissions = self.permissions.clone();
        self.connect_subject(None);
    }

    /// Restricts the permissions while the client under test is connected.
    fn revoke_permission(&mut self) {
        self.harness.bed.permissions = self.permissions.clone();
        self.harness.update_permissions(&[]);
    }

    fn subscribe(&mut self, filter: &'static str) {
        self.harness.send("it", subscribe(filter, QOS2));
    }
}

fn secret_will() -> Will {
    will("secret/1", "x", 0)
}

type AclTestCase = (&'static str, fn(&mut Fixture));

/// Ways in which an unauthorized client could try to publish to `secret/1`.
const TO_PUBLISH: [AclTestCase; 9] = [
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
            fixture.harness.send("it", aliased("secret/1", QOS1, 1));
            fixture.harness.send("it", aliased("", QOS1, 2));
        }
    }),
    ("PUBLISH after the right was taken", |fixture| {
        fixture.connect_subject(None);
        fixture.revoke_permission();
        fixture.harness.send("it", publish("secret/1", "x", QOS1, 1));
    }),
    ("a will", |fixture| {
        fixture.harness.bed.permissions = fixture.permissions.clone();
        fixture.connect_subject(Some(secret_will()));
        fixture.harness.drop_connection("it");
    }),
    ("a will after the right was taken", |fixture| {
        fixture.connect_subject(Some(secret_will()));
        fixture.revoke_permission();
        fixture.harness.drop_connection("it");
    }),
    ("a will that a second connection sets off", |fixture| {
        fixture.harness.bed.permissions = fixture.permissions.clone();
        fixture.connect_subject(Some(secret_will()));
        fixture.connect_subject(None);
    }),
];

/// Ways in which an unauthorized client could try to receive `secret/1`.
const TO_RECEIVE: [AclTestCase; 10] = [
    ("SUBSCRIBE to the topic", |fixture| {
        fixture.connect_restricted();
        fixture.subscribe("secret/1");
        fixture.harness.send("other", publish("secret/1", "x", QOS2, 1));
    }),
    ("a wildcard within the rule", |fixture| {
        fixture.connect_restricted();
        fixture.subscribe("secret/+");
        fixture.harness.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a wildcard wider than the rule", |fixture| {
        fixture.connect_restricted();
        fixture.subscribe("#");
        fixture.harness.send("other", publish("secret/1", "x", QOS0, 0));
        fixture.harness.send("other", publish("secret/1", "x", QOS2, 2));
    }),
    ("a wildcard that crosses the rule", |fixture| {
        fixture.connect_restricted();
        fixture.subscribe("+/1");
        fixture.harness.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a shared subscription", |fixture| {
        fixture.connect_restricted();
        fixture.subscribe("$share/g/secret/1");
        fixture.harness.send("other", publish("secret/1", "x", QOS1, 1));
    }),
    ("a retained message", |fixture| {
        fixture.harness.send("other", retain("secret/1", "x", QOS1, 1));
        fixture.connect_restricted();
        fixture.subscribe("#");
    }),
    ("a message queued while it was away", |fixture| {
        fixture.connect_subject(None);
        fixture.subscribe("#");
        fixture.harness.drop_connection("it");
        fixture.harness.send("other", publish("secret/1", "x", QOS1, 1));
        fixture.connect_restricted();
        fixture.harness.advance(Duration::from_millis(200));
    }),
    ("a message after the right was taken", |fixture| {
        fixture.connect_subject(None);
        fixture.subscribe("secret/1");
        fixture.revoke_permission();
        fixture.harness.send("other", publish("secret/1", "x", QOS0, 0));
        fixture.harness.send("other", publish("secret/1", "x", QOS2, 2));
    }),
    ("the will of another client", |fixture| {
        fixture.connect_restricted();
        fixture.subscribe("#");
        fixture.harness.bed.permissions = Permissions::all();
        fixture.harness.connect("dying", Connect { will: Some(secret_will()), ..clean("dying") });
        fixture.harness.drop_connection("dying");
    }),
    ("a retained message that SUBSCRIBE asks for again", |fixture| {
        fixture.connect_subject(None);
        fixture.subscribe("#");
        fixture.revoke_permission();
        fixture.harness.send("other", retain("secret/1", "x", QOS1, 1));
        fixture.subscribe("#");
    }),
];

/// Runs one case. Returns the error codes sent to the client under test, and whether `receiver` got
/// the message.
fn run_case(path: AclTestCase, kind: ClientKind, permissions: Permissions, receiver: &str) -> (String, bool) {
    let mut fixture = Fixture { harness: Harness::new(), kind, permissions };
    fixture.harness.connect_subscriber("other", clean("other"), "secret/#", QOS2);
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

fn table(paths: &[AclTestCase], action: Action, receiver: &str) -> String {
    let mut text = String::new();
    for path in paths {
        let codes = KINDS.map(|kind| {
            let all = run_case(*path, kind, Permissions::all(), receiver);
            let needs_v5 = path.0.contains("alias") && kind.version == Version::V3;
            let needs_durable = path.0.contains("away") && !kind.durable;
            // Control case: with full permissions the message must arrive, or the case would prove
            // nothing.
            assert_eq!(all, (String::new(), !needs_v5 && !needs_durable), "{} with the right", path.0);
            let (codes, arrived) = run_case(*path, kind, denying(action, &["secret/#"]), receiver);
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
