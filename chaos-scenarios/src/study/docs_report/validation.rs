//! Pairs the predicted and the real results of the held-out experiments.

use super::data::{StudyData, estimate, format_number};
use quorate_common::table::{Column, Table};
use serde_json::{Value, json};
use std::iter::once;

const METRICS: [(&str, &str); 5] = [
    ("undelivered_percent", "undelivered, %"),
    ("outage_s", "outage, s"),
    ("p50_ms", "median latency, ms"),
    ("p99_ms", "p99 latency, ms"),
    ("link_kb_per_s", "link traffic, kB/s"),
];
/// The table marks larger errors.
const ERROR_PERCENT_MAX: f64 = 20.0;

#[derive(Clone, Copy)]
struct Prediction {
    predicted: f64,
    real: f64,
    /// Half the confidence interval of `real`.
    margin: Option<f64>,
}

impl Prediction {
    /// `None` if only the real value is 0.
    fn error_percent(self) -> Option<f64> {
        match self.real > 0.0 {
            true => Some((self.predicted * 100.0 / self.real).round() - 100.0),
            false => (self.predicted == 0.0).then_some(0.0),
        }
    }

    fn is_close(self) -> bool {
        self.error_percent().is_some_and(|error| error.abs() <= ERROR_PERCENT_MAX)
    }

    fn cell(self) -> String {
        let error = self.error_percent().filter(|_| self.real > 0.0).map(|error| format!(" ({error:+} %)"));
        let [predicted, real] = [self.predicted, self.real].map(format_number);
        let mark = if self.is_close() { "" } else { "**" };
        let margin =
            self.margin.filter(|margin| *margin > 0.0).map(|margin| format!("±{}", format_number(margin)));
        format!("{mark}{predicted} / {real}{}{}{mark}", margin.unwrap_or_default(), error.unwrap_or_default())
    }
}

/// A row for each experiment and metric, from which the text quotes ranges. A 0 that was predicted as 0 is left
/// out, because it says nothing about the size of the error.
pub(super) fn errors(data: &StudyData) -> Result<Vec<Value>, String> {
    let row = |(pair, (metric, _)): (Prediction, (&str, &str))| json!({ "metric": metric, "error_percent": pair.error_percent(), "is_close": pair.is_close() });
    Ok(experiments(data)?
        .into_iter()
        .flat_map(|(_, pairs)| pairs.into_iter().zip(METRICS))
        .filter(|(pair, _)| pair.predicted > 0.0 || pair.real > 0.0)
        .map(row)
        .collect())
}

/// The Markdown table of all experiments.
pub(super) fn table(data: &StudyData) -> Result<String, String> {
    let header = once("predicted / real").chain(METRICS.map(|(_, heading)| heading)).map(str::to_owned);
    let mut rows: Vec<Vec<String>> = vec![header.collect()];
    for (file, pairs) in experiments(data)? {
        let link = format!("[{file}](experiments/validation/{file}.toml)");
        rows.push(once(link).chain(pairs.into_iter().map(Prediction::cell)).collect());
    }
    Ok(Table::new(&[Column::LEFT, Column::RIGHT], rows).markdown())
}

fn experiments(data: &StudyData) -> Result<Vec<(&str, Vec<Prediction>)>, String> {
    let mut experiments = Vec::new();
    for real in data.rows("validation source=real")? {
        let file = real["file"].as_str().ok_or("validation.csv has no column `file`")?;
        let predicted = data.row(&format!("validation source=simulated file={file}"))?;
        let pair = |(metric, _): (&str, &str)| {
            let real = estimate(real, metric)?;
            Ok(Prediction {
                predicted: estimate(predicted, metric)?.mean,
                real: real.mean,
                margin: real.margin,
            })
        };
        experiments.push((file, METRICS.into_iter().map(pair).collect::<Result<_, String>>()?));
    }
    Ok(experiments)
}

#[cfg(test)]
mod tests {
    use super::Prediction;

    #[test]
    fn large_errors_are_marked_also_against_zero() {
        let pairs = [(0.0, 0.0), (2.0, 0.0), (12.0, 10.0), (7.0, 10.0)];
        let cells =
            pairs.map(|(predicted, real)| Prediction { predicted, real, margin: Some(real / 5.0) }.cell());
        assert_eq!(cells, ["0 / 0", "**2 / 0**", "12 / 10±2 (+20 %)", "**7 / 10±2 (-30 %)**"]);
    }
}
