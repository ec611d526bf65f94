//! Sessions and messages survive the move from `mosquitto.db`.
//!
//! Each file in `databases` was written by that version of mosquitto after [`populate`]. To add one,
//! put the version first in `PATH`, and run this module with `QUORATE_SAVE_DATABASE=FILE`.

use super::installation::{HASH, MosquittoInstallation, assert_has};
use super::{accept_bridge, connect, subscribe};
use broker_core::codec::Version::{V3, V5};
use broker_core::codec::packet::{
    PayloadFormat, Publish, PublishExtras, PublishProperties, SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS};
use broker_core::ids::PacketId;
use broker_core::internal::backup::mosquitto::{ConversionOptions, Database, write_backup};
use broker_core::time::WallTime;
use std::collections::BTreeMap;
use std::io::Cursor;
use std::net::SocketAddr;
use std::{env, fs};
use tests::installed::are_installed;
use tests::{PACKET_ID, ack, bind_loopback, qos1};

const CONF: &str = "LISTENER\nallow_anonymous true\npersistence true";
const WITH_USERS: &str = "LISTENER\npassword_file passwd\nacl_file acl\npersistence true";

/// The packet identifier of mosquitto's first delivery to a client.
const FIRST_ID: PacketId = PacketId::new(1).expect("the identifier is not 0");

fn saved(version: &str) -> Vec<u8> {
    fs::read(format!("{}/tests/mosquitto/databases/{version}.db", env!("CARGO_MANIFEST_DIR"))).expect(version)
}

fn exactly_once(payload: &str) -> Publish {
    Publish { qos: QoS::ExactlyOnce, ..qos1("lab/a", payload) }
}

/// Stores a retained message, two offline sessions with queued messages in different orders, and unfinished
/// QoS 2 exchanges.
fn populate(address: SocketAddr) {
    let [mut sensor, mut logger, mut display] =
        ["sensor", "logger", "display"].map(|id| connect(address, V3, id, None, true));
    assert!(sensor.offer(Publish { retain: true, ..qos1("/state", "retained") }));
    assert!(
        subscribe(&mut logger, "lab/#", QoS::ExactlyOnce)
            && subscribe(&mut display, "/state", QoS::AtLeastOnce)
            && subscribe(&mut display, "lab/+", QoS::AtLeastOnce)
    );
    display.ping();
    display.disconnect();
    assert!(sensor.offer(exactly_once("received")));
    sensor.release(PACKET_ID);
    assert_eq!(logger.next_message().payload, "received");
    logger.await_release(FIRST_ID);
    assert!(sensor.offer(qos1("lab/a", "in flight")));
    assert!(subscribe(&mut logger, "/state", QoS::AtLeastOnce));
    logger.ping();
    logger.disconnect();
    assert!(sensor.offer(qos1("lab/a", "queued")) && sensor.offer(exactly_once("unreleased")));
    sensor.disconnect();
}

fn import_and_verify(install: &MosquittoInstallation) {
    assert_has(&install.import(), &["sessions           3", "queued messages    9", "retained messages  1"]);
    let _node = install.start_quorate("mqtt");
    let [mut sensor, mut logger, mut display] =
        ["sensor", "logger", "display"].map(|id| connect(install.address, V3, id, None, true));
    assert_eq!([sensor.connack(), logger.connack(), display.connack()], [[1, 0]; 3]);
    assert!(sensor.offer(Publish { dup: true, ..exactly_once("unreleased") }));
    sensor.release(PACKET_ID);
    assert!(sensor.offer(qos1("/state", "new")));
    assert_eq!(logger.receive(), Packet::PubRel(ack(FIRST_ID)));
    logger.send(Packet::PubComp(ack(FIRST_ID)));
    for (client, payloads) in [
        (&mut logger, &["in flight", "retained", "queued", "unreleased", "new"][..]),
        (&mut display, &["retained", "received", "in flight", "queued", "unreleased", "new"]),
    ] {
        for payload in payloads {
            let message = client.next_message();
            assert_eq!((message.payload, message.retain), ((*payload).into(), *payload == "retained"));
        }
    }
    assert!(subscribe(&mut sensor, "#", QoS::AtMostOnce));
    assert_eq!(sensor.next_message().payload, "retained");
}

#[test]
fn clients_resume_their_queues_and_exchanges() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let install = MosquittoInstallation::new(CONF);
    let mosquitto = install.start_mosquitto();
    populate(install.address);
    mosquitto.stop();
    if let Some(path) = env::var_os("QUORATE_SAVE_DATABASE") {
        fs::copy(install.path("mosquitto.db"), path).expect("the file is writable");
    }
    import_and_verify(&install);
}

#[test]
fn the_databases_of_other_versions_hold_the_same() {
    for version in ["1.4.15", "1.5.9", "1.6.9", "2.0.20", "2.1.2"] {
        let install = MosquittoInstallation::new(CONF);
        install.write("mosquitto.db", saved(version));
        import_and_verify(&install);
    }
}

