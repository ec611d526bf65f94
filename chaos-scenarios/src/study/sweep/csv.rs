//! Writes a sweep as CSV, with a row for each run, or for each run and link.

use super::results::{SweepResults, SweepRun, distinct, millis};
use crate::study::experiment::Metric;
use std::collections::BTreeSet;

impl SweepResults {
    /// An unmeasured metric is empty.
    pub(crate) fn csv(&self) -> Result<String, String> {
        let measured: BTreeSet<Metric> =
            self.runs.iter().flat_map(|run| run.metrics.keys().copied()).collect();
        let header = measured.iter().copied().map(Metric::name).chain(["error".to_owned()]);
        let rows = self.runs.iter().map(|run| {
            let cells =
                measured.iter().map(|metric| run.metrics.get(metric).map(f64::to_string).unwrap_or_default());
            (run, cells.chain([run.error.clone().unwrap_or_default()]).collect())
        });
        self.write_csv(header, rows)
    }

    /// A row for each direction of each link.
    pub(crate) fn links_csv(&self) -> Result<String, String> {
        let header =
            ["from", "to", "link_delay_ms", "data_kb_per_s", "subscriptions_kb_per_s", "upkeep_kb_per_s"];
        let rows = self.runs_with_traffic()?.into_iter().flat_map(|(run, traffic)| {
            traffic.links.iter().map(move |link| {
                let ends = [link.from, link.to].map(|site| traffic.sites[site].name.clone());
                (
                    run,
                    [&ends[..], &[link.delay_ms.to_string()], &link.kb_per_s.map(|it| it.to_string())]
                        .concat(),
                )
            })
        });
        self.write_csv(header.map(str::to_owned).into_iter(), rows)
    }

    /// Each row begins with the parameters of its run. A column of times holds plain milliseconds, and its name
    /// ends in `_ms`.
    fn write_csv<'a>(
        &self,
        headings: impl Iterator<Item = String>,
        rows: impl Iterator<Item = (&'a SweepRun, Vec<String>)>,
    ) -> Result<String, String> {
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
        header.extend(["seed", "source", "commit"].map(str::to_owned).into_iter().chain(headings));
        let mut writer = csv::Writer::from_writer(Vec::new());
        writer.write_record(header).map_err(|error| error.to_string())?;
        for (run, cells) in rows {
            let mut row: Vec<String> = columns.iter().map(|column| column[run.point].clone()).collect();
            row.extend([run.seed.to_string(), run.source.name().to_owned(), self.commit.clone()]);
            row.extend(cells);
            writer.write_record(row).map_err(|error| error.to_string())?;
        }
        let bytes = writer.into_inner().map_err(|error| error.to_string())?;
        Ok(String::from_utf8(bytes).expect("all fields are strings"))
    }
}
