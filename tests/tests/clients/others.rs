//! Interoperability with MQTT.js and the Eclipse Paho C client, in each protocol version that they support.

use std::path::Path;
use std::process::Command;
use tests::external_clients::{have_mqtt_js, node_js};
use tests::installed::are_installed;
use tests::{Process, TestBroker, run, succeed};

#[test]
fn mqtt_js_receives_a_publish_pipelined_after_its_subscribe() {
    if !have_mqtt_js() {
        return;
    }
    let broker = TestBroker::start();
    let (host, port) = (broker.address().ip().to_string(), broker.address().port().to_string());
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/mqttjs.js").display().to_string();
    for version in ["3", "4", "5"] {
        let finished = run(node_js().args([&script, &host, &port, version]));
        assert_eq!(finished.lines.last().map(String::as_str), Some("ok"), "version {version}: {finished:?}");
    }
}

#[test]
fn the_client_in_c_gets_its_messages_in_each_version() {
    if !are_installed(&["paho_cs_pub", "paho_cs_sub"]) {
        return;
    }
    let broker = TestBroker::start();
    let (host, port) = (broker.address().ip().to_string(), broker.address().port().to_string());
    for version in ["31", "311", "5"] {
        for qos in ["0", "1", "2"] {
            let topic = format!("c/{version}/{qos}");
            let client = |program: &str| {
                let mut command = Command::new(program);
                command.args(["-h", &host, "-p", &port, "-V", version, "-q", qos, "-t", &topic]);
                command.args(["-i", &format!("c{version}{qos}{}", &program[8..])]);
                command
            };
            succeed(client("paho_cs_pub").args(["-r", "-m", "kept"]));
            let mut subscriber = Process::start(&mut client("paho_cs_sub"));
            subscriber.expect_line("kept");
            succeed(client("paho_cs_pub").args(["-m", "live"]));
            subscriber.expect_line("live");
        }
    }
}
