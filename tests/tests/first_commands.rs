//! The commands that a newcomer tries first: their defaults, their advice, and `quorate add-sensor`.

use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use tests::external_clients::python_with_paho;
use tests::{Cluster, Process, Workdir, eventually, free_hosts, run};

#[test]
fn common_mistakes_get_advice() {
    let dir = Workdir::new();
    dir.succeed("prepare lab 192.0.2.1 192.0.2.2 192.0.2.3");
    for (line, advice) in [
        ("status", "quorate members --wide"),
        ("start", "quorate serve --config FILE"),
        ("serve node.toml", "quorate serve --config node.toml"),
        ("members --config lab/connection.toml", "pass it with --connection"),
        ("users list --config lab/connection.toml", "pass it with --connection"),
        ("prepare 192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4", "the first argument is a directory"),
        ("deploy pi@one pi@two pi@three", "the first argument is a directory"),
        ("deploy one two three", "after the directory (one)"),
        ("deploy typo one --restore a.backup", "typo is not the directory of a cluster"),
        ("upgrade nowhere", "is not the directory of `quorate deploy`"),
        ("configure lab log.levle=debug", "no such option"),
        ("configure lab log.level=degub", "invalid value 'log.level=degub'"),
        ("deploy lab one --restore lab", "lab is a directory"),
        ("renew nowhere", "is not the directory of `quorate deploy`"),
        ("passwd --stdin alice passwords", "the file comes first"),
        ("add-sensor lab", "name the sensor"),
        ("add-sensor lab a/b", "letters, digits"),
        ("add-sensor lab lab", "all topics under lab/"),
    ] {
        dir.run(line).assert_error(2, advice);
    }
    assert_eq!(fs::read_dir(dir.root()).unwrap().count(), 1, "a refused command has written a file");
}

#[test]
fn commands_find_the_configuration_beside_them_but_serve_only_warns() {
    let nodes = Cluster::builder(1).start();
    fs::copy(nodes.path("1.toml"), nodes.path("quorate.toml")).unwrap();
    assert!(nodes.succeed("check --config quorate.toml").contains("A node can start"));
    let version = nodes.succeed("--version");
    let member = &nodes.json("members")["members"][0];
    assert_eq!(member["commit"].as_str(), version.split(['(', ')']).nth(1));
    assert!(nodes.succeed("members --wide").contains("serving"));
    nodes.succeed("publish lab/a 1");
    nodes.start("serve --listen 127.0.0.1:0 --data other").expect_log("./quorate.toml is ignored");
}

#[test]
fn an_added_sensor_gets_a_rule_and_its_readings_reach_the_archive() {
    let (Some(python), dir) = (python_with_paho(), Workdir::new()) else { return };
    dir.write("rules.toml", "acl = [{ access = 'deny', action = 'all', filter = 'lab/secret/#' }]");
    dir.prepare("--architecture centralized --acl rules.toml", &free_hosts::<1>());
    let mut node = dir.start_in("lab/node-1", "serve --config quorate.toml");
    node.address_of("mqtts");
    // An earlier run was interrupted while it wrote its first file.
    dir.create_dir("freezer");
    dir.write("freezer/.sensor.json.123", "{");
    let output = dir.succeed("add-sensor lab freezer");
    assert!(!dir.path("freezer/.sensor.json.123").exists());
    assert!(output.contains("added a rule") && output.contains("quorate archive add"), "{output}");
    assert_eq!(dir.path("freezer/sensor.json").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    dir.run("add-sensor lab secret").assert_error(1, "denies lab/secret/reading");
    dir.run("add-sensor lab freezer --folder elsewhere").assert_error(1, "the user freezer exists");
    dir.run("add-sensor lab oven --folder freezer").assert_error(1, "is not the folder of oven");

    // A repeated command keeps the password and the user's changes.
    dir.replace("freezer/sensor.json", "{", r#"{"interval_s": 0.1,"#);
    let settings = || serde_json::from_str::<Value>(&dir.read("freezer/sensor.json")).unwrap();
    let before = settings();
    assert!(!dir.succeed("add-sensor lab freezer").contains("added"));
    assert_eq!(settings(), before);

    // In the cluster's directory, commands use its connection file.
    let in_lab = |line: &str| run(dir.command(line).current_dir(dir.path("lab"))).assert_success().stdout;
    in_lab("archive add lab/#");

    // These are the states after an interruption before the rule, before the user, and before the programs.
    for steps in 1..=3 {
        in_lab(&format!("acl remove {steps} --yes"));
        if steps >= 2 {
            in_lab("users remove freezer --yes");
        }
        if steps == 3 {
            dir.remove("freezer/paho_sensor.py");
        }
        assert_eq!(dir.succeed("add-sensor lab freezer").contains("added the user"), steps >= 2);
        assert_eq!((&settings(), in_lab("acl list").matches("lab/freezer/#").count()), (&before, 1));
    }
    let _sensor = Process::start(&mut dir.program(python, "freezer/paho_sensor.py"));
    eventually(|| in_lab("export").contains("lab/freezer/reading"));

    dir.write("freezer/sensor.json", "{");
    dir.run("add-sensor lab freezer").assert_error(1, "sensor.json is not valid JSON");
}
