//! The import skips only the invalid items of `mosquitto.db`, and every imported session can be resumed.

use super::connect;
use super::installation::{HASH, MosquittoInstallation, assert_has};
use broker_core::codec::Version::V5;
use broker_core::internal::backup::mosquitto::MAGIC;
use std::fs;
use tests::qos1;

/// Builds a database of format 6.
struct DatabaseBuilder(Vec<u8>);

impl DatabaseBuilder {
    fn new() -> Self {
        let mut database = DatabaseBuilder([MAGIC, &[0; 4], &6_u32.to_be_bytes()].concat());
        database.chunk(1, &[&99_u64.to_le_bytes(), &[1, 8]]);
        database
    }

    fn chunk(&mut self, kind: u32, parts: &[&[u8]]) -> &mut Self {
        let body = parts.concat();
        self.0.extend([&kind.to_be_bytes(), &(body.len() as u32).to_be_bytes(), &body[..]].concat());
        self
    }

    /// Adds a retained QoS 1 message with the payload `x`.
    fn message(&mut self, id: u64, topic: &[u8], properties: &[u8]) -> &mut Self {
        let (id, size) = (id.to_le_bytes(), 1_u32.to_be_bytes());
        self.chunk(
            2,
            &[&id, &[0; 8], &size, &[0; 6], &length(topic), &[0, 0, 1, 1], topic, b"x", properties],
        );
        self.chunk(4, &[&id])
    }

    fn session(&mut self, id: &[u8], user: &[u8]) -> &mut Self {
        self.chunk(6, &[&[0; 8], &[0xFF; 4], &[0; 2], &length(id), &[0; 2], &length(user), id, user])
    }

    fn subscription(&mut self, id: &[u8], filter: &[u8]) -> &mut Self {
        self.chunk(5, &[&[0; 4], &length(id), &length(filter), &[1, 0], id, filter])
    }

    fn queued(&mut self, id: &[u8], message: u64) -> &mut Self {
        self.chunk(3, &[&message.to_le_bytes(), &[0, 1], &length(id), &[1, 11, 0, 1], id])
    }
}

fn length(text: &[u8]) -> [u8; 2] {
    (text.len() as u16).to_be_bytes()
}

#[test]
fn an_invalid_value_costs_only_itself() {
    let install = MosquittoInstallation::new("LISTENER\nallow_anonymous true\npersistence true");
    let mut database = DatabaseBuilder::new();
    // A Response Topic with a wildcard, a Content Type, a second Content Type, and an unknown property.
    let properties = b"\x0E\x08\0\x01#\x03\0\x01t\x03\0\x01u\x7F\0";
    database.message(1, b"odd", properties).message(2, b"a/+", b"").message(3, b"\xFF", b"");
    database.message(1, b"twin", b"").session(b"\xFF", b"").session(b"c", b"\0\xFF");
    database.queued(b"c", 1).queued(b"c", 2).queued(b"gone", 1);
    database.subscription(b"c", b"a#").subscription(b"\xFF", b"a").subscription(b"c", b"b");
    install.write("mosquitto.db", &database.0);
    let report = install.import();
    assert_has(
        &report,
        &[
            "retained messages  1",
            "MQTT 5.0 properties: 1, first \"odd\"",
            "identifier is invalid: 3, first \"a/+\"",
            "Sessions left out because their identifier is invalid: 1",
            "their state is invalid: 1, first \"gone\"",
            "filter or QoS is invalid: 2, first \"c\"",
        ],
    );
    assert!(!report.contains("missing from the file"), "{report}");
    let _node = install.start_quorate("mqtt");
    let mut client = connect(install.address, V5, "c", None, true);
    let received = client.next_message();
    let extras = received.properties.extras.expect("the Content Type");
    assert_eq!(
        (received.topic, extras.response_topic, extras.content_type),
        ("odd".into(), None, Some("t".into()))
    );
    assert!(client.offer(qos1("b", "new")));
    assert_eq!(client.next_message().payload, "new");
}

#[test]
fn every_imported_session_can_be_resumed() {
    let install = MosquittoInstallation::new(
        "LISTENER\npassword_file passwd\nacl_file acl\nclientid_prefixes c\npersistence true",
    );
    install.write("passwd", format!("alice:{HASH}\nbob:{HASH}\n"));
    install.write("acl", "pattern %c/#");
    let mut database = DatabaseBuilder::new();
    database.session(b"c1", b"alice").session(b"c2", b"removed").session(b"c+", b"alice");
    database.session(b"other", b"alice").session(b"c/3", b"alice").session(&[b'c'; 300], b"alice");
    database.subscription(b"c1", &[b'/'; 5_000]);
    install.write("mosquitto.db", &database.0);
    let (report, config) = install.import_with("");
    assert_has(
        &report,
        &[
            "sessions           4",
            "cannot log in: 1, first \"c2\"",
            "into a pattern: 1, first \"c+\"",
            "`clientid_prefixes`: 1, first \"other\"",
            "their client's name: 1, first \"c/3\"",
        ],
    );
    assert_has(
        &config,
        &["client_id_bytes_max = 600", "topic_bytes_max = 10000", "topic_levels_max = 10002"],
    );
    let _node = install.start_quorate("mqtt");
    assert!(connect(install.address, V5, "c1", Some("bob"), true).connack()[1] >= 0x80);
    for (id, user) in [("c1", "alice"), ("c2", "bob"), ("c/3", "alice")] {
        assert_eq!(connect(install.address, V5, id, Some(user), true).connack(), [1, 0], "{id}");
    }
}

#[test]
fn sizes_are_checked_before_memory_is_allocated() {
    let install = MosquittoInstallation::new("persistence true");
    let mut database = DatabaseBuilder::new();
    database.0.extend([0, 0, 0, 2, 0xFF, 0xFF, 0xFF, 0xFF]);
    install.write("mosquitto.db", &database.0);
    assert_has(&install.refusal(), &["is truncated"]);
    install.write("mosquitto.db", &DatabaseBuilder::new().0);
    let file =
        fs::File::options().write(true).open(install.path("mosquitto.db")).expect("the file is writable");
    file.set_len(4 << 30).expect("a sparse file");
    assert_has(&install.refusal(), &["a chunk has an unknown type"]);
    let finished = install.run("import-mosquitto mosquitto.conf --database-mib-max 1");
    assert_has(finished.error(1), &["the limit of 1 MiB", "--database-mib-max"]);
}
