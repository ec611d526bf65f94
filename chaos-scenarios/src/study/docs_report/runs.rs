//! Reads a CSV file with a row for each run, and estimates each metric over the runs with equal parameters.
//!
//! The columns before `seed` or `round`, and `source`, are parameters. The other numbers are metrics.

use crate::study::experiment::Estimate;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::Read as _;

/// The values of each metric in the runs of one combination of parameters.
type MetricValues = BTreeMap<String, Vec<f64>>;

pub(super) fn parse(text: &str) -> Result<Vec<Value>, String> {
    let mut reader = csv::Reader::from_reader(text.as_bytes().take(text.len() as u64));
    let header = reader.headers().map_err(|error| error.to_string())?.clone();
    let seed =
        header.iter().position(|name| matches!(name, "seed" | "round")).ok_or("no column is `seed`")?;
    let mut groups: Vec<(Map<String, Value>, MetricValues)> = Vec::new();
    for record in reader.records() {
        let record = record.map_err(|error| error.to_string())?;
        let (mut parameters, mut metrics) = (Map::new(), BTreeMap::new());
        for (column, (name, cell)) in header.iter().zip(&record).enumerate() {
            if column < seed || name == "source" {
                parameters.insert(name.to_owned(), cell.parse().map_or_else(|_| cell.into(), Value::Number));
            } else if name == "error" && !cell.is_empty() {
                return Err(format!("a run has failed: {cell}"));
            } else if column > seed && name != "commit" && !cell.is_empty() {
                metrics.insert(name, cell.parse::<f64>().map_err(|error| format!("{name}: {error}"))?);
            }
        }
        let group = groups.iter().position(|(known, _)| *known == parameters).unwrap_or(groups.len());
        if group == groups.len() {
            groups.push((parameters, MetricValues::new()));
        }
        for (name, value) in metrics {
            groups[group].1.entry(name.to_owned()).or_default().push(value);
        }
    }
    let row = |(mut row, values): (Map<String, Value>, MetricValues)| {
        let estimates = values.into_iter().map(|(name, values)| (name, json!(Estimate::of(&values))));
        row.insert("estimates".to_owned(), estimates.collect());
        Value::Object(row)
    };
    Ok(groups.into_iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::parse;

    const HEADER: &str = "seconds,seed,source,commit,undelivered_percent,unaccepted_percent,error\n";

    #[test]
    fn runs_with_equal_parameters_form_one_row() {
        let rows = parse(&format!("{HEADER}20,0,real,a,30,10,\n20,0,simulated,a,,,\n20,1,real,a,50,10,\n"));
        let rows = rows.expect("the file is valid");
        assert_eq!(rows.len(), 2);
        assert_eq!(rows[0]["estimates"]["undelivered_percent"]["mean"], 40.0);
        assert_eq!(rows[0]["estimates"]["unaccepted_percent"]["mean"], 10.0);
    }

    #[test]
    fn a_failed_run_is_not_left_out() {
        assert_eq!(
            parse(&format!("{HEADER}20,0,real,a,,,panic\n")),
            Err("a run has failed: panic".to_owned())
        );
    }
}
