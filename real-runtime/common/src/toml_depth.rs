//! Bounds the nesting of TOML input.
//!
//! The parser limits a dotted key and the nesting of inline tables to 80 levels each. Together these give
//! thousands of levels, and copying or converting such a value overflows the stack.

use toml::de::{DeTable, DeValue, Error};
use toml::{Spanned, Table, Value};

const LEVELS_MAX: usize = 64;

/// Like [`DeTable::parse`].
///
/// # Errors
/// On a syntax error, or if the document is nested too deeply.
pub fn parse(text: &str) -> Result<Spanned<DeTable<'_>>, Error> {
    let table = DeTable::parse(text)?;
    table.get_ref().values().try_for_each(|value| check(value.get_ref(), LEVELS_MAX))?;
    Ok(table)
}

/// Parses a document into owned values.
///
/// # Errors
/// As [`parse`].
pub fn parse_table(text: &str) -> Result<Table, Error> {
    parse(text)?;
    text.parse()
}

/// Parses a single value.
///
/// # Errors
/// As [`parse`].
pub fn parse_value(text: &str) -> Result<Value, Error> {
    check(DeValue::parse(text)?.get_ref(), LEVELS_MAX)?;
    text.parse()
}

fn check(value: &DeValue<'_>, levels: usize) -> Result<(), Error> {
    let Some(left) = levels.checked_sub(1) else {
        return Err(serde::de::Error::custom(format!(
            "a value is nested more than {LEVELS_MAX} levels deep"
        )));
    };
    match value {
        DeValue::Table(table) => table.values().try_for_each(|inner| check(inner.get_ref(), left)),
        DeValue::Array(items) => items.iter().try_for_each(|inner| check(inner.get_ref(), left)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{parse_table, parse_value};

    #[test]
    fn dotted_keys_and_inline_values_share_one_limit() {
        for (count, is_accepted) in [(6, true), (7, false)] {
            let value = format!("{}1{}", "[{a.a.a.a.a.a.a.a.a=".repeat(count), "}]".repeat(count));
            assert_eq!(parse_value(&value).is_ok(), is_accepted);
            assert_eq!(parse_table(&format!("key = {value}")).is_ok(), is_accepted);
        }
    }
}
