//! Reads the study's data files, and selects their rows.
//!
//! A query such as `routing routes nodes=9` names a file, an architecture, and other fields.

use super::runs;
use crate::input_file;
use crate::study::experiment::Estimate;
use broker_core::internal::base::collect::CollectBTree as _;
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(super) const REPORT: &str = "docs/report";
/// The files in `experiments`, each of which has its results in a CSV file of the same name, and their seeds. Those
/// are at least 20, and a multiple of the nodes that a fault can hit.
pub(super) const EXPERIMENTS: [(&str, u64); 11] = [
    ("routing", 21),
    ("node-lost", 27),
    ("two-nodes-lost", 30),
    ("within-sites", 21),
    ("between-sites", 21),
    ("site-cut", 21),
    ("sessions", 21),
    ("profiles", 21),
    ("failover", 21),
    ("scaling", 20),
    ("locality", 21),
];
const REAL_CSV_FILES: [&str; 4] = ["validation", "real-profiles", "real-balancing", "real-central"];
const JSON_FILES: [&str; 7] = ["capacity", "campus", "security", "lab", "balance", "restore", "misuse"];

/// The rows of each file.
pub(super) struct StudyData(pub(super) BTreeMap<&'static str, Vec<Value>>);

impl StudyData {
    pub(super) fn read(root: &Path) -> Result<Self, String> {
        let mut files = BTreeMap::new();
        for name in JSON_FILES {
            files.insert(name, read_json(&path(root, name))?);
        }
        for name in EXPERIMENTS.into_iter().map(|(name, _)| name).chain(REAL_CSV_FILES) {
            let text = read(&path(root, name).with_extension("csv"))?;
            files.insert(name, runs::parse(&text).map_err(|error| format!("{name}.csv: {error}"))?);
        }
        files.get_mut("scaling").into_iter().try_for_each(|rows| add_speedups(rows))?;
        Ok(StudyData(files))
    }

    /// Whether `text` begins with the name of a data file.
    pub(super) fn is_query(&self, text: &str) -> bool {
        text.split(' ').next().is_some_and(|file| self.0.contains_key(file))
    }

    /// A `field` of the only matching row, or `margin FIELD` for half its interval. Over several rows, it is `min FIELD`, `max FIELD` or `rows`.
    pub(super) fn number(&self, query: &str, field: &str) -> Result<f64, String> {
        let (field, extreme): (_, fn(f64, f64) -> f64) = match field.split_once(' ') {
            Some(("min", field)) => (field, f64::min),
            Some(("max", field)) => (field, f64::max),
            Some(("margin", field)) => {
                let margin = estimate(self.row(query)?, field)?.margin;
                return margin.ok_or_else(|| format!("{field} of '{query}' has no interval"));
            }
            _ if field == "rows" => return Ok(self.rows(query)?.len() as f64),
            _ => return Ok(estimate(self.row(query)?, field)?.mean),
        };
        let values = self.rows(query)?.into_iter().filter_map(|row| Some(lookup(row, field)?.mean));
        values.reduce(extreme).ok_or_else(|| format!("no row of '{query}' has {field}"))
    }

    /// The matching rows. If a field is given twice, its last value counts.
    pub(super) fn rows(&self, query: &str) -> Result<Vec<&Value>, String> {
        let (file, words) = query.split_once(' ').unwrap_or((query, ""));
        let words = words.split_whitespace();
        let wanted: BTreeMap<_, _> =
            words.map(|word| word.split_once('=').unwrap_or(("architecture", word))).collect_btree();
        let matches = |row: &&Value| {
            wanted.iter().all(|(name, value)| row[name].to_string().trim_matches('"') == *value)
        };
        let rows: Vec<&Value> = self.0.get(file).into_iter().flatten().filter(matches).collect();
        if rows.is_empty() { Err(format!("no row matches '{query}'")) } else { Ok(rows) }
    }

    /// The only matching row. If the query ends in `#2`, the second of several, such as a point of a curve.
    pub(super) fn row(&self, query: &str) -> Result<&Value, String> {
        if let Some((query, number)) = query.split_once('#') {
            let rows = self.rows(query)?;
            let row = number.parse().ok().and_then(|number: usize| rows.get(number.checked_sub(1)?));
            return row
                .copied()
                .ok_or_else(|| format!("'{query}' has rows 1 to {}, not {number}", rows.len()));
        }
        match self.rows(query)?[..] {
            [row] => Ok(row),
            _ => Err(format!("several rows match '{query}'")),
        }
    }
}

/// Adds each capacity relative to that of one node, and its loss relative to the architecture's with full locality.
fn add_speedups(rows: &mut [Value]) -> Result<(), String> {
    let capacity = |row: &Value| estimate(row, "capacity_per_s").map(|capacity| capacity.mean);
    let local: Vec<Value> = rows.iter().filter(|row| row["locality"] == 100).cloned().collect();
    let local_capacity = |name: &Value| {
        let row = local.iter().find(|row| row["architecture"] == *name);
        capacity(row.ok_or_else(|| format!("scaling.csv lacks {name} with a locality of 100"))?)
    };
    for row in rows {
        row["speedup"] = json!(capacity(row)? / local_capacity(&json!("centralized"))?);
        row["penalty_percent"] =
            json!((100.0 - 100.0 * capacity(row)? / local_capacity(&row["architecture"])?).round());
    }
    Ok(())
}

/// The metric or the numeric field `name` of `row`. A name in `_s` also finds one in `_ms`.
pub(super) fn estimate(row: &Value, name: &str) -> Result<Estimate, String> {
    lookup(row, name).ok_or_else(|| format!("there is no {name} in {row}"))
}

fn lookup(row: &Value, name: &str) -> Option<Estimate> {
    let field = row[name].as_f64().map(|mean| Estimate { mean, margin: None });
    field.or_else(|| Estimate::deserialize(&row["estimates"][name]).ok()).or_else(|| {
        let ms = lookup(row, &format!("{}_ms", name.strip_suffix("_s")?))?;
        Some(Estimate { mean: ms.mean / 1e3, margin: ms.margin.map(|margin| margin / 1e3) })
    })
}

/// Formats a number for running text: two significant digits, or three from 100 on.
pub(super) fn format_number(value: f64) -> String {
    let mut text =
        crate::study::experiment::significant(value, if value.abs() < 99.5 { 2 } else { 3 }).to_string();
    if value >= 999.5 {
        (1..text.len() - 2).rev().step_by(3).for_each(|index| text.insert(index, ','));
    }
    text
}

pub(super) fn path(root: &Path, name: &str) -> PathBuf {
    root.join(REPORT).join(format!("{name}.json"))
}

pub(super) fn read(path: &Path) -> Result<String, String> {
    let text = input_file::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(text.replace("\r\n", "\n"))
}

pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    serde_json::from_str(&read(path)?).map_err(|error| format!("{}: {error}", path.display()))
}

