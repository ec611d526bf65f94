//! Addresses the values of a TOML file by dotted keys, such as `clients.sensor.qos`.

use super::axis::label;
use toml::{Table, Value};

/// The keys of a site file that have a second name.
const SYNONYMS: [[&str; 2]; 5] = [
    ["duration", "seconds"],
    ["every", "every_s"],
    ["keep_alive", "keep_alive_s"],
    ["move_every", "move_every_s"],
    ["payload", "bytes"],
];

/// Sets `key`. In an array of tables, a part of the key is a `name`, a `kind`, an index from 0, or `*`.
pub(super) fn set(table: &mut Table, key: &str, value: &Value) -> Result<(), String> {
    let Some((first, rest)) = key.split_once('.') else {
        table.retain(|other, _| !SYNONYMS.iter().any(|names| names.contains(&key) && names.contains(&other)));
        table.insert(key.to_owned(), value.clone());
        return Ok(());
    };
    let elements = match table.entry(first).or_insert_with(|| Value::Table(Table::new())) {
        Value::Table(nested) => return set(nested, rest, value),
        Value::Array(elements) => elements,
        _ => return Err(format!("`{first}` is not a table")),
    };
    let Some((selector, rest)) = rest.split_once('.') else {
        return Err(format!("select a [[{first}]] table, as in {first}.NAME.{rest} or {first}.*.{rest}"));
    };
    // A name in the list of sites is short for a table.
    for element in elements.iter_mut().filter(|element| first == "sites" && element.is_str()) {
        *element = Table::from_iter([("name".to_owned(), element.clone())]).into();
    }
    let mut is_found = false;
    for (index, element) in elements.iter_mut().filter_map(Value::as_table_mut).enumerate() {
        let has = |key: &str| element.get(key).and_then(Value::as_str) == Some(selector);
        if selector == "*" || selector == index.to_string() || has("name") || has("kind") {
            set(element, rest, value)?;
            is_found = true;
        }
    }
    is_found.then_some(()).ok_or_else(|| format!("no [[{first}]] has the name, kind or index '{selector}'"))
}

/// Appends each value below `key` to `entries`, with its dotted key.
pub(super) fn flatten(key: &str, value: &Value, entries: &mut Vec<(String, String)>) {
    match value {
        Value::Table(table) => {
            for (name, value) in table.iter().filter(|(name, _)| *name != "name") {
                flatten(&format!("{key}.{name}"), value, entries);
            }
        }
        Value::Array(elements) if elements.iter().all(Value::is_table) => {
            for (index, element) in elements.iter().enumerate() {
                let name = element.get("name").map_or_else(|| index.to_string(), label);
                flatten(&format!("{key}.{name}"), element, entries);
            }
        }
        _ => entries.push((key.to_owned(), label(value))),
    }
}
