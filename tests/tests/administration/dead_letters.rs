//! A bridge to a broker that closes the connection on a large message.

use serde_json::Value;
use tests::{Client, ConnectExt as _, Workdir, free_address, poll_until, v3};

#[test]
fn an_operator_sees_and_resends_a_message_that_blocked_the_bridge() {
    let dir = Workdir::new();
    let start = |name: &str, text: String| {
        dir.write(&format!("{name}.toml"), format!("data = '{name}'\n{text}"));
        let mut process = dir.start(&format!("serve --config {name}.toml"));
        (process.address(), process)
    };
    let far = free_address();
    let (_, strict) = start("far", format!("listen = ['{far}']\n[limits]\npacket_bytes_max = 1024\n"));
    let bridge =
        format!("name = 'up'\naddress = '{far}'\nprotocol = '3.1.1'\nout = ['lab/#']\nbackoff_min_ms = 20");
    let (near, mut node) = start("near", format!("listen = ['127.0.0.1:0']\n[[bridge]]\n{bridge}\n"));
    let retained = |name: &str, topic: &str| {
        let shown = dir.run(&format!("retained show {topic} --json --config {name}.toml")).stdout;
        serde_json::from_str::<Value>(&shown).unwrap_or_default()["text"].take()
    };
    poll_until(|| retained("near", "$SYS/broker/connection/up/state"), |state| state == "1");
    let sessions = dir.succeed("sessions list --search $bridge/up --config near.toml");
    assert!(sessions.contains("connected to node 1"), "{sessions}");
    let mut logger = Client::connect(far, v3("logger").durable());
    logger.subscribe("lab/#");

    dir.succeed("archive add lab/# --config near.toml");
    let mut sensor = Client::connect(near, v3("sensor"));
    let picture = format!("\u{1b}[2J{}", "x".repeat(2_000));
    sensor.publish_retained("lab/picture", &picture);
    sensor.publish("lab/temperature", "21.5");
    assert_eq!(logger.next_payload("lab/temperature"), "21.5");
    node.expect_log("bridge_dead_letters");
    let run = |line: &str| dir.succeed(&format!("bridges {line} --config near.toml"));
    let list = run("dead-letters up");
    assert!(list.contains("lab/picture") && list.contains("closes the connection"), "{list}");
    assert!(!list.contains('\u{1b}'), "{list:?}");
    let deleted = dir.succeed("archive delete lab/picture --yes --config near.toml");
    assert!(deleted.contains("1 of 1 dead letter of \"up\"\n    quorate bridges discard up\n"), "{deleted}");
    dir.run("bridges discard up --config near.toml").error(2);
    dir.run("bridges resend up 1 --config near.toml").assert_error(1, "has this ID");

    strict.kill();
    let _generous = start("far", format!("listen = ['{far}']\n"));
    assert_eq!(run("resend up"), "queued 1 message\n");
    poll_until(|| retained("far", "lab/picture"), |text| *text == picture);
    assert!(!run("dead-letters up").contains("lab/picture"));
}
