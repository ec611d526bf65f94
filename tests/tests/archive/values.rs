//! Tests the rules for the values of readings.

use super::start;
use serde_json::{Value, json};
use tests::{Client, Cluster, http, v5};

fn publish(nodes: &Cluster, node: u8, topic: &str, payload: &str) {
    Client::when_available(nodes.address(node), &v5("sensor")).publish(topic, payload);
}

#[test]
fn a_new_rule_shows_the_last_values_and_its_mistakes() {
    let nodes = start(1, "monitoring.listen = ['{http}']");
    publish(&nodes, 1, "lab/1/freezer", r#"{"celsius":-80.5,"volts":3}"#);
    publish(&nodes, 1, "lab/2/freezer", r#"{"celsius":-61}"#);
    let topics = |line: &str| nodes.run(&format!("topics {line} --config 1.toml"));
    let shows = |line: &str, expected: &[&str]| {
        let output = topics(line).assert_success().stdout;
        let words = Vec::from_iter(output.split_whitespace()).join(" ");
        assert!(expected.iter().all(|text| words.contains(text)), "{output}");
    };
    topics("watch hall/# --above 1").assert_error(1, "quorate archive add 'hall/#'");
    topics("watch lab/# --above warm").assert_error(2, "a limit must be a finite number");
    topics("watch lab/# --above 2 --below 8").assert_error(2, "must not exceed");
    shows("watch lab/+/freezer --field c --above -70", &["their fields are: celsius, volts", "--after"]);
    shows("watch lab/+/door --is OPEN", &["no archived topic matches", "no alert destination"]);
    shows(
        "watch lab/+/freezer --field celsius --above -70 --for 5m --after 1h",
        &["lab/2/freezer -61", "out of range lab/1/freezer -80.5", "for a pause of 1 h"],
    );
    shows(
        "watched",
        &["filter after topics silent lab/+/freezer 1 h", "lab/+/freezer celsius above -70 5 min"],
    );
    let plot = http::get(nodes.http_address(1), "/api/v1/archive/plot?topic=lab/1/freezer&field=celsius");
    let plot: Value = serde_json::from_str(&plot).expect("a plot");
    assert_eq!(plot["limits"], json!([{ "value": -70.0, "label": "above -70" }]));

    publish(&nodes, 1, "lab/1/door", "CLOSED");
    publish(&nodes, 1, "lab/1/leak", "0");
    shows("watch lab/1/door --is OPNE", &["check the spelling of OPNE"]);
    shows("watch lab/+/leak --above 0 --except lab/old/leak", &["use `--is 1`"]);
    shows("watch lab/+/leak --is 1", &["the rule no longer excludes lab/old/leak"]);
    topics("unwatch lab/1/leak").assert_error(1, "--except");

    shows("unwatch lab/+/freezer --field c", &["removed the rule for lab/+/freezer: c above -70"]);
    topics("unwatch lab/+/freezer --field c").assert_error(1, "no value rule");
    shows("unwatch lab/+/freezer", &["celsius above -70", "removed the silence rule"]);
    let removal = nodes.succeed("archive --config 1.toml remove lab/#");
    assert!(removal.contains("lab/+/door: OPEN now checks nothing"), "{removal}");
}

#[cfg(full_campaign)]
#[test]
fn an_open_door_alerts_across_a_restart_and_a_stale_holder_does_not_revive_the_alert() {
    use rustix::process::Signal;
    use std::time::Duration;

    let webhook = http::MockServer::start(|_| (200, String::new()));
    let mut nodes =
        start(3, &format!("monitoring.listen = ['{{http}}']\nalerts.webhook = '{}/'", webhook.url()));
    let next = |timeout_s| {
        let deadline = std::time::Instant::now() + Duration::from_secs(timeout_s);
        let receive =
            || webhook.requests.recv_timeout(deadline.duration_since(std::time::Instant::now())).ok();
        std::iter::from_fn(receive).map(|it| it.json()).find(|body| body["alert"] == "value_out_of_range")
    };
    publish(&nodes, 1, "lab/door", "OPEN");
    nodes.succeed("topics watch lab/door --is open --for 20s --config 2.toml");
    nodes.kill_all();
    nodes.start_all();
    let fired = next(80).expect("the alert fires");
    assert_eq!(json!([fired["about"], fired["state"]]), json!(["lab/door: open", "active"]));
    assert!(fired["text"].as_str().is_some_and(|text| text.contains("the value is \"OPEN\"")), "{fired}");
    assert!(fired["link"].as_str().is_some_and(|link| link.contains("#history?topic=lab/door")), "{fired}");

    let frozen = nodes.process(3).pid();
    tests::send_signal(frozen, Signal::STOP);
    publish(&nodes, 1, "lab/door", "CLOSED");
    while next(90).expect("the alert is resolved")["state"] == "active" {}
    tests::send_signal(frozen, Signal::CONT);
    while let Some(body) = next(30) {
        assert_eq!(body["state"], "over", "{body}");
    }
    let history = nodes.succeed("alerts history --config 1.toml");
    assert!(
        history.contains("lab/door") && !history.contains("OPEN"),
        "the history has no payloads: {history}"
    );
}