/// Replaces a file by renaming, so that a full disk leaves the old contents.
pub(super) fn write(path: &Path, text: &str) -> Result<(), String> {
    let temporary = path.with_extension("tmp");
    path.parent()
        .map_or(Ok(()), std::fs::create_dir_all)
        .and_then(|()| std::fs::write(&temporary, text))
        .and_then(|()| std::fs::rename(&temporary, path))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_number_selects_one_of_several_rows() {
        let rows = [3, 9].map(|nodes| serde_json::json!({ "architecture": "tree", "nodes": nodes }));
        let data = super::StudyData([("capacity", rows.to_vec())].into());
        assert_eq!(data.row("capacity tree#2"), Ok(&rows[1]));
        let numbers = ["min nodes", "max nodes", "rows"].map(|field| data.number("capacity", field));
        assert_eq!(numbers, [Ok(3.0), Ok(9.0), Ok(2.0)]);
        for query in ["capacity tree", "capacity tree#0", "capacity tree#3", "capacity tree#x"] {
            assert!(data.row(query).is_err(), "{query}");
        }
    }

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let texts = [0.0, 0.004_56, -12.4, 154.4, 999.9, 123_456.0, 1_234_567.0].map(super::format_number);
        assert_eq!(texts, ["0", "0.0046", "-12", "154", "1,000", "123,000", "1,230,000"]);
    }
}
