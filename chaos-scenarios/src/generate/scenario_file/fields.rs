//! Maps the keys of one TOML table to Rust fields, in either direction.
//!
//! Each part of the format is one function that visits its fields with a [`TableVisitor`]. The same function
//! reads and writes, so both directions agree on keys and defaults. A default may depend on fields that
//! were visited earlier.
//!
//! Reading continues after an error, and leaves the field at its default. One error is reported: the
//! table's own most fundamental [`ErrorKind`], or else the first error of a nested table.

use super::diagnostic::{Diagnostic, excerpt, nearest, suggestion};
use std::collections::BTreeSet;
use std::mem::discriminant;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// A TOML value with its position.
pub(super) type TomlItem<'a> = Spanned<DeValue<'a>>;

/// Converts between a TOML value and a `T`.
pub(super) trait TomlCodec<T> {
    fn decode(&self, item: &TomlItem<'_>) -> Result<T, Diagnostic>;
    fn encode(&self, value: &T) -> String;
}

/// The error for a value of the wrong type.
pub(super) fn wrong_type(item: &TomlItem<'_>, expected: &str) -> Diagnostic {
    let found = item.get_ref().type_str();
    let article = if found.starts_with(['a', 'i']) { "an" } else { "a" };
    Diagnostic::new(item.span().start, format!("expected {expected}, but found {article} {found}"))
}

/// Classes of errors. An error of an earlier class often causes errors of the later classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ErrorKind {
    InvalidValue,
    UnknownKey,
    MissingKey,
    Inconsistent,
    Nested,
}

/// A reader or writer of one table.
#[derive(Default)]
pub(super) struct TableVisitor<'a> {
    is_reading: bool,
    writes_defaults: bool,
    /// The table being read; `None` if the file omits the table.
    table: Option<&'a DeTable<'a>>,
    /// The byte offset of the table.
    offset: usize,
    /// The dotted name of the table; empty at the top level.
    path: String,
    /// The keys visited so far.
    keys: Vec<String>,
    error: Option<(ErrorKind, Diagnostic)>,
    warnings: Vec<Diagnostic>,
    /// The written keys and values.
    entries: Vec<(String, String)>,
    /// The written tables that have a header.
    sections: String,
    /// The keys visited in written nested tables.
    nested_keys: BTreeSet<String>,
}

impl<'a> TableVisitor<'a> {
    pub(super) fn reader(table: &'a DeTable<'a>, offset: usize) -> Self {
        TableVisitor { is_reading: true, table: Some(table), offset, ..TableVisitor::default() }
    }

    pub(super) fn writer() -> Self {
        TableVisitor::default()
    }

    /// The keys that `visit` writes, and their values, including the defaults.
    pub(super) fn all_entries(visit: impl FnOnce(&mut Self)) -> Vec<(String, String)> {
        let mut fields = TableVisitor { writes_defaults: true, ..TableVisitor::default() };
        visit(&mut fields);
        fields.entries
    }

    pub(super) fn is_reading(&self) -> bool {
        self.is_reading
    }

    /// Whether the table being read contains `key`.
    pub(super) fn contains(&self, key: &str) -> bool {
        self.item(key).is_some()
    }

    /// Accepts `key` without reading its value, so that the caller can report a conflict with another key.
    pub(super) fn allow(&mut self, key: &str) {
        self.declare(key);
    }