#[test]
fn a_bridge_completes_its_exchange_and_sends_its_queue() {
    let (listener, address) = bind_loopback();
    let install = MosquittoInstallation::new(&format!(
        "{CONF}\nconnection up\naddress {address}\nclientid edge\nlocal_clientid logger\ntry_private false\n\
         notifications false\ntopic # out 2 lab/ site/"
    ));
    install.write("mosquitto.db", saved("2.0.20"));
    assert_has(&install.import(), &["does not forward their topic: 1"]);
    let _node = install.start_quorate("mqtt");
    let mut remote = accept_bridge(listener);
    assert_eq!(remote.receive(), Packet::PubRel(ack(FIRST_ID)));
    remote.send(Packet::PubComp(ack(FIRST_ID)));
    for payload in ["in flight", "queued", "unreleased"] {
        let message = remote.next_message();
        assert_eq!((message.topic, message.payload), ("site/a".into(), payload.into()));
    }
}

#[test]
fn properties_options_owners_and_expiry_are_kept() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let install = MosquittoInstallation::new(WITH_USERS);
    install.write("passwd", format!("alice:{HASH}\nbob:{HASH}\n"));
    install.write("acl", "pattern #");
    let mosquitto = install.start_mosquitto();
    let log_in = |id, user| connect(install.address, V5, id, Some(user), id == "logger");
    let (mut logger, mut sensor) = (log_in("logger", "alice"), log_in("sensor", "bob"));
    let options = SubscriptionOptions {
        qos: QoS::AtLeastOnce,
        no_local: true,
        retain_as_published: true,
        ..Default::default()
    };
    assert_eq!(logger.subscribe_with(Some(7), &[("lab/#", options)]), [1]);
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
    assert!(sensor.offer(Publish { retain: true, properties: sent.clone(), ..qos1("lab/a", "21") }));
    assert!(sensor.offer(Publish { retain: true, ..qos1("door", "open") }));
    assert!(log_in("hall/1", "bob").offer(Publish { retain: true, ..qos1("hall/1", "on") }));
    mosquitto.stop();

    install.write("acl", "pattern lab/#\npattern %c");
    assert_has(&install.import(), &["retained messages  2", "(`check_retain_source`): 1, first \"door\""]);
    let _node = install.start_quorate("mqtt");
    assert!(log_in("logger", "bob").connack()[1] >= 0x80, "the session is alice's");
    let mut logger = log_in("logger", "alice");
    let received = logger.next_message().properties;
    let message_expiry_s = received.message_expiry_s;
    assert!(matches!(message_expiry_s, Some(3_000..=3_600)), "{received:?}");
    assert_eq!(received, PublishProperties { message_expiry_s, subscription_ids: vec![7], ..sent });
    assert!(logger.offer(qos1("lab/a", "own")));
    assert!(log_in("sensor", "bob").offer(Publish { retain: true, ..qos1("lab/a", "22") }));
    let next = logger.next_message();
    assert_eq!((next.payload, next.retain, next.properties.subscription_ids), ("22".into(), true, vec![7]));

    let database = Database::parse(fs::read(install.path("mosquitto.db")).expect("the file exists").into())
        .expect("it can be parsed");
    let counts_after = |hours: u64| {
        let now = WallTime::from_millis(real_runtime::wall_time().as_millis() + hours * 3_600_000);
        let options = ConversionOptions {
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
    let (install, intact) = (MosquittoInstallation::new(CONF), saved("2.0.20"));
    let changed = |at: usize, byte: u8| [&intact[..at], &[byte], &intact[at + 1..]].concat();
    for (bytes, expected) in [
        (Vec::new(), "is truncated"),
        (intact[..intact.len() - 1].to_vec(), "is truncated in the chunk at byte"),
        (b"SQLite format 3\0".to_vec(), "not a mosquitto database"),
        (changed(22, 7), "format version 7"),
        (changed(50, 9), "damaged at byte 47: a chunk has an unknown type"),
        (changed(71, 0xFF), "damaged at byte 47: a chunk is shorter"),
    ] {
        install.write("mosquitto.db", bytes);
        assert_has(&install.refusal(), &["mosquitto.conf:3: persistence: mosquitto.db: ", expected]);
    }
    assert_has(install.run("backup --verify mosquitto.db").error(1), &["is a mosquitto database"]);
    assert_has(
        &install.succeed("import-mosquitto mosquitto.conf --no-database --output a"),
        &["sessions           0"],
    );
    install.write("autosave", changed(39, 0));
    assert_has(
        &install.succeed("import-mosquitto mosquitto.conf --database autosave"),
        &["was still running"],
    );
}

#[test]
fn qos0_stays_queued_and_is_still_queued_after_the_import() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let install = MosquittoInstallation::new(&format!("{CONF}\nqueue_qos0_messages true"));
    let join = |id| connect(install.address, V3, id, None, id == "logger");
    let measure = |payload: &'static str| {
        let mut sensor = join("sensor");
        sensor.send(Packet::Publish(Publish::new("lab/a", payload)));
        assert!(sensor.offer(qos1("barrier", "")));
    };
    let mosquitto = install.start_mosquitto();
    let mut logger = join("logger");
    assert!(subscribe(&mut logger, "lab/#", QoS::AtLeastOnce));
    logger.disconnect();
    measure("before");
    mosquitto.stop();

    install.import();
    let _node = install.start_quorate("mqtt");
    measure("after");
    let mut logger = join("logger");
    assert_eq!([(); 2].map(|()| logger.next_message().payload), ["before", "after"]);
}
