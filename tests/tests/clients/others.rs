//! Interoperability with MQTT.js and the Eclipse Paho C client, in each protocol version that they support.

use std::path::Path;
use std::process::Command;
use tempfile::tempdir;
use tests::broker::Broker;
use tests::clients::LIMIT;
use tests::installed::{runs, skip};
use tests::process::Process;

/// The directory of Debian's Node modules.
const MODULES: &str = "/usr/share/nodejs";

#[test]
fn mqtt_js_receives_a_publish_pipelined_after_its_subscribe() {
    let node = |arguments: &[&str]| {
        let mut command = Command::new("node");
        command.env("NODE_PATH", MODULES).args(arguments);
        Process::start("node", &mut command).finish(LIMIT * 2)
    };
    if !runs("node", &["--version"]) || !node(&["-e", "require('mqtt')"]).status.success() {
        skip("MQTT.js is not installed");
        return;
    }
    let data = tempdir().expect("a temporary directory can be created");
    let broker = Broker::start(data.path());
    let (host, port) = (broker.address().ip().to_string(), broker.address().port().to_string());
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/mqttjs.js").display().to_string();
    for version in ["3", "4", "5"] {
        let finished = node(&[&script, &host, &port, version]);
        assert_eq!(finished.lines.last().map(String::as_str), Some("ok"), "version {version}: {finished:?}");
    }
}

#[test]
fn the_client_in_c_gets_its_messages_in_each_version() {
    if !["paho_cs_pub", "paho_cs_sub"].into_iter().all(|name| runs(name, &["--help"])) {
        skip("paho_cs_pub and paho_cs_sub are not installed");
        return;
    }
    let data = tempdir().expect("a temporary directory can be created");
    let broker = Broker::start(data.path());
    let (host, port) = (broker.address().ip().to_string(), broker.address().port().to_string());
    for version in ["31", "311", "5"] {
        for qos in ["0", "1", "2"] {
            let topic = format!("c/{version}/{qos}");
            let towards = |program: &str| {
                let mut command = Command::new(program);
                command.args(["-h", &host, "-p", &port, "-V", version, "-q", qos, "-t", &topic]);
                command.args(["-i", &format!("c{version}{qos}{}", &program[8..])]);
                command
            };
            let publish = |arguments: &[&str]| {
                let mut command = towards("paho_cs_pub");
                let finished = Process::start("paho_cs_pub", command.args(arguments)).finish(LIMIT);
                assert!(finished.status.success(), "{version} {qos}: {finished:?}");
            };
            publish(&["-r", "-m", "kept"]);
            let mut subscriber = Process::start("paho_cs_sub", &mut towards("paho_cs_sub"));
            for (text, arguments) in [("kept", None), ("live", Some(["-m", "live"]))] {
                arguments.iter().for_each(|arguments| publish(arguments));
                subscriber.expect(text, LIMIT, |line| (line == text).then_some(()));
            }
        }
    }
}
