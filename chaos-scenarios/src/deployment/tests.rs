use super::{Deployment, Row, architectures, charts, compare, plot};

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

fn run(text: &str, name: &str) -> Row {
    let deployment = Deployment::parse(text).expect("sound");
    let chosen = architectures([name].into_iter()).expect("known");
    compare(&[deployment], &chosen, 0, 2, || {}).expect("it ends").remove(0)
}

#[test]
fn every_message_reaches_all_subscribers() {
    for name in ["centralized", "ownership", "routes"] {
        let Row { clients, figures, .. } = run(SMALL, name);
        // Each of 30 sensors has about 9 messages. Both stores get all, and workers share a third.
        assert_eq!(clients, 35);
        assert!((240..330).contains(&figures.published), "{name}: {figures:?}");
        assert_eq!((figures.lost, figures.late), (0, 0), "{name}: {figures:?}");
        let each = figures.delivered as f64 / figures.published as f64;
        // In `routes` each node gives a message to one of its own workers.
        assert!((2.3..3.1).contains(&each), "{name}: {figures:?}");
        assert!(figures.latency_ms.p50 > 0.0 && figures.packets_per_s > 5, "{name}: {figures:?}");
    }
}

#[test]
fn clients_of_a_node_that_loses_power_find_another_one() {
    let faulty_node = SMALL
        .replace("seconds = 20", "seconds = 60\ntrouble = \"crash\"")
        .replace("every_s = 2", "every_s = 2\nkeep_alive_s = 2");
    let Row { figures, .. } = run(&faulty_node, "ownership");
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
    assert_eq!(counts(5), [4, 1, 1], "of each kind there is one");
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
        ("nodes = 3", "trouble = \"flood\"\nnodes = 3", "unknown variant `flood`"),
        ("every_s = 2", "", "in the [[clients]] 'sensor', every_s is missing"),
        ("every_s = 2", "every_s = 2\nqos = 3", "qos = 3 is none of 0, 1 and 2"),
        ("every_s = 2\n", "every_s = 0.0001\n", "every_s = 0.0001 is not"),
        ("floor/{n/10}/{n}", "floor/#", "is no topic"),
        ("\"floor/#\"", "\"floor/#/x\"", "which is no topic filter"),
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
    let chosen = architectures(["centralized", "routes"].into_iter()).expect("known");
    let rows = compare(&sizes, &chosen, 0, 2, || {}).expect("it ends");
    let svg = plot(&rows).expect("two sizes");
    // One node sends nothing to others, so one line of six has no points.
    assert_eq!((svg.matches("<polyline").count(), svg.matches("points=\"\"").count()), (6, 1), "{svg}");
    assert!(plot(&rows[..1]).expect_err("one size").contains("--clients 1000,10000"));
}

#[test]
fn charts_have_a_column_for_each_deployment() {
    let charts = charts(&[run(SMALL, "centralized")]);
    assert!(charts.iter().all(|chart| chart.cases == ["small, 35 clients"]));
    assert_eq!(charts[0].figures, [("centralized", vec![Some(0.0)])]);
}
