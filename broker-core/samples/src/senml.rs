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
//! | `probe/temp.1`, `probe/temp.1.time`, ... | The second record with the same name, and so on. |
//!
//! A pack gets columns by index if it has a record without a name or a value, a version above 10, or a label
//! that ends with `_`.

use crate::cell::Cell;
use crate::json::{children, quote, unquote};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The labels of a number, a string, a boolean and binary data.
const VALUE_LABELS: [&str; 4] = ["v", "vs", "vb", "vd"];
const BASE_LABELS: [&str; 6] = ["bn", "bt", "bu", "bv", "bs", "bver"];
/// The version of RFC 8428. A reader must not use a pack with a higher one.
const VERSION: u32 = 10;
/// Each record repeats the base name and the base unit, so a pack can grow quadratically as it is resolved.
const RESOLVED_BYTES_MAX: usize = 16 << 20;
/// RFC 8428 defines 15 labels.
const LABELS_MAX: usize = 64;

/// The JSON value of each label.
type Labels<'a> = BTreeMap<Cow<'a, str>, &'a str>;

/// A record to which the base fields have been applied.
pub(crate) struct SenmlRecord {
    pub(crate) name: String,
    /// The other labels, with their values as JSON.
    labels: Vec<(String, String)>,
}

/// A pack as one JSON object.
pub struct SenmlPack {
    /// An object with the keys `NAME`, `NAME.unit`, `NAME.time` and `NAME.sum`.
    pub json: String,
    /// The names with several records. The later records are called `NAME.1`, `NAME.2` and so on.
    pub repeated_names: Vec<String>,
}

impl SenmlRecord {
    pub(crate) fn get(&self, label: &str) -> Option<&str> {
        self.labels.iter().find(|(own, _)| own == label).map(|(_, json)| json.as_str())
    }

    /// The number, the string, the boolean or the binary data.
    pub(crate) fn value(&self) -> Option<&str> {
        VALUE_LABELS.iter().find_map(|label| self.get(label))
    }

    pub(crate) fn to_json(&self) -> String {
        let mut json = format!("{{\"n\":{}", quote(&self.name));
        self.labels.iter().for_each(|(label, value)| json.extend([",", &quote(label), ":", value]));
        json + "}"
    }
}

/// Returns `None` unless `json` is a pack that this module understands completely.
pub fn resolve(json: &str) -> Option<SenmlPack> {
    let (mut object, mut counts) = (String::new(), BTreeMap::<String, usize>::new());
    let is_pack = records(json, &mut |record| {
        let count = counts.entry(record.name.clone()).or_default();
        let name = if *count > 0 { format!("{}.{count}", record.name) } else { record.name.clone() };
        *count += 1;
        for (label, value) in &record.labels {
            let key = match label.as_str() {
                "s" => format!("{name}.sum"),
                "t" => format!("{name}.time"),
                "u" => format!("{name}.unit"),
                label if VALUE_LABELS.contains(&label) => name.clone(),
                label => format!("{name}.{label}"),
            };
            object.extend([if object.is_empty() { "{" } else { "," }, &quote(&key), ":", value]);
        }
    });
    let repeated_names = counts.into_iter().filter(|(_, count)| *count > 1).map(|(name, _)| name).collect();
    is_pack.then(|| SenmlPack { json: object + "}", repeated_names })
}

/// Calls `visit` for each record, and returns whether `json` is a pack. If it is not, some calls may have been made.
pub(crate) fn records(json: &str, visit: &mut dyn FnMut(&SenmlRecord)) -> bool {
    if !json.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with('{')) {
        return false;
    }
    let (mut base, mut bytes) = (Labels::new(), 0);
    let mut add = |element| {
        let mut own = labels(element)?;
        base.extend(BASE_LABELS.iter().filter_map(|label| own.remove_entry(*label)));
        let version = base.get("bver").map_or(Ok(VERSION), |version| version.parse()).ok()?;
        // A label that ends with an underscore changes the meaning of its record.
        (version <= VERSION && !own.keys().any(|label| label.ends_with('_'))).then_some(())?;
        if !own.is_empty() {
            let record = resolve_record(own, &base)?;
            let size = |(label, value): &(String, String)| record.name.len() + label.len() + value.len();
            bytes += record.labels.iter().map(size).sum::<usize>();
            (bytes <= RESOLVED_BYTES_MAX).then(|| visit(&record))?;
        }
        Some(())
    };
    let mut is_pack = true;
    children(json, |_, element| is_pack = is_pack && add(element).is_some());
    is_pack && bytes > 0
}

fn labels(element: &str) -> Option<Labels<'_>> {
    let mut labels = element.starts_with('{').then(Labels::new)?;
    children(element, |key, value| {
        labels.extend((labels.len() <= LABELS_MAX).then(|| (unquote(key), value)));
    });
    (labels.len() <= LABELS_MAX).then_some(labels)
}

fn resolve_record<'a>(mut own: Labels<'a>, base: &Labels<'a>) -> Option<SenmlRecord> {
    let name = text(base.get("bn").copied())? + &text(own.remove("n"))?;
    let values = own.keys().filter(|label| VALUE_LABELS.contains(&&***label)).count();
    if name.is_empty() || values > 1 || values == 0 && !own.contains_key("s") {
        return None;
    }
    let mut labels = Vec::new();
    for (label, base_label) in [("v", "bv"), ("s", "bs"), ("t", "bt")] {
        let value = match (base.get(base_label), own.remove(label)) {
            (Some(base), Some(own)) => add(base, own)?,
            (None, Some(own)) => own.to_owned(),
            (Some(base), None) if label != "v" => (*base).to_owned(),
            _ => continue,
        };
        labels.push((label.to_owned(), value));
    }
    let unit = own.remove("u").or_else(|| base.get("bu").copied());
    labels.extend(unit.map(|unit| ("u".to_owned(), unit.to_owned())));
    labels.extend(own.into_iter().map(|(label, value)| (label.into_owned(), value.to_owned())));
    Some(SenmlRecord { name, labels })
}

/// A part of a name, which is empty if it is missing.
fn text(value: Option<&str>) -> Option<String> {
    match value.map_or(Cell::Missing, Cell::from_json) {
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
