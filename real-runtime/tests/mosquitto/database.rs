//! Sessions and messages survive the move from `mosquitto.db`.
//!
//! Each file in `databases` was written by that version of mosquitto after [`populate`]. To add one,
//! put the version first in `PATH`, and run this module with `QUORATE_SAVE_DATABASE=FILE`.

use super::client::{Client, PUBCOMP, PUBREC, PUBREL, message};
use super::lab::{HASH, Lab, assert_has, is_installed, stop};
use broker_core::codec::QoS;
use broker_core::codec::Version::{V3, V5};
use broker_core::codec::packet::{PayloadFormat, Publish, PublishExtras, PublishProperties};
use broker_core::internal::backup::mosquitto::{Database, Options, write_backup};
use broker_core::time::WallTime;
use std::collections::BTreeMap;
use std::io::Cursor;
use std::net::{SocketAddr, TcpListener};
use std::{env, fs};

const CONF: &str = "LISTENER\nallow_anonymous true\npersistence true";
const WITH_USERS: &str = "LISTENER\npassword_file passwd\nacl_file acl\npersistence true";

fn saved(version: &str) -> Vec<u8> {
    fs::read(format!("{}/tests/mosquitto/databases/{version}.db", env!("CARGO_MANIFEST_DIR"))).expect(version)
}

fn exactly_once(payload: &str) -> Publish {
    Publish { qos: QoS::ExactlyOnce, ..message("lab/a", payload) }
}

/// Leaves a retained message, two queues in different orders, and open QoS 2 exchanges.
fn populate(address: SocketAddr) {
    let [mut sensor, mut logger, mut display] =
        ["sensor", "logger", "display"].map(|id| Client::connect(address, V3, id, None, true));
    assert!(sensor.publish(Publish { retain: true, ..message("/state", "retained") }));
    assert!(logger.subscribe("lab/#", 2) && display.subscribe("/state", 1) && display.subscribe("lab/+", 1));
    display.ping();
    display.disconnect();
    assert!(sensor.publish(exactly_once("received")));
    sensor.release();
    assert_eq!(logger.receive().payload, "received");
    logger.send(PUBREC, &[&[0, 1]]);
    logger.answer(PUBREL);
    assert!(sensor.publish(message("lab/a", "in flight")));
    assert!(logger.subscribe("/state", 1));
    logger.ping();
    logger.disconnect();
    assert!(sensor.publish(message("lab/a", "queued")) && sensor.publish(exactly_once("unreleased")));
    sensor.disconnect();
}

fn import_and_verify(lab: &Lab) {
    assert_has(&lab.import(), &["sessions           3", "queued messages    9", "retained messages  1"]);
    let _node = lab.start_quorate("mqtt");
    let [mut sensor, mut logger, mut display] =
        ["sensor", "logger", "display"].map(|id| Client::connect(lab.address, V3, id, None, true));
    assert_eq!([sensor.connack, logger.connack, display.connack], [[1, 0]; 3]);
    assert!(sensor.publish(Publish { dup: true, ..exactly_once("unreleased") }));
    sensor.release();
    assert!(sensor.publish(message("/state", "new")));
    assert_eq!(logger.answer(PUBREL)[..], [0, 1]);
    logger.send(PUBCOMP, &[&[0, 1]]);
    for (client, payloads) in [
        (&mut logger, &["in flight", "retained", "queued", "unreleased", "new"][..]),
        (&mut display, &["retained", "received", "in flight", "queued", "unreleased", "new"]),
    ] {
        for payload in payloads {
            let message = client.receive();
            assert_eq!((message.payload, message.retain), ((*payload).into(), *payload == "retained"));
        }
    }
    assert!(sensor.subscribe("#", 0));
    assert_eq!(sensor.receive().payload, "retained");
}

#[test]
fn clients_resume_their_queues_and_exchanges() {
    if !is_installed("mosquitto") {
        return;
    }
    let lab = Lab::new(CONF);
    let mosquitto = lab.start_mosquitto();
    populate(lab.address);
    stop(mosquitto);
    if let Some(path) = env::var_os("QUORATE_SAVE_DATABASE") {
        fs::copy(lab.path("mosquitto.db"), path).expect("writable");
    }
    import_and_verify(&lab);
}

#[test]
fn the_databases_of_other_versions_hold_the_same() {
    for version in ["1.4.15", "1.5.9", "1.6.9", "2.0.20", "2.1.2"] {
        let lab = Lab::new(CONF);
        lab.write("mosquitto.db", saved(version));
        import_and_verify(&lab);
    }
}

