use super::{
    ComparisonOptions, ComparisonResults, Deployment, DeploymentCase, ResultRow, simulate, simulate_once,
};
use crate::study::experiment::{ComparedArchitecture, Metric, calibrated_costs};
use std::collections::BTreeMap;

const SMALL: &str = r#"
name = "small"
about = "Sensors and two programs."
nodes = 3
seconds = 20

[[clients]]
name = "sensor"
count = 30
publish = "floor/{n/10}/{n}"
every_s = 2

[[clients]]
name = "store"
count = 2
subscribe = ["floor/#"]

[[clients]]
name = "worker"
count = 3
subscribe = ["$share/workers/floor/1/+"]
"#;

/// `SMALL`, but all clients have subscribed before the first message.
fn with_late_sensors() -> String {
    SMALL.replace("every_s = 2", "every_s = 2\nconnected = [[2, 0], [2.5, 100]]")
}

fn run(text: &str, name: &str) -> ResultRow {
    let deployment = Deployment::parse(text).expect("sound");
    simulate_once(&[deployment], &[name]).remove(0)
}

/// The comparison in a result file that has only `rows`.
fn stored(rows: &[ResultRow]) -> ComparisonResults {
    serde_json::from_str(&serde_json::to_string(rows).expect("rows serialize")).expect("the file is valid")
}

#[test]
fn a_file_with_the_former_keys_is_the_same_deployment() {
    let parse = |fault, session| {
        Deployment::parse(&format!("{fault} = 'crash'\n{SMALL}\nsession = '{session}'")).expect("it is valid")
    };
    assert_eq!(parse("trouble", "kept"), parse("fault", "durable"));
}

#[test]
fn every_message_reaches_all_subscribers() {
    for name in ["centralized", "ownership", "routes"] {
        let ResultRow { clients, figures, .. } = run(&with_late_sensors(), name);
        // Each of 30 sensors publishes about 9 messages. Both `store` clients get all, and the workers share
        // a third copy.
        assert_eq!(clients, 35);
        assert!((240..330).contains(&figures.published), "{name}: {figures:?}");
        assert_eq!((figures.lost, figures.doubled, figures.late), (0, 0, 0), "{name}: {figures:?}");
        let each = figures.delivered as f64 / figures.published as f64;

        assert!((2.3..2.4).contains(&each), "{name}: {figures:?}");
        assert!(figures.latency_ms.p50 > 0.0 && figures.packets_per_s > 5, "{name}: {figures:?}");
    }
}

#[test]
fn short_runs_publish_at_the_described_rate() {
    for every_s in [5, 10, 60] {
        let text = SMALL.replace("count = 30", "count = 300");
        let text = text.replace("every_s = 2", &format!("every_s = {every_s}"));
        // On average, a client connects after the first of the 20 seconds.
        let expected = 300.0 * 19.0 / f64::from(every_s);
        let published = run(&text, "centralized").figures.published as f64;
        assert!((published / expected - 1.0).abs() < 0.06, "{published} instead of {expected}");
    }
}

#[test]
fn clients_of_a_node_that_loses_power_find_another_one() {
    let faulty_node = SMALL
        .replace("seconds = 20", "seconds = 60\nfault = \"crash\"")
        .replace("every_s = 2", "every_s = 2\nkeep_alive_s = 2");
    let ResultRow { figures, .. } = run(&faulty_node, "ownership");
    assert_eq!(figures.lost, 0, "{figures:?}");
    assert!(figures.away_ms.p50 > 0.0, "{figures:?}");
    assert_eq!(run(&faulty_node, "ownership").figures, figures, "the same seed gives the same figures");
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
    let busy = SMALL.replace("count = 30", "count = 3000").replace("every_s = 2", "every_s = 0.001");
    let error = Deployment::parse(&busy).expect_err("60 million messages");
    assert!(error.contains("60000000 messages, and at most 2000000"), "{error}");
}

