//! A mutant from the JSON output of cargo-mutants.

use crate::ranges;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;

/// How a mutant or seeded bug can be built. This program prints the variants' names.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum BuildStrategy {
    /// The mutant or seeded bug shares one binary with the others, and is enabled at run time.
    Switched,
    /// The mutant or seeded bug does not compile.
    Refused,
    /// The mutant or seeded bug cannot be enabled at run time, so it needs a separate build.
    Alone,
}

/// A mutant: `replacement` replaces the bytes `range` of `file`.
pub(crate) struct SourceChange {
    pub(crate) name: String,
    pub(crate) file: String,
    pub(crate) genre: String,
    /// The return type of the mutated function. `None` if the mutant is in a constant.
    returns: Option<String>,
    pub(crate) range: Range<usize>,
    pub(crate) replacement: String,
    pub(crate) fate: BuildStrategy,
}

impl SourceChange {
    /// Parses one mutant from the JSON of cargo-mutants. `sources` maps each file's path to its text.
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
            Ok(ranges::offset(&sources[file], number("line")?, number("column")?))
        };
        let genre = text(change, "/genre")?;
        let returns = change.pointer("/function/return_type").and_then(Value::as_str);
        Ok(SourceChange {
            name: text(change, "/name")?.to_owned(),
            file: file.to_owned(),
            returns: returns.map(str::to_owned),
            genre: genre.to_owned(),
            range: offset("start")?..offset("end")?,
            replacement: text(change, "/replacement")?.to_owned(),
            fate: if returns.is_none() { BuildStrategy::Alone } else { BuildStrategy::Switched },
        })
    }

    /// The trait, if this mutant replaces the body of a function that returns `impl Trait`.
    pub(crate) fn hidden_type(&self) -> Option<&str> {
        self.returns.as_deref().filter(|_| self.genre == "FnValue")?.strip_prefix("-> impl ")
    }
}

pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> Result<&'a str, String> {
    value.pointer(pointer).and_then(Value::as_str).ok_or_else(|| format!("no {pointer} in {value}"))
}
