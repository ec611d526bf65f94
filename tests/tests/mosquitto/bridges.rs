//! An imported bridge forwards the same topics with the same QoS, or the report says otherwise.

use super::installation::{MosquittoInstallation, assert_has};
use super::{accept_bridge, connect};
use broker_core::codec::QoS::{AtLeastOnce, AtMostOnce};
use broker_core::codec::Version::V3;
use broker_core::codec::packet::Publish;
use tests::{bind_loopback, qos1};

#[test]
fn overlapping_topics_keep_their_prefixes_and_the_highest_qos() {
    let (listener, address) = bind_loopback();
    let install = MosquittoInstallation::new(&format!(
        "LISTENER\nallow_anonymous true\nconnection up\naddress {address}\nnotifications_local_only true\n\
         topic lab/# out 0\ntopic lab/alarm/# out 1\ntopic door/# out 0 lab/ north/\ntopic +/+/fault out 1\n\
         topic \"a b/#\" out 1"
    ));
    assert_has(&install.import(), &[":7: topic: it overlaps another line"]);
    let _node = install.start_quorate("mqtt");
    let mut remote = accept_bridge(listener);
    let mut sensor = connect(install.address, V3, "sensor", None, false);
    // The first message is retained, so it is forwarded even if the bridge has not subscribed yet.
    let first = Publish { retain: true, ..qos1("a b/c", "x") };
    for (sent, topic, qos) in [
        (first, "a b/c", AtLeastOnce),
        (qos1("lab/alarm/fire", "x"), "lab/alarm/fire", AtLeastOnce),
        (qos1("lab/door/front", "x"), "north/door/front", AtMostOnce),
        (qos1("lab/door/fault", "x"), "north/door/fault", AtLeastOnce),
        (qos1("lab/light", "x"), "lab/light", AtMostOnce),
    ] {
        assert!(sensor.offer(sent));
        let received = remote.take_message();
        assert_eq!((&*received.topic, received.qos), (topic, qos));
    }
}

#[test]
fn a_clean_local_session_is_reported_with_its_consequence() {
    for (options, expected) in [
        ("cleansession true", Some(":4: cleansession: ")),
        ("local_cleansession true", Some(":4: local_cleansession: ")),
        ("cleansession true\nlocal_cleansession false", None),
    ] {
        let report = MosquittoInstallation::new(&format!(
            "connection up\naddress localhost\ntopic # out 1\n{options}"
        ))
        .import();
        let note = report.lines().find(|line| line.contains("delivers them late"));
        assert_eq!(note.is_some(), expected.is_some(), "{report}");
        assert_has(note.unwrap_or_default(), expected.as_slice());
    }
}

#[test]
fn notifications_become_the_local_and_the_remote_status_topic() {
    for (options, local, remote) in [
        ("", None, Some("$SYS/broker/connection/edge/state")),
        ("notifications_local_only true", None, None),
        ("notification_topic up/state", Some("up/state"), Some("up/state")),
        ("notification_topic up/state\nnotifications_local_only true", Some("up/state"), None),
        ("notification_topic up/state\nnotifications false", Some(""), None),
    ] {
        let install = MosquittoInstallation::new(&format!(
            "connection up\naddress localhost\nclientid edge\ntopic #\n{options}"
        ));
        let config: toml::Table = install.import_with("").1.parse().expect("valid TOML");
        let topic = |key: &str| config["bridge"][0].get(key).and_then(toml::Value::as_str);
        assert_eq!((topic("local_status_topic"), topic("status_topic")), (local, remote), "{options}");
    }
}

#[test]
fn queued_and_upgraded_qos0_are_imported() {
    let install = MosquittoInstallation::new(
        "queue_qos0_messages true\nupgrade_outgoing_qos true\n\
         connection up\naddress localhost\ntopic # out 1",
    );
    let config: toml::Table = install.import_with("").1.parse().expect("valid TOML");
    for option in ["queue_qos0", "upgrade_qos0"] {
        assert_eq!(config["messages"][option], toml::Value::from(vec!["#"]), "{option}");
    }
}