#[test]
fn a_wrong_file_is_refused_with_a_reason() {
    let wrong = [
        ("seconds = 20", "seconds = 0", "seconds = 0 is not between 1 and 3600"),
        ("nodes = 3", "nodes = 3\ncolour = 1", "unknown field `colour`"),
        ("nodes = 3", "fault = \"flood\"\nnodes = 3", "unknown variant `flood`"),
        ("nodes = 3", "nodes = 3\ntargets.loss = 1", "unknown field `loss`"),
        ("nodes = 3", "nodes = 3\ntargets.loss_percent = 101", "in [targets], loss_percent = 101 is not"),
        ("nodes = 3", "nodes = 3\ntargets.delay_s = nan", "delay_s = NaN is not above 0"),
        ("nodes = 3", "nodes = 1\ntargets.failures = ['site-cut']", "needs two sites"),
        ("every_s = 2", "", "in the [[clients]] 'sensor', every_s is missing"),
        ("every_s = 2", "every_s = 2\nqos = 3", "qos = 3 is invalid; use 0, 1 or 2"),
        ("every_s = 2\n", "every_s = 0.0001\n", "every_s = 0.0001 is not"),
        ("floor/{n/10}/{n}", "floor/#", "is not a valid topic"),
        ("\"floor/#\"", "\"floor/#/x\"", "invalid topic filter"),
        ("\"store\"", "\"sensor\"", "two [[clients]] have the name 'sensor'"),
        ("every_s = 2", "every_s = 2\nconnected = [[5, 10], [1, 10]]", "connected is not"),
    ];
    for (from, to, why) in wrong {
        let error = Deployment::parse(&SMALL.replace(from, to)).expect_err(to);
        assert!(error.contains(why), "{to}: {error}");
    }
    assert!(Deployment::parse(&format!("\u{feff}{}", SMALL.replace('\n', "\r\n"))).is_ok());
}

#[test]
fn a_plot_has_a_line_for_each_architecture() {
    let deployment = Deployment::parse(SMALL).expect("sound");
    let sizes = [35, 70].map(|clients| deployment.with_clients(clients).expect("few"));
    let rows = simulate_once(&sizes, &["centralized", "routes"]);
    let svg = stored(&rows).plot().expect("two sizes");
    // The centralized architecture has no traffic between nodes, so one of the six lines has no points.
    assert_eq!((svg.matches("<polyline").count(), svg.matches("points=\"\"").count()), (6, 1), "{svg}");
    assert!(stored(&rows[..1]).plot().expect_err("one size").contains("--clients 1000,10000"));
}

#[test]
fn charts_have_a_column_for_each_deployment() {
    let tables = stored(&[run(SMALL, "centralized")]).tables();
    let charts: Vec<_> = tables.into_iter().map(|table| table.into_chart()).collect();
    assert!(charts.iter().all(|chart| chart.cases == ["small, 35 clients"]));
    assert_eq!(charts[0].figures, [("centralized", vec![Some(0.0)])]);
}

fn means(text: &str, name: &str) -> BTreeMap<Metric, f64> {
    let deployment = Deployment::parse(text).expect("the file is valid");
    let case = DeploymentCase::new(
        &deployment,
        ComparedArchitecture::named(name).expect("the name is known"),
        calibrated_costs(),
    );
    let row = simulate(&[case], 0, 1, 1, &mut || {}).expect("the run ends").remove(0);
    row.estimates.into_iter().map(|(metric, estimate)| (metric, estimate.mean)).collect()
}

fn with(options: &str) -> String {
    format!("{options}\n{SMALL}")
}

#[test]
fn copies_for_several_members_of_a_shared_subscription_are_duplicates() {
    let figures = run(&with_late_sensors(), "flooding").figures;
    // The two `store` clients receive every message. All other deliveries go to the shared subscription, and
    // each is duplicated at the two other nodes.
    assert_eq!(figures.doubled, 2 * (figures.delivered - 2 * figures.published));
    assert!(figures.doubled > 40, "{figures:?}");
    let overlapping = SMALL.replace("floor/1/+\"]", "floor/1/+\", \"floor/#\"]");
    assert_eq!(run(&overlapping, "centralized").figures.doubled, 0);
}

#[test]
fn readings_after_the_loss_of_the_only_node_are_never_accepted() {
    // The node is lost after 40 % of the run. At this rate, the buffers of the clients overflow.
    let means = means(&with("fault = 'node-lost'").replace("every_s = 2", "every_s = 0.1"), "centralized");
    assert!((60.0..66.0).contains(&means[&Metric::UnacceptedPercent]), "{means:?}");
}