#[test]
fn a_bridge_completes_its_exchange_and_sends_its_queue() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let lab = Lab::new(&format!(
        "{CONF}\nconnection up\naddress {}\nclientid edge\nlocal_clientid logger\ntry_private false\n\
         notifications false\ntopic # out 2 lab/ site/",
        listener.local_addr().expect("bound")
    ));
    lab.write("mosquitto.db", saved("2.0.20"));
    assert_has(&lab.import(), &["does not forward their topic: 1"]);
    let _node = lab.start_quorate("mqtt");
    let mut remote = Client::accept(listener);
    assert_eq!(remote.answer(PUBREL)[..], [0, 1]);
    remote.send(PUBCOMP, &[&[0, 1]]);
    for payload in ["in flight", "queued", "unreleased"] {
        let message = remote.receive();
        assert_eq!((message.topic, message.payload), ("site/a".into(), payload.into()));
    }
}

#[test]
fn properties_options_owners_and_expiry_are_kept() {
    if !is_installed("mosquitto") {
        return;
    }
    let lab = Lab::new(WITH_USERS);
    lab.write("passwd", format!("alice:{HASH}\nbob:{HASH}\n"));
    lab.write("acl", "pattern #");
    let mosquitto = lab.start_mosquitto();
    let connect = |id, user| Client::connect(lab.address, V5, id, Some(user), id == "logger");
    let (mut logger, mut sensor) = (connect("logger", "alice"), connect("sensor", "bob"));
    assert!(logger.subscribe("lab/#", 0b1101), "QoS 1, No Local and Retain As Published");
    logger.disconnect();
    let extras = PublishExtras {
        response_topic: Some("reply".into()),
        correlation_data: Some(vec![0, 255].into()),
        content_type: Some("text/plain".into()),
    };
    let sent = PublishProperties {
        payload_format: Some(PayloadFormat::Utf8),
        message_expiry_s: Some(3_600),
        user: vec![("unit".into(), "°C".into())],
        extras: extras.boxed(),
        ..PublishProperties::default()
    };
    assert!(sensor.publish(Publish { retain: true, properties: sent.clone(), ..message("lab/a", "21") }));
    assert!(sensor.publish(Publish { retain: true, ..message("door", "open") }));
    assert!(connect("hall/1", "bob").publish(Publish { retain: true, ..message("hall/1", "on") }));
    stop(mosquitto);

    lab.write("acl", "pattern lab/#\npattern %c");
    assert_has(&lab.import(), &["retained messages  2", "(`check_retain_source`): 1, first \"door\""]);
    let _node = lab.start_quorate("mqtt");
    assert!(connect("logger", "bob").connack[1] >= 0x80, "the session is alice's");
    let mut logger = connect("logger", "alice");
    let received = logger.receive().properties;
    let message_expiry_s = received.message_expiry_s;
    assert!(matches!(message_expiry_s, Some(3_000..=3_600)), "{received:?}");
    assert_eq!(received, PublishProperties { message_expiry_s, subscription_ids: vec![7], ..sent });
    assert!(logger.publish(message("lab/a", "own")));
    assert!(connect("sensor", "bob").publish(Publish { retain: true, ..message("lab/a", "22") }));
    let next = logger.receive();
    assert_eq!((next.payload, next.retain, next.properties.subscription_ids), ("22".into(), true, vec![7]));

    let database =
        Database::parse(fs::read(lab.path("mosquitto.db")).expect("saved").into()).expect("intact");
    let counts_after = |hours: u64| {
        let now = WallTime::from_millis(real_runtime::wall_time().as_millis() + hours * 3_600_000);
        let options = Options {
            id: 1,
            now,
            bridges: &BTreeMap::new(),
            keeps_owners: true,
            may_publish: &mut |_, _, _| true,
        };
        let counts = write_backup(&database, options, Cursor::new(Vec::new())).expect("in memory").counts;
        (counts.sessions, counts.queued, counts.retained)
    };
    assert_eq!([0, 2, 24].map(counts_after), [(1, 1, 3), (1, 0, 2), (0, 0, 2)]);
}

#[test]
fn damaged_and_stale_files_are_reported() {
    let (lab, intact) = (Lab::new(CONF), saved("2.0.20"));
    let changed = |at: usize, byte: u8| [&intact[..at], &[byte], &intact[at + 1..]].concat();
    for (bytes, expected) in [
        (Vec::new(), "is truncated"),
        (intact[..intact.len() - 1].to_vec(), "is truncated in the chunk at byte"),
        (b"SQLite format 3\0".to_vec(), "not a mosquitto database"),
        (changed(22, 7), "format version 7"),
        (changed(50, 9), "damaged at byte 47: a chunk has an unknown type"),
        (changed(71, 0xFF), "damaged at byte 47: a chunk is shorter"),
    ] {
        lab.write("mosquitto.db", bytes);
        assert_has(&lab.refusal(), &["mosquitto.conf:3: persistence: mosquitto.db: ", expected]);
    }
    assert_has(lab.quorate("backup --verify mosquitto.db").sentence(1), &["is a mosquitto database"]);
    assert_has(
        &lab.succeed("import-mosquitto mosquitto.conf --no-database --output a"),
        &["sessions           0"],
    );
    lab.write("autosave", changed(39, 0));
    assert_has(&lab.succeed("import-mosquitto mosquitto.conf --database autosave"), &["was still running"]);
}