    /// Reads `key` if `applies` accepts its value. Another call must visit the key, or it is unknown.
    pub(super) fn peek<T>(
        &mut self,
        key: &str,
        applies: fn(&DeValue<'_>) -> bool,
        codec: &impl TomlCodec<T>,
    ) -> Option<T> {
        let decoded = codec.decode(self.item(key).filter(|item| applies(item.get_ref()))?);
        decoded.map_err(|error| self.report(ErrorKind::InvalidValue, error.for_key(key))).ok()
    }

    /// Visits a key that is omitted when it has its default.
    pub(super) fn optional<T: PartialEq>(
        &mut self,
        key: &str,
        value: &mut T,
        default: T,
        codec: &impl TomlCodec<T>,
    ) {
        if self.is_reading {
            *value = default;
            self.visit(key, value, false, codec);
        } else {
            let differs = self.writes_defaults || *value != default;
            self.visit(key, value, differs, codec);
        }
    }

    /// Visits a key without a default.
    pub(super) fn required<T>(&mut self, key: &str, value: &mut T, codec: &impl TomlCodec<T>) {
        if self.is_reading && !self.contains(key) {
            self.report(ErrorKind::MissingKey, self.missing(key));
        }
        self.visit(key, value, true, codec);
    }

    /// Reads `key` if the table contains it, and writes `key` if `is_written`.
    pub(super) fn visit<T>(&mut self, key: &str, value: &mut T, is_written: bool, codec: &impl TomlCodec<T>) {
        match self.declare(key).map(|item| codec.decode(item)) {
            Some(Ok(decoded)) => *value = decoded,
            Some(Err(error)) => self.report(ErrorKind::InvalidValue, error.for_key(key)),
            None if is_written && !self.is_reading => {
                self.entries.push((key.to_owned(), codec.encode(value)));
            }
            None => {}
        }
    }

    /// Visits the required key that selects a variant of an enum, and with it the table's other keys.
    pub(super) fn variant<T: Clone>(&mut self, key: &str, value: &mut T, variants: &[(&str, T)]) {
        if self.is_reading && !self.contains(key) {
            let mut keys = self.table.into_iter().flatten().map(|(other, _)| other);
            let error = match keys.find(|other| nearest(other.get_ref(), &[key]).is_some()) {
                Some(other) => self.unknown(other.get_ref(), other.span().start, &[key]),
                None => self.missing(key),
            };
            self.report(ErrorKind::InvalidValue, error);
        }
        self.visit(key, value, true, &EnumCodec(variants));
    }

    /// Visits a nested table, which is written as dotted keys.
    pub(super) fn table(&mut self, key: &str, visit: impl FnOnce(&mut TableVisitor<'a>)) {
        let item = self.declare(key);
        let nested = self.visit_nested(key, item, visit);
        self.entries.extend(nested.entries.into_iter().map(|(name, value)| (format!("{key}.{name}"), value)));
    }

    /// Visits a nested table, which is written under a header.
    pub(super) fn section(&mut self, key: &str, visit: impl FnOnce(&mut TableVisitor<'a>)) {
        let item = self.declare(key);
        let nested = self.visit_nested(key, item, visit);
        if !nested.entries.is_empty() {
            self.sections += &format!("\n[{}]\n", nested.path);
        }
        self.sections += &nested.text();
    }

    /// Visits an array of at most `count_max` tables. Each element that is read starts as `blank`.
    pub(super) fn array<T: Clone>(
        &mut self,
        key: &str,
        (values, blank): (&mut Vec<T>, &T),
        count_max: usize,
        mut visit: impl FnMut(&mut TableVisitor<'a>, &mut T),
    ) {
        let item = self.declare(key);
        if !self.is_reading {
            for value in values {
                let nested = self.visit_nested(key, None, |fields| visit(fields, value));
                self.sections += &format!("\n[[{}]]\n{}", nested.path, nested.text());
            }
            return;
        }
        let Some(item) = item else { return };
        let Some(items) = item.get_ref().as_array() else {
            let expected = format!("tables that each begin with [[{}]]", self.path_of(key));
            return self.report(ErrorKind::InvalidValue, wrong_type(item, &expected).for_key(key));
        };
        if let Some(excess) = items.get(count_max) {
            let message = format!(
                "there are {} [[{}]] tables, but the limit is {count_max}; remove some",
                items.len(),
                self.path_of(key)
            );
            return self.report(ErrorKind::InvalidValue, Diagnostic::new(excess.span().start, message));
        }
        for item in items.iter() {
            if self.error.is_some() {
                return;
            }
            let mut value = blank.clone();
            self.visit_nested(key, Some(item), |fields| visit(fields, &mut value));
            values.push(value);
        }
    }

    /// Rejects the value of `key` unless `is_valid`.
    pub(super) fn ensure(&mut self, is_valid: bool, key: &str, message: impl FnOnce() -> String) {
        if self.is_reading && !is_valid {
            self.report(ErrorKind::Inconsistent, Diagnostic::new(self.offset_of(key), message()));
        }
    }

    /// Prepares a warning at the value of `key`, for a condition that is known only later.
    pub(super) fn diagnostic(&self, key: &str, message: String) -> Diagnostic {
        Diagnostic::new(self.offset_of(key), message)
    }

    /// Warns about a valid value that is probably unintended.
    pub(super) fn warn(&mut self, warning: Diagnostic) {
        self.warnings.push(warning);
    }

    /// Ends reading, and returns the warnings.
    pub(super) fn finish(&mut self) -> Result<Vec<Diagnostic>, Diagnostic> {
        let keys: Vec<&str> = self.keys.iter().map(String::as_str).collect();
        let present = self.table.into_iter().flatten().map(|(key, _)| key);
        let unknown =
            present.filter(|key| !keys.contains(&&**key.get_ref())).min_by_key(|key| key.span().start);
        if let Some(key) = unknown {
            let error = self.unknown(key.get_ref(), key.span().start, &keys);
            self.report(ErrorKind::UnknownKey, error);
        }
        match self.error.take() {
            Some((_, error)) => Err(error),
            None => Ok(std::mem::take(&mut self.warnings)),
        }
    }

    /// The written table, one key on each line.
    pub(super) fn text(&self) -> String {
        let lines = self.entries.iter().map(|(key, value)| format!("{key} = {value}\n"));
        lines.collect::<String>() + &self.sections
    }

    /// The written table as an inline table.
    pub(super) fn inline_text(&self) -> String {
        let entries: Vec<String> =
            self.entries.iter().map(|(key, value)| format!("{key} = {value}")).collect();
        format!("{{ {} }}", entries.join(", "))
    }

    /// Every key that this writer visited, including the keys of nested tables.
    #[cfg(test)]
    pub(super) fn visited_keys(self) -> BTreeSet<String> {
        self.keys.into_iter().chain(self.nested_keys).collect()
    }

    fn visit_nested(
        &mut self,
        key: &str,
        item: Option<&'a TomlItem<'a>>,
        visit: impl FnOnce(&mut TableVisitor<'a>),
    ) -> TableVisitor<'a> {
        let table = item.and_then(|item| item.get_ref().as_table());
        if let (Some(item), None) = (item, table) {
            let others: Vec<&str> =
                self.keys.iter().map(String::as_str).filter(|other| *other != key).collect();
            let hint = nearest(key, &others).map(|other| format!(" (did you mean `{other}`?)"));
            let error = wrong_type(item, &format!("a table{}", hint.unwrap_or_default()));
            self.report(ErrorKind::InvalidValue, error.for_key(key));
        }
        let offset = item.map_or(self.offset, |item| item.span().start);
        let path = self.path_of(key);
        let mut nested =
            TableVisitor { is_reading: self.is_reading, table, offset, path, ..TableVisitor::default() };
        visit(&mut nested);
        match nested.finish() {
            Ok(warnings) => self.warnings.extend(warnings),
            Err(error) => self.report(ErrorKind::Nested, error),
        }
        if cfg!(test) && !self.is_reading {
            self.nested_keys.extend(nested.keys.drain(..));
            self.nested_keys.append(&mut nested.nested_keys);
        }
        nested
    }

    fn declare(&mut self, key: &str) -> Option<&'a TomlItem<'a>> {
        if !self.keys.iter().any(|known| known == key) {
            self.keys.push(key.to_owned());
        }
        self.item(key)
    }

    fn item(&self, key: &str) -> Option<&'a TomlItem<'a>> {
        self.table?.get(key)
    }

    fn offset_of(&self, key: &str) -> usize {
        self.item(key).map_or(self.offset, |item| item.span().start)
    }

    fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    fn location(&self) -> String {
        if self.path.is_empty() { String::new() } else { format!(" in `{}`", self.path) }
    }

    fn missing(&self, key: &str) -> Diagnostic {
        Diagnostic::new(self.offset, format!("missing key `{key}`{}; add it to this table", self.location()))
    }

    fn unknown(&self, key: &str, offset: usize, valid: &[&str]) -> Diagnostic {
        let message =
            format!("unknown key `{}`{}; {}", excerpt(key), self.location(), suggestion(key, valid));
        Diagnostic::new(offset, message)
    }

    fn report(&mut self, problem: ErrorKind, error: Diagnostic) {
        if self.error.as_ref().is_none_or(|(reported, _)| problem < *reported) {
            self.error = Some((problem, error));
        }
    }
}

/// The variants of an enum, by name.
pub(super) struct EnumCodec<'a, T>(pub(super) &'a [(&'a str, T)]);

impl<T: Clone> TomlCodec<T> for EnumCodec<'_, T> {
    fn decode(&self, item: &TomlItem<'_>) -> Result<T, Diagnostic> {
        let expected = || wrong_type(item, &format!("a string such as \"{}\"", self.0[0].0));
        let text = item.get_ref().as_str().ok_or_else(expected)?;
        let found = self.0.iter().find(|(name, _)| *name == text);
        found.map(|(_, value)| value.clone()).ok_or_else(|| {
            let names: Vec<&str> = self.0.iter().map(|(name, _)| *name).collect();
            let message = format!("unknown value \"{}\"; {}", excerpt(text), suggestion(text, &names));
            Diagnostic::new(item.span().start, message)
        })
    }

    fn encode(&self, value: &T) -> String {
        let found = self.0.iter().find(|(_, variant)| discriminant(variant) == discriminant(value));
        format!("\"{}\"", found.expect("every variant has a name").0)
    }
}
