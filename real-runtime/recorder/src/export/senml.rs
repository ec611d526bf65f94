//! Resolves a SenML pack (RFC 8428) into a JSON object with a field for each measurement.
//!
//! The position of a record in its pack has no meaning, so columns by index could mix different quantities.
//!
//! The pack `[{"bn": "probe/", "n": "temp", "u": "Cel", "v": 23.1}]` has the first two of these columns:
//!
//! | column | content |
//! |---|---|
//! | `probe/temp` | The value: `v` plus the base value `bv`, or else `vs`, `vb` or `vd`. |
//! | `probe/temp.unit` | The unit `u`, or else the base unit `bu`. |
//! | `probe/temp.time` | The time `t` plus the base time `bt`, in seconds. It counts from 1970, or from the time of sending if it is below 2^28. |
//! | `probe/temp.sum` | The sum `s` plus the base sum `bs`. |
//! | `probe/temp.LABEL` | Any other label of the record. |
//! | `probe/temp.1`, `probe/temp.1.time`, ... | The second record with the same name, and so on. A message is always one row. |
//!
//! A pack gets columns by index if it has a record without a name or a value, a version above 10, or a label
//! that ends with `_`.

use super::cell::{Cell, quote};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The labels of a number, a string, a boolean and binary data.
const VALUE_LABELS: [&str; 4] = ["v", "vs", "vb", "vd"];
const BASE_LABELS: [&str; 6] = ["bn", "bt", "bu", "bv", "bs", "bver"];
/// The version of RFC 8428. A reader must not use a pack with a higher one.
const VERSION: u32 = 10;
/// Each record repeats the base name and the base unit, so a pack can grow quadratically as it is resolved.
const RESOLVED_BYTES_MAX: usize = 16 << 20;

type SenmlRecord<'a> = BTreeMap<String, &'a RawValue>;

pub(super) struct SenmlPack {
    /// An object with the keys `NAME`, `NAME.unit`, `NAME.time` and `NAME.sum`.
    pub(super) json: String,
    /// The names with several records. The later records are called `NAME.1`, `NAME.2` and so on.
    pub(super) repeated_names: Vec<String>,
}

/// Returns `None` unless `json` is a pack that this module understands completely.
pub(super) fn resolve(json: &str) -> Option<SenmlPack> {
    if !json.starts_with('[') {
        return None;
    }
    let records: Vec<SenmlRecord<'_>> = serde_json::from_str(json).ok()?;
    let mut base = SenmlRecord::new();
    let mut counts = BTreeMap::<String, usize>::new();
    let mut json = String::new();
    for mut record in records {
        base.extend(BASE_LABELS.iter().filter_map(|label| record.remove_entry(*label)));
        let version = base.get("bver").map_or(Ok(VERSION), |version| version.get().parse()).ok()?;
        // A label that ends with an underscore changes the meaning of its record.
        if version > VERSION || record.keys().any(|label| label.ends_with('_')) {
            return None;
        }
        if record.is_empty() {
            continue;
        }
        let mut name = text(base.get("bn").copied())? + &text(record.remove("n"))?;
        if name.is_empty() {
            return None;
        }
        let count = counts.entry(name.clone()).or_default();
        if *count > 0 {
            name = format!("{name}.{count}");
        }
        *count += 1;
        for (suffix, value) in resolve_record(record, &base)? {
            let separator = if json.is_empty() { "{" } else { "," };
            json.extend([separator, &quote(&format!("{name}{suffix}")), ":", &value]);
            if json.len() > RESOLVED_BYTES_MAX {
                return None;
            }
        }
    }
    let repeated_names = counts.into_iter().filter(|(_, count)| *count > 1).map(|(name, _)| name).collect();
    (!json.is_empty()).then(|| SenmlPack { json: json + "}", repeated_names })
}

/// Returns the suffix of each field's name, and its value as JSON.
fn resolve_record(mut record: SenmlRecord<'_>, base: &SenmlRecord<'_>) -> Option<Vec<(String, String)>> {
    let values = record.keys().filter(|label| VALUE_LABELS.contains(&label.as_str())).count();
    if values > 1 || values == 0 && !record.contains_key("s") {
        return None;
    }
    let mut fields = Vec::new();
    for (label, base_label, suffix) in [("v", "bv", ""), ("s", "bs", ".sum"), ("t", "bt", ".time")] {
        let value = match (base.get(base_label), record.remove(label)) {
            (Some(base), Some(own)) => add(base.get(), own.get())?,
            (None, Some(own)) => own.get().to_owned(),
            (Some(base), None) if label != "v" => base.get().to_owned(),
            _ => continue,
        };
        fields.push((suffix.to_owned(), value));
    }
    let unit = record.remove("u").or_else(|| base.get("bu").copied());
    fields.extend(unit.map(|unit| (".unit".to_owned(), unit.get().to_owned())));
    fields.extend(record.into_iter().map(|(label, value)| {
        let suffix = if VALUE_LABELS.contains(&label.as_str()) { String::new() } else { format!(".{label}") };
        (suffix, value.get().to_owned())
    }));
    Some(fields)
}

/// A part of a name, which is empty if it is missing.
fn text(value: Option<&RawValue>) -> Option<String> {
    match value.map_or(Cell::Missing, |value| Cell::from_json(value.get())) {
        Cell::Missing => Some(String::new()),
        Cell::Text(text) => Some(text.into_owned()),
        _ => None,
    }
}

/// Adds two JSON numbers in decimal, so that the sum has no rounding error.
fn add(left: &str, right: &str) -> Option<String> {
    let (left, right) = (decimal(left)?, decimal(right)?);
    let exponent = left.1.min(right.1).min(0);
    let scale = |(digits, own): (i128, i32)| digits.checked_mul(10_i128.checked_pow(own.abs_diff(exponent))?);
    let sum = scale(left)?.checked_add(scale(right)?)?;
    let unit = 10_u128.checked_pow(exponent.unsigned_abs())?;
    let sign = if sum < 0 { "-" } else { "" };
    let (whole, fraction) = (sum.unsigned_abs() / unit, sum.unsigned_abs() % unit);
    Some(match exponent.unsigned_abs() as usize {
        0 => sum.to_string(),
        places => format!("{sign}{whole}.{fraction:0places$}"),
    })
}

/// Splits a JSON number into its digits and a power of ten.
fn decimal(number: &str) -> Option<(i128, i32)> {
    let (significand, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = significand.split_once('.').unwrap_or((significand, ""));
    let exponent = exponent.parse::<i32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    Some((format!("{whole}{fraction}").parse().ok()?, exponent))
}
