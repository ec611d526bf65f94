//! Late readings and batches, in exports, plots and deletions.

use super::{await_copies, start};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};
use tests::external_clients::python_with_paho;
use tests::installed::{runs, skip};
use tests::sources::root;
use tests::{Client, quorate_binary, v3};

#[test]
fn summaries_and_plots_agree_with_pandas() {
    let Some(python) = python_with_paho().filter(|python| runs(python, &["-c", "import pandas"])) else {
        skip("pandas is missing");
        return;
    };
    let (nodes, seeds) =
        (start(1, "monitoring.listen = ['{http}']"), if cfg!(full_campaign) { "20" } else { "2" });
    let output = Command::new(python)
        .arg(root().join("tests/clients/summaries.py"))
        .args([quorate_binary().as_os_str(), nodes.path("1.toml").as_os_str()])
        .args([&nodes.http_address(1).to_string(), seeds])
        .output()
        .expect("Python runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_deletion_takes_the_readings_that_were_measured_in_its_period_and_had_arrived() {
    let nodes = start(3, "");
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let mut sensor = Client::when_available(nodes.address(1), &v3("sensor"));
    let mut publish =
        |hours: u64| sensor.publish("lab/a", &format!(r#"{{"ts":{},"age":{hours}}}"#, now_s - hours * 3_600));
    [0, 5, 3, 1].into_iter().for_each(&mut publish);
    let delete = "archive delete lab/a --since 4h --until 2h --yes --config 2.toml";
    nodes.run(&format!("{delete} --arrival-time")).assert_error(1, "no archived reading matches");
    assert!(nodes.succeed(delete).contains("deleted 1 reading of"));
    await_copies(&nodes, 1, 3, 3);

    publish(3);
    for node in [1, 2, 3] {
        let export = nodes.succeed(&format!("export --fields age --config {node}.toml"));
        assert_eq!(
            Vec::from_iter(export.lines().filter_map(|row| row.split(',').nth(2))),
            ["age", "5", "3", "1", "0"]
        );
    }
}