#[test]
fn qos_0_loss_is_not_acknowledged_loss() {
    let text = with("fault = 'node-lost'")
        .replace("name = \"store\"", "name = \"store\"\nqos = 0")
        .replace("name = \"worker\"\ncount = 3", "name = \"worker\"\ncount = 1");
    let means = means(&text, "ownership");
    assert!(means[&Metric::LostPercent] == 0.0 && means[&Metric::LostQos0Percent] > 5.0, "{means:?}");
}

#[test]
fn a_site_that_is_cut_off_keeps_working_only_with_its_own_cluster() {
    let text = with("fault = 'site-cut'\napart_ms = 40").replace("count = 2\n", "count = 3\n");
    let [bridged, stretched] = ["bridged", "ownership"].map(|name| means(&text, name));
    assert!(bridged[&Metric::LocalP99Ms] < 20.0 && bridged[&Metric::P99Ms] > 3_000.0, "{bridged:?}");
    assert!(
        stretched[&Metric::LocalP50Ms] > 80.0 && stretched[&Metric::LocalP99Ms] > 3_000.0,
        "{stretched:?}"
    );
    assert_eq!([bridged[&Metric::LostPercent], stretched[&Metric::LostPercent]], [0.0; 2]);
}

#[test]
fn a_deployment_that_exceeds_the_memory_is_refused_with_its_cause() {
    let estimate = |text: &str| {
        let deployment = Deployment::parse(text).expect("the file is valid");
        DeploymentCase::new(&deployment, ComparedArchitecture(0), calibrated_costs()).run_bytes(1e9)
    };
    let large = SMALL.replace("count = 30", "count = 5000").replace("count = 2\n", "count = 5000\n");
    assert!(estimate(&large.replace("floor/#", "floor/+/{n}")).is_ok());
    assert!(estimate(&large.replace("floor/#", "$share/all/floor/#")).is_ok());
    let refused = [
        (large.clone(), "deliveries"),
        (SMALL.replace("every_s = 2", "every_s = 1\nbytes = 1000000"), "deliveries"),
        (
            large
                .replace("seconds = 20", "seconds = 3600")
                .replace("every_s = 2", "every_s = 999\nkeep_alive_s = 1"),
            "pings",
        ),
        (SMALL.replace("count = 30", "count = 190000"), "clients"),
    ];
    for (text, cause) in refused {
        let error = estimate(&text).expect_err(cause);
        assert!(error.contains(&format!("its {cause} would not fit in the 1.0 GB")), "{error}");
    }
}

#[test]
fn result_files_are_compatible_with_the_released_rows() {
    let deployments = vec![Deployment::parse(&with("targets.failures = []")).expect("the file is valid")];
    let request = ComparisonOptions {
        deployments,
        variants: vec![ComparedArchitecture(0)],
        jobs: 1,
        ..ComparisonOptions::default()
    };
    let json = request.run(&mut |_, _| {}).and_then(|comparison| comparison.to_json()).expect("the runs end");
    let rows: Vec<ResultRow> = serde_json::from_str(&json).expect("released programs read the file");
    assert_eq!(rows, [run(SMALL, "centralized")]);
    let with_former_key = json.replace(r#""fault":null"#, r#""trouble":"crash""#);
    let stored: ComparisonResults = serde_json::from_str(&with_former_key).expect("the file is valid");
    assert!(stored.to_json().expect("it serializes").contains(r#""fault":"crash""#));
    let [new, old] = [json, serde_json::to_string(&rows).expect("rows serialize")]
        .map(|json| serde_json::from_str::<ComparisonResults>(&json).expect("the file is valid"));
    assert_eq!((new.verdicts().len(), old.verdicts().len(), old.tables().len()), (1, 0, 8));
    // Nothing has QoS 0, and the older format has no node count.
    let table = new.markdown();
    assert_eq!(table.matches("| centralized | 1 | 0 | 0 | - | 0 |").count(), 4, "{table}");
    let fault_free = table.lines().find(|line| line.ends_with("| no fault |")).expect("it has a row");
    let median = fault_free.split(" | ").nth(6).expect("the row has a median");
    assert!(table.contains(&format!("a median latency of {median} ms")), "{table}");
    assert!(table.contains("means of 5 seeds") && table.contains("| meets all |"), "{table}");
    assert!(old.markdown().contains("| centralized | - | - | 0 | - |"), "{}", old.markdown());
    assert!(!new.html("").contains("take to reconnect"), "no client reconnected");
}
