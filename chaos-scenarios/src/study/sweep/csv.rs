//! Writes a sweep as CSV, with a row for each run.

use super::metrics;
use super::results::{Results, distinct, millis};
use crate::study::experiment::Metric;
use std::collections::BTreeSet;

impl Results {
    /// A column of times holds plain milliseconds, and its name ends in `_ms`. An unmeasured metric is empty.
    pub(crate) fn csv(&self) -> Result<String, String> {
        let (mut header, mut columns) = (Vec::new(), Vec::<Vec<String>>::new());
        for key in distinct(self.points.iter().flatten().map(|(key, _)| key)) {
            let values = (0..self.points.len()).map(|point| self.value(point, key));
            let as_time = |value: &str| match value {
                "" => Some(String::new()),
                _ => millis(value).map(|ms| ms.to_string()),
            };
            let times = values.clone().map(as_time).collect::<Option<Vec<_>>>().filter(|_| key != "file");
            header.push(if times.is_some() { format!("{key}_ms") } else { key.clone() });
            columns.push(times.unwrap_or_else(|| values.map(str::to_owned).collect()));
        }
        let measured: BTreeSet<Metric> =
            self.runs.iter().flat_map(|run| run.metrics.keys().copied()).collect();
        header.extend(["seed", "source", "commit"].map(str::to_owned));
        header.extend(measured.iter().copied().map(metrics::name));
        header.push("error".to_owned());

        let mut writer = csv::Writer::from_writer(Vec::new());
        writer.write_record(header).map_err(|error| error.to_string())?;
        for run in &self.runs {
            let mut row: Vec<String> = columns.iter().map(|column| column[run.point].clone()).collect();
            row.extend([run.seed.to_string(), run.source.name().to_owned(), self.commit.clone()]);
            row.extend(
                measured.iter().map(|metric| run.metrics.get(metric).map(f64::to_string).unwrap_or_default()),
            );
            row.push(run.error.clone().unwrap_or_default());
            writer.write_record(row).map_err(|error| error.to_string())?;
        }
        let bytes = writer.into_inner().map_err(|error| error.to_string())?;
        Ok(String::from_utf8(bytes).expect("all fields are strings"))
    }
}
