//! Site files without a geography.

use super::tests::{measured, plan, simulate};
use crate::study::deployment::Deployment;
use crate::study::experiment::{Metric, RunSample, RunTally};

const SMALL: &str = r#"
name = "small"
about = "Sensors and two programs."
nodes = 3
duration = "20s"

[[clients]]
name = "sensor"
count = 30
publish = "floor/{n/10}/{n}"
every = "2s"

[[clients]]
name = "store"
count = 2
subscribe = ["floor/#"]

[[clients]]
name = "worker"
count = 3
subscribe = ["$share/workers/floor/1/+"]
"#;

fn sample(axes: &[&str]) -> RunSample {
    simulate(&plan(SMALL, axes).expect("the file is valid").points[0], 0).sample
}

fn tally(axes: &[&str]) -> RunTally {
    let experiment = plan(SMALL, axes).expect("the file is valid").points[0].experiment(0);
    RunTally::of(&experiment, &experiment.run().expect("the run ends"))
}

#[test]
fn both_names_of_a_key_give_the_same_site() {
    let parse = |text: &str| Deployment::parse(text).expect(text);
    let former = "nodes = 1\nseconds = 60\nfault = 'node-lost'\n[[clients]]\nname = 'a'\ncount = 1\npublish = 'a'\n\
                  every_s = 0.5\nbytes = 2048\nkeep_alive_s = 120\nsubscribe = ['b']\nsession = 'kept'";
    let current = "nodes = 1\nduration = '1min'\nfault = 'permanent-failure'\n[[clients]]\nname = 'a'\npublish = 'a'\n\
                   every = '500ms'\npayload = '2KiB'\nkeep_alive = '2min'\nsubscribe = 'b'\nsession = 'durable'";
    assert_eq!(parse(former), parse(current));
    for (text, axis) in [(former, "clients.a.every=2s"), (current, "clients.a.every_s=2")] {
        let point = plan(text, &[axis]).expect(axis).points.remove(0);
        assert_eq!(point.site().expect("it is a site file").deployment.clients[0].every_s, 2.0);
    }
}

#[test]
fn every_message_reaches_all_subscribers() {
    for name in ["architecture=centralized", "architecture=ownership", "architecture=routes"] {
        let tally = tally(&[name]);
        // Each of 30 sensors publishes about 10 messages. Both `store` clients get all, and the workers share
        // a third copy.
        assert!((270..330).contains(&tally.accepted), "{name}: {}", tally.accepted);
        assert_eq!(
            (tally.sample()[&Metric::LostPercent], tally.duplicated, tally.reordered),
            (0.0, 0, 0),
            "{name}"
        );
        let each = tally.delivered as f64 / tally.accepted as f64;
        assert!((2.3..2.4).contains(&each), "{name}: {each}");
    }
}

#[test]
fn short_runs_publish_at_the_described_rate() {
    for every_s in [5, 10, 60] {
        let every = format!("clients.sensor.every={every_s}s");
        let published = tally(&["nodes=1", "warm_up=0s", "clients.sensor.count=300", &every]).accepted as f64;
        // On average, a client connects after the first of the 20 seconds.
        let expected = 300.0 * 19.0 / f64::from(every_s);
        assert!((published / expected - 1.0).abs() < 0.06, "{published} instead of {expected}");
    }
}

#[test]
fn clients_of_a_node_that_loses_power_find_another_one() {
    let axes = ["duration=60s", "fault=power-loss", "clients.sensor.keep_alive=2s"];
    let first = sample(&axes);
    assert!(first[&Metric::LostPercent] == 0.0 && first[&Metric::ReconnectMs] > 0.0, "{first:?}");
    assert_eq!(sample(&axes), first, "the same seed gives the same figures");
}

#[test]
fn a_deployment_can_be_larger_or_smaller() {
    let deployment = Deployment::parse(SMALL).expect("sound");
    let counts = |clients: u64| -> Vec<u64> {
        deployment.with_clients(clients).expect("few").clients.iter().map(|kind| kind.count).collect()
    };
    assert_eq!(counts(3_500), [3_000, 200, 300]);
    assert_eq!(counts(5), [4, 1, 1], "each group keeps one client");
    assert!(deployment.with_clients(1_000_000).expect_err("too many").contains("200000"));
}

#[test]
fn oversized_deployment_is_rejected() {
    let busy = SMALL.replace("count = 30", "count = 3000").replace("\"2s\"", "'1ms'");
    let error = Deployment::parse(&busy).expect_err("60 million messages");
    assert!(error.contains("60000000 messages, and at most 2000000"), "{error}");
}

