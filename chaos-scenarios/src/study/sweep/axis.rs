//! A varied key and its values.

use quorate_common::toml_depth::parse_value;
use toml::Value;

/// More parts than any valid key has. Each part becomes a nested table, which is handled recursively.
const KEY_PARTS_MAX: usize = 16;

/// One dimension of a sweep.
#[derive(Clone, Debug)]
pub(crate) struct Axis {
    pub(super) key: String,
    pub(super) values: Vec<Value>,
}

impl Axis {
    /// Parses `KEY=A,B,C`. The values are TOML, but strings need no quotes.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (key, list) = text.split_once('=').ok_or("write a key and its values, such as nodes=3,5,9")?;
        let value = |word: &str| parse_value(word).unwrap_or_else(|_| Value::String(word.to_owned()));
        let words = || Value::Array(list.split(',').map(str::trim).map(value).collect());
        Axis::new(key.trim(), parse_value(&format!("[{list}]")).unwrap_or_else(|_| words()))
    }

    /// The axes of a file's `[vary]` table, which TOML nests at each dot of a key.
    pub(super) fn of_table(key: &str, value: Value) -> Result<Vec<Self>, String> {
        let Value::Table(table) = value else { return Ok(vec![Axis::new(key, value)?]) };
        let mut axes = Vec::new();
        for (name, value) in table {
            axes.extend(Axis::of_table(format!("{key}.{name}").trim_start_matches('.'), value)?);
        }
        Ok(axes)
    }

    pub(super) fn new(key: &str, list: Value) -> Result<Self, String> {
        if key.split('.').count() > KEY_PARTS_MAX {
            return Err(format!("a varied key has more than {KEY_PARTS_MAX} parts; remove the extra dots"));
        }
        let values = match list {
            Value::Array(values) => values,
            value => vec![value],
        };
        let mut labels: Vec<String> = values.iter().map(label).collect();
        labels.sort();
        if key.is_empty() || labels.first().is_none_or(String::is_empty) {
            return Err("a varied key or one of its values is empty".to_owned());
        }
        if let Some(pair) = labels.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("`{key}` has the value {} twice", pair[0]));
        }
        Ok(Axis { key: key.to_owned(), values })
    }
}

/// A value as tables and plots show it.
pub(crate) fn label(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
