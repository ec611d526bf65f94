//! A bridge to a broker that closes the connection on a large message.

use super::nodes::{Nodes, eventually};
use crate::support::{Client, Running, free_address, quorate};
use serde_json::Value;

#[test]
fn an_operator_sees_and_resends_a_message_that_blocked_the_bridge() {
    let files = Nodes::start(0);
    let start = |name: &str, text: String| {
        files.write(&format!("{name}.toml"), format!("data = '{name}'\n{text}"));
        let arguments = ["serve", "--config", &format!("{name}.toml")];
        let mut process = Running::start(quorate().args(arguments).current_dir(files.folder.path()));
        (process.address(), process)
    };
    let far = free_address();
    let (_, strict) = start("far", format!("listen = ['{far}']\n[limits]\npacket_bytes_max = 1024\n"));
    let bridge =
        format!("name = 'up'\naddress = '{far}'\nprotocol = '3.1.1'\nout = ['lab/#']\nbackoff_min_ms = 20");
    let (near, mut node) = start("near", format!("listen = ['127.0.0.1:0']\n[[bridge]]\n{bridge}\n"));
    let retained = |name: &str, topic: &str| {
        let shown = files.run(&format!("retained show {topic} --json --config {name}.toml")).stdout;
        serde_json::from_str::<Value>(&shown).unwrap_or_default()["text"].take()
    };
    eventually(|| retained("near", "$SYS/broker/connection/up/state"), |state| state == "1");
    let (mut logger, _) = Client::connect(far, "logger", false, None);
    logger.subscribe("lab/#");

    let (mut sensor, _) = Client::connect(near, "sensor", true, None);
    let picture = format!("\u{1b}[2J{}", "x".repeat(2_000));
    sensor.publish("lab/picture", &picture, true);
    sensor.publish("lab/temperature", "21.5", false);
    assert_eq!(logger.message("lab/temperature"), "21.5");
    node.log_line("bridge_messages_set_aside");
    let run = |line: &str| files.succeed(&format!("bridges {line} --config near.toml"));
    let list = run("set-aside up");
    assert!(list.contains("lab/picture") && list.contains("closes the connection"), "{list}");
    assert!(!list.contains('\u{1b}'), "{list:?}");
    files.run("bridges discard up --config near.toml").sentence(2);
    assert!(files.run("bridges resend up 1 --config near.toml").sentence(1).contains("has this ID"));

    strict.kill();
    let _generous = start("far", format!("listen = ['{far}']\n"));
    assert_eq!(run("resend up"), "queued 1 message\n");
    eventually(|| retained("far", "lab/picture"), |text| *text == picture);
    assert!(!run("set-aside up").contains("lab/picture"));
}