#[test]
fn a_wrong_file_is_refused_with_a_reason() {
    let wrong = [
        ("\"20s\"", "'0s'", "seconds = 0 is not between 1 and 3600"),
        ("nodes = 3", "nodes = 3\ncolour = 1", "unknown field `colour`"),
        ("nodes = 3", "fault = \"flood\"\nnodes = 3", "unknown variant `flood`"),
        ("nodes = 3", "nodes = 3\ntargets.loss = 1", "unknown field `loss`"),
        ("nodes = 3", "nodes = 3\ntargets.loss_percent = 101", "in [targets], loss_percent = 101 is not"),
        ("nodes = 3", "nodes = 3\ntargets.delay_s = nan", "delay_s = NaN is not above 0"),
        ("nodes = 3", "nodes = 1\ntargets.failures = ['site-cut']", "needs two sites"),
        ("every = \"2s\"", "", "in the [[clients]] 'sensor', `every` is missing"),
        ("\"2s\"", "'2 apples'", "is not a duration"),
        ("count = 30", "count = 30\nqos = 3", "qos = 3 is invalid; use 0, 1 or 2"),
        ("\"2s\"", "'100us'", "a pause of 0.0001 s is not"),
        ("floor/{n/10}/{n}", "floor/#", "is not a valid topic"),
        ("\"floor/#\"", "\"floor/#/x\"", "invalid topic filter"),
        ("\"store\"", "\"sensor\"", "two [[clients]] have the name 'sensor'"),
        ("count = 30", "count = 30\nconnected = [[5, 10], [1, 10]]", "connected is not"),
    ];
    for (from, to, why) in wrong {
        let error = Deployment::parse(&SMALL.replace(from, to)).expect_err(to);
        assert!(error.contains(why), "{to}: {error}");
    }
    assert!(plan(&format!("\u{feff}{}", SMALL.replace('\n', "\r\n")), &[]).is_ok());
}

#[test]
fn copies_for_several_members_of_a_shared_subscription_are_duplicates() {
    let flooded = tally(&["architecture=flooding"]);
    // The two `store` clients receive every message. All other deliveries go to the shared subscription, and
    // each is duplicated at the two other nodes.
    assert_eq!(flooded.duplicated, 2 * (flooded.delivered - 2 * flooded.accepted));
    assert!(flooded.duplicated > 40);
    let overlapping = "clients.worker.subscribe=['$share/workers/floor/1/+', 'floor/#']";
    assert_eq!(tally(&["architecture=centralized", overlapping]).duplicated, 0);
}

#[test]
fn readings_after_the_loss_of_the_only_node_are_never_accepted() {
    // The node is lost after 40 % of the run.
    let sample = sample(&["nodes=1", "fault=permanent-failure", "clients.sensor.every=100ms"]);
    assert!((59.0..62.0).contains(&sample[&Metric::UnacceptedPercent]), "{sample:?}");
    assert!((11.8..12.4).contains(&sample[&Metric::UnacceptedS]), "{sample:?}");
}

#[test]
fn qos_0_loss_is_not_acknowledged_loss() {
    let sample = sample(&["fault=permanent-failure", "clients.store.qos=0", "clients.store.count=3"]);
    assert!(sample[&Metric::LostPercent] == 0.0 && sample[&Metric::LostQos0Percent] > 5.0, "{sample:?}");
}

#[test]
fn a_site_that_is_cut_off_keeps_working_only_with_its_own_cluster() {
    let [bridged, stretched] = ["architecture=bridged", "architecture=ownership"]
        .map(|name| sample(&[name, "fault=site-cut", "apart_ms=40", "clients.store.count=3"]));
    assert!(bridged[&Metric::LocalP99Ms] < 20.0 && bridged[&Metric::P99Ms] > 3_000.0, "{bridged:?}");
    assert!(
        stretched[&Metric::LocalP50Ms] > 80.0 && stretched[&Metric::LocalP99Ms] > 3_000.0,
        "{stretched:?}"
    );
    assert_eq!([bridged[&Metric::LostPercent], stretched[&Metric::LostPercent]], [0.0; 2]);
}

#[test]
fn one_address_for_all_clients_loads_one_node() {
    let peaks = measured(SMALL, &["connect_to=nearest,first"], Metric::PeakPacketsPerS);
    assert!(peaks[1] > 1.5 * peaks[0], "{peaks:?}");
}

#[test]
fn a_deployment_that_exceeds_the_memory_is_refused_with_its_cause() {
    let estimate = |axes: &[&[&str]]| {
        let axes = [axes.concat(), vec!["architecture=centralized"]].concat();
        plan(SMALL, &axes).and_then(|plan| plan.points[0].run_bytes(1e9))
    };
    let large = ["clients.sensor.count=5000", "clients.store.count=5000"];
    assert!(estimate(&[&large, &["clients.store.subscribe=floor/+/{n}"]]).is_ok());
    assert!(estimate(&[&large, &["clients.store.subscribe=$share/all/floor/#"]]).is_ok());
    let refused: [(&[&str], _); 4] = [
        (&large, "deliveries"),
        (&["clients.sensor.every=1s", "clients.sensor.payload=1MB"], "deliveries"),
        (&[large[0], "duration=1h", "clients.sensor.every=999s", "clients.sensor.keep_alive=1s"], "pings"),
        (&["clients.sensor.count=40000"], "clients"),
    ];
    for (axes, cause) in refused {
        let error = estimate(&[axes]).expect_err(cause);
        assert!(error.contains(&format!("its {cause} would not fit in the")), "{error}");
    }
}
