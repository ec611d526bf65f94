//! Checks that the report's text matches its data, and that the current broker still reproduces the data.

use super::{hold_file, root};
use chaos_scenarios::study::compare::{self, ComparisonRow, FaultClass};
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
    let stored: Vec<ComparisonRow> =
        serde_json::from_str(include_str!("../../../docs/report/comparison.json")).expect("valid rows");
    let deciding: Vec<&ComparisonRow> = stored
        .iter()
        .filter(|row| matches!(row.setting.fault, FaultClass::NodeLost | FaultClass::SiteCut))
        .collect();
    assert_eq!(deciding.len(), 18);
    let lost = |row: &ComparisonRow| row.figures.lost as f64 / row.figures.published as f64;
    for stored in deciding {
        let fresh =
            compare::estimate(&[stored.setting], None, 4, 1, &mut || {}).expect("the runs end").remove(0).row;
        assert!(
            (lost(&fresh) - lost(stored)).abs() <= lost(stored) / 3.0,
            "run ci/study: {fresh:?} is not {stored:?}"
        );
    }
}
