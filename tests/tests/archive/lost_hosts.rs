//! 100 reference sensors on a secured cluster whose disks lose their unsynced writes. Between power cuts, each
//! machine in turn is destroyed and replaced. pandas then reads the export of each node.

use broker_core::internal::base::rng::Rng;
use quorate_process::{Cluster, DiskModel};
use serde_json::Value;
use std::fs;
use std::time::Duration;
use tests::external_clients::python_with_paho;
use tests::sources::root;
use tests::{Process, Workdir, binary_under_test, free_hosts, number_from_env, poll_within, succeed};

const SENSORS: u64 = 100;
const ADMIN: &str = "--connection lab/connection.toml";
const RULES: &str = "[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = 'lab/%u/#'\n\
                     [[acl]]\nuser = 'sensor-0'\naccess = 'allow'\naction = 'subscribe'\nfilter = 'lab/#'\n";
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "ci/power-cuts runs it: it needs root"]
fn no_reading_is_missing_after_each_machine_was_replaced() {
    let (dir, hosts) = (Workdir::new(), free_hosts::<3>());
    let mut rng = Rng::from_seed(number_from_env("QUORATE_POWER_CUT_SEED", 1));
    dir.write("rules.toml", RULES);
    let mut nodes = Cluster::new(&binary_under_test(), dir.root()).unwrap();
    nodes.prepare("lab", "--acl rules.toml", &hosts).unwrap();
    nodes.iter_mut().for_each(|node| node.add_disk(DiskModel::SD_CARD).unwrap());
    start(&mut nodes);
    dir.succeed(&format!("archive {ADMIN} add lab/+/reading --keep 365d"));
    dir.write(
        "users.csv",
        (0..SENSORS).fold("user\n".to_owned(), |text, number| format!("{text}sensor-{number}\n")),
    );
    dir.succeed(&format!("users {ADMIN} import users.csv --yes"));
    let python = |script: &str, arguments: String| {
        let mut command = dir.program(python_with_paho().expect("ci/install has run"), "-B");
        command.arg(root().join("tests/sensors").join(script)).args(arguments.split(' '));
        command
    };
    let brokers = hosts.map(|host| format!("{host}:8883")).join(" ");
    let fleet = Process::start(&mut python(
        "fleet.py",
        format!("users-passwords.csv lab/certs/ca.crt sent.json {brokers}"),
    ));

    for node in 0..3 {
        await_recording(&dir);
        nodes.cut_power(&[0, 1, 2], &mut || rng.chance(1, 2)).unwrap();
        start(&mut nodes);
        await_recording(&dir);

        nodes.cut_power(&[node], &mut || false).unwrap();
        for entry in fs::read_dir(nodes[node].data_dir()).unwrap().map(|entry| entry.unwrap().path()) {
            fs::remove_dir_all(&entry).or_else(|_| fs::remove_file(&entry)).unwrap();
        }
        succeed(
            &mut nodes[node]
                .subcommand(&format!("join --config quorate.toml --replace {} --no-serve", node + 1)),
        );
        start(&mut nodes);
        // This cut comes while the new member fetches its replicas and the history.
        nodes.cut_power(&[0, 1, 2], &mut || rng.chance(1, 2)).unwrap();
        start(&mut nodes);
        dir.succeed(&format!("members {ADMIN} --wait"));
    }
    await_recording(&dir);
    fleet.stop();
    let urls = hosts.map(|host| format!("http://{host}:9883")).join(" ");
    print!(
        "{}",
        succeed(&mut python("check_archive.py", format!("users-passwords.csv sent.json {urls}"))).stdout
    );
}

fn start(nodes: &mut Cluster) {
    nodes.start_all().unwrap();
    nodes.wait_until_ready().unwrap();
}

/// Waits until three copies are complete, and have several new readings for each sensor.
fn await_recording(dir: &Workdir) {
    let status = || {
        serde_json::from_str::<Value>(&dir.run(&format!("archive {ADMIN} --json")).stdout).unwrap_or_default()
    };
    let readings = |status: &Value| {
        let copies = status["copies"].as_array().into_iter().flatten().map(|copy| &copy["status"]);
        let counts = Vec::from_iter(
            copies.filter(|it| it["problem"].is_null()).filter_map(|it| it["readings"].as_u64()),
        );
        counts.iter().copied().min().filter(|_| counts.len() == 3)
    };
    let first = readings(&poll_within(RECOVERY_TIMEOUT, status, |status| readings(status).is_some()));
    poll_within(RECOVERY_TIMEOUT, status, |status| readings(status) > first.map(|first| first + 5 * SENSORS));
}
