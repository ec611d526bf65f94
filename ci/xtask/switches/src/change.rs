//! A change as cargo-mutants tells it.

use crate::places;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;

/// What became of a change.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fate {
    Switched,
    Refused,
    Alone,
}

impl Fate {
    /// What scripts are told.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Fate::Switched => "switched",
            Fate::Refused => "refused",
            Fate::Alone => "alone",
        }
    }
}

/// A change to a file, as cargo-mutants tells it: what it puts in the place of `range`.
pub(crate) struct Change {
    pub(crate) name: String,
    pub(crate) file: String,
    pub(crate) genre: String,
    /// What the function around it returns; nothing in a constant.
    returns: Option<String>,
    pub(crate) range: Range<usize>,
    pub(crate) replacement: String,
    pub(crate) fate: Fate,
}

impl Change {
    /// `sources` are the files by their names.
    pub(crate) fn read(change: &Value, sources: &BTreeMap<String, String>) -> Result<Self, String> {
        let file = text(change, "/file")?;
        let offset = |end: &str| -> Result<usize, String> {
            let number = |name: &str| {
                let pointer = format!("/span/{end}/{name}");
                let number = change.pointer(&pointer).and_then(Value::as_u64);
                number
                    .and_then(|number| usize::try_from(number).ok())
                    .ok_or(format!("no {pointer} in {change}"))
            };
            Ok(places::offset(&sources[file], number("line")?, number("column")?))
        };
        let genre = text(change, "/genre")?;
        // Without a function around it, it is in a constant.
        let returns = change.pointer("/function/return_type").and_then(Value::as_str);
        Ok(Change {
            name: text(change, "/name")?.to_owned(),
            file: file.to_owned(),
            returns: returns.map(str::to_owned),
            genre: genre.to_owned(),
            range: offset("start")?..offset("end")?,
            replacement: text(change, "/replacement")?.to_owned(),
            fate: if returns.is_none() { Fate::Alone } else { Fate::Switched },
        })
    }

    /// What the function that it replaces returns, if that is an `impl Trait`: the trait.
    pub(crate) fn hidden_type(&self) -> Option<&str> {
        self.returns.as_deref().filter(|_| self.genre == "FnValue")?.strip_prefix("-> impl ")
    }
}

pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> Result<&'a str, String> {
    value.pointer(pointer).and_then(Value::as_str).ok_or_else(|| format!("no {pointer} in {value}"))
}
