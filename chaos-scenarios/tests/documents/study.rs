//! Checks that the report's text matches its data, and that the current broker still reproduces the data.

use super::{hold_file, root};
use crate::merge::Sandbox;
use chaos_scenarios::study::docs_report;

#[test]
fn pages_show_the_data_and_the_data_supports_each_claim() {
    let (files, refuted) = docs_report::render(root()).expect("the data is complete");
    assert_eq!(refuted, [""; 0]);
    files.iter().for_each(|(path, expected)| hold_file(path, expected));
}

/// Any change to the broker changes the run of a seed, so the comparison has a tolerance.
#[test]
fn the_stored_results_of_the_deciding_faults_still_describe_the_product() {
    let mean = |csv: &str, architecture: &str, metric: &str| {
        let rows = csv.lines().map(|line| Vec::from_iter(line.split(',')));
        let column =
            |name| rows.clone().next().and_then(|it| it.iter().position(|it| *it == name)).expect(name);
        let (key, seed, value) = (column("architecture"), column("seed"), column(metric));
        let runs = rows.filter(|row| row[key] == architecture && ["0", "1", "2"].contains(&row[seed]));
        runs.map(|row| row[value].parse::<f64>().expect(metric)).sum::<f64>() / 3.0
    };
    for (name, metric, slack) in [("node-lost", "lost_s", 0.0), ("site-cut", "outage_ms", 100.0)] {
        let (sandbox, report) = (Sandbox::new(), root().join("docs/report"));
        let read = |file: String| std::fs::read_to_string(report.join(file)).expect("the file exists");
        sandbox.write("lab.toml", &read(format!("experiments/{name}.toml")));
        sandbox.expect("chaos compare lab.toml --seeds 3 --csv fresh.csv", 0, &[]);
        for architecture in ["centralized", "routes", "ownership", "bridged"] {
            let [stored, fresh] = [read(format!("{name}.csv")), sandbox.read("fresh.csv")]
                .map(|csv| mean(&csv, architecture, metric));
            assert!(
                (fresh - stored).abs() <= stored / 3.0 + slack,
                "run ci/study: {name}, {architecture}: {fresh} is not {stored}"
            );
        }
    }
}
