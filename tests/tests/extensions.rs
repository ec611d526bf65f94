//! The example crate of `docs/guide/extending.md`, in the simulator and on real processes.

use std::collections::BTreeSet;
use std::path::Path;
use tests::external_clients::have_mosquitto;
use tests::{Client, Cluster, FinishedProcess, Process, Workdir, poll_until, qos1, v5};

fn chaos() -> Workdir {
    Workdir::with_binary(Path::new(env!("CARGO_BIN_EXE_rendezvous-chaos")))
}

fn cluster(architecture: &str) -> Cluster {
    let options = format!("architecture = '{architecture}'");
    let mut cluster =
        Cluster::builder(3).shards(2).config("[log]\nlevel = 'debug'\n").cluster_options(&options).build();
    cluster.install(Path::new(env!("CARGO_BIN_EXE_rendezvous-broker")));
    cluster.start_all();
    cluster
}

fn assert_echo(run: &FinishedProcess) {
    assert!(run.status.code() == Some(1) && run.stdout.contains("NoEcho"), "{}{}", run.stdout, run.stderr);
}

#[test]
fn the_registered_architectures_keep_the_invariants() {
    chaos().succeed("run --architecture rendezvous --seeds 20");
    chaos().succeed("run --architecture grid --seeds 20");
    chaos().succeed("run --architecture broadcast-groups --seeds 20");
    chaos().succeed("run --architecture lowest-leads --seeds 4");
}

#[test]
fn the_registered_invariant_finds_the_seeded_bug_and_its_shrunk_files_replay() {
    let dir = chaos();
    assert_echo(&dir.run("shrink rendezvous-echo/resubscribe 1 --out echo"));
    assert_echo(&dir.run("replay echo/run.json"));
    let campaign = dir.run("run --architecture rendezvous-echo --until-failure").stdout;
    for command in ["replay", "shrink"] {
        assert!(campaign.contains(&format!("rendezvous-chaos {command} rendezvous-echo/")), "{campaign}");
    }
    assert_echo(&dir.run("replay echo/run.toml"));
    dir.replace("echo/run.toml", "\"rendezvous-echo\"", "\"rendezvous\"");
    dir.succeed("replay echo/run.toml");
}

#[test]
fn the_registered_architectures_appear_in_a_sweep() {
    let dir = chaos();
    dir.write("lab.toml", include_str!("../../chaos-scenarios/rendezvous/lab.toml"));
    dir.succeed("compare lab.toml --vary architecture=rendezvous,lowest-leads --seeds 1 --csv out.csv");
    let rows = dir.read("out.csv");
    assert!(rows.contains("rendezvous") && rows.contains("lowest-leads"), "{rows}");
}

/// A folder with the report's experiment on locality, as `locality.toml`.
fn cities() -> Workdir {
    let dir = chaos();
    dir.write("locality.toml", include_str!("../../docs/report/experiments/locality.toml"));
    dir.write("cities.csv", include_str!("../../docs/report/experiments/cities.csv"));
    dir
}

/// The values of a column. No cell from there on may contain a comma.
fn column(csv: &str, name: &str) -> Vec<f64> {
    let from_end =
        csv.lines().next().and_then(|header| header.rsplit(',').position(|it| it == name)).expect(name);
    csv.lines()
        .skip(1)
        .map(|row| row.rsplit(',').nth(from_end).and_then(|it| it.parse().ok()).expect(row))
        .collect()
}

#[test]
fn the_routers_deliver_each_message_once_with_any_parameter() {
    let dir = cities();
    let common = "compare locality.toml --vary locality=0 --vary seconds=3 --seeds 1 --csv out.csv";
    for varied in [
        "architecture=grid --vary parameters.width=1,3,4,7",
        "architecture=broadcast-groups --vary parameters.threshold_ms=0,10,100",
    ] {
        dir.succeed(&format!("{common} --vary {varied}"));
        let runs = dir.read("out.csv");
        for name in ["lost_percent", "duplicated_or_reordered_percent"] {
            assert!(column(&runs, name).iter().all(|percent| *percent == 0.0), "{runs}");
        }
        assert!(
            column(&runs, "link_data_kb_per_s").is_sorted_by(|less, more| less < more),
            "larger groups flood more: {runs}"
        );
    }
}

#[test]
fn real_routers_cause_the_predicted_traffic() {
    let dir = cities();
    dir.succeed(&format!(
        "compare locality.toml --vary locality=0 --vary seconds=4 --vary architecture=grid,broadcast-groups --seeds 1 \
         --csv out.csv --map map.svg --on process --quorate {}",
        env!("CARGO_BIN_EXE_rendezvous-broker")
    ));
    let runs = dir.read("out.csv");
    assert_eq!(column(&runs, "lost_percent"), [0.0; 4], "{runs}");
    let [simulated, real, ..] = column(&runs, "link_data_kb_per_s")[..] else { panic!("{runs}") };
    assert!((0.8..1.25).contains(&(simulated / real)), "{runs}");
    assert!(dir.read("map.svg").contains("grid, locality = 0, seconds = 4, real"));
}

#[test]
fn three_rendezvous_nodes_serve_mosquitto_sub() {
    if !have_mosquitto() {
        return;
    }
    let (mut cluster, dir) = (cluster("rendezvous"), Workdir::new());
    // Retained messages arrive even if they precede the subscription.
    let topics: BTreeSet<String> = (0..12).map(|number| format!("lab/{number}")).collect();
    let address = cluster.address(3);
    let line = format!("-h {} -p {} -t lab/# -F %t -C {}", address.ip(), address.port(), topics.len());
    let subscriber = Process::start(&mut dir.program("mosquitto_sub", &line));
    let messages = topics.iter().map(|topic| {
        let mut message = qos1(topic, "21.5");
        message.retain = true;
        message
    });
    let mut publisher = Client::connect(cluster.address(1), v5("sensor"));
    publisher.publish_batches(1, messages).expect("the connection is open");
    let received = subscriber.finish().assert_success().stdout;
    assert_eq!(received.lines().map(str::to_owned).collect::<BTreeSet<_>>(), topics);
    drop(publisher);
    cluster.stop_all();
}

#[test]
fn the_placement_policy_chooses_the_leaders_of_real_nodes() {
    let mut cluster = cluster("lowest-leads");
    let leaders = || (0..12).map(|number| cluster.leader_of(&format!("lab/{number}"))).collect::<Vec<u8>>();
    poll_until(leaders, |leaders| leaders.iter().all(|leader| *leader == 1));
    cluster.stop_all();
}

/// In this run, a session ends that has subscribed to both `#` and `$share/g/#`.
#[test]
fn retained_messages_are_forwarded_after_a_peer_withdraws_the_wildcard_twice() {
    chaos().succeed("replay reference/rendezvous 94");
}
