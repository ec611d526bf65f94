//! One line of `mosquitto.conf`, and the group of lines that configure one listener or bridge.

use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::rc::Rc;
use std::str::FromStr;

/// Maximum number of notes (differences from mosquitto) that the import reports for one line of
/// `mosquitto.conf`. A `password_file` line, for example, collects the notes on all entries of that file.
const NOTES_MAX: usize = 1_000;

/// One option line of `mosquitto.conf`. It records whether the import used it, and any differences from
/// mosquitto, so that the import's report cannot miss a line.
pub(super) struct MosquittoOptionLine {
    pub(super) name: &'static str,
    pub(super) value: String,
    /// The option as written.
    pub(super) spelling: String,
    /// The file, line number and option name, for messages. Omits the value, which may be a secret.
    origin: String,
    accepts_wider_access: bool,
    is_used: Cell<bool>,
    notes: RefCell<Vec<String>>,
    /// The number of notes beyond [`NOTES_MAX`].
    suppressed_notes: Cell<u64>,
    /// The differences from mosquitto that give clients more access, accepted with `--accept-wider-access`.
    widenings: RefCell<Vec<String>>,
}

impl MosquittoOptionLine {
    pub(super) fn new(
        name: &'static str,
        (line, word, value): (usize, &str, &str),
        file: &Path,
        accepts_wider_access: bool,
    ) -> Self {
        MosquittoOptionLine {
            name,
            value: value.to_owned(),
            spelling: word.to_owned(),
            // Cut the name at `:` or `=`: a mistyped `plugin_opt_NAME=VALUE` could contain a secret.
            origin: format!("{}:{line}: {}", file.display(), word.split([':', '=']).next().unwrap_or(word)),
            accepts_wider_access,
            is_used: Cell::new(false),
            notes: RefCell::default(),
            suppressed_notes: Cell::new(0),
            widenings: RefCell::default(),
        }
    }

    pub(super) fn error(&self, reason: impl Display) -> Failure {
        Failure::run(plain(&format!("{}: {reason}", self.origin)))
    }

    /// Reports a difference from mosquitto.
    pub(super) fn note(&self, difference: impl Display) {
        let mut notes = self.notes.borrow_mut();
        if notes.len() == NOTES_MAX {
            return self.suppressed_notes.set(self.suppressed_notes.get() + 1);
        }
        let note = format!("{}: {difference}", self.origin);
        if !notes.contains(&note) {
            notes.push(note);
        }
    }

    /// Reports a difference from mosquitto that gives clients more access. Fails without
    /// `--accept-wider-access`.
    pub(super) fn widens_access(&self, difference: impl Display) -> Result<(), Failure> {
        if !self.accepts_wider_access {
            return Err(self.error(format!("{difference}; or import anyway with --accept-wider-access")));
        }
        self.mark_used().widenings.borrow_mut().push(format!("{}: {difference}", self.origin));
        Ok(())
    }

    pub(super) fn take_notes(&self) -> Vec<String> {
        let (mut notes, suppressed) = (self.notes.take(), self.suppressed_notes.take());
        notes.extend((suppressed > 0).then(|| format!("{}: {suppressed} more differences", self.origin)));
        notes
    }

    pub(super) fn take_widenings(&self) -> Vec<String> {
        self.widenings.take()
    }

    pub(super) fn mark_used(&self) -> &Self {
        self.is_used.set(true);
        self
    }

    pub(super) fn is_used(&self) -> bool {
        self.is_used.get()
    }

    /// The words of the value, up to a comment. The first word may be the topic filter `#`.
    pub(super) fn words(&self) -> impl Iterator<Item = &str> {
        let mut words = self.value.split_ascii_whitespace();
        words.next().into_iter().chain(words.take_while(|word| !word.starts_with('#')))
    }

    pub(super) fn word(&self) -> &str {
        self.words().next().unwrap_or_default()
    }

    /// Parses one word of the value. `expected` describes a valid word.
    pub(super) fn parse<T: FromStr>(&self, word: &str, expected: &str) -> Result<T, Failure> {
        word.parse().map_err(|_| self.unexpected(word, expected))
    }

    pub(super) fn unexpected(&self, word: &str, expected: &str) -> Failure {
        self.error(format!("{word:?} is not {expected}; correct the line"))
    }

    pub(super) fn boolean(&self) -> Result<bool, Failure> {
        match self.word() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            word => Err(self.unexpected(word, "`true` or `false`")),
        }
    }

    pub(super) fn integer(&self) -> Result<i64, Failure> {
        self.parse(self.word(), "a whole number")
    }
}

/// The directives of the broker, of one listener or of one bridge. A lookup marks them as used.
#[derive(Default)]
pub(super) struct ConfSection(BTreeMap<&'static str, Vec<Rc<MosquittoOptionLine>>>);

impl ConfSection {
    pub(super) fn push(&mut self, directive: Rc<MosquittoOptionLine>) {
        self.push_as(directive.name, directive);
    }

    /// Adds a directive that has the effect of the option `name`.
    pub(super) fn push_as(&mut self, name: &'static str, directive: Rc<MosquittoOptionLine>) {
        self.0.entry(name).or_default().push(directive);
    }

    /// The directives of `self` and then of `other` that have one of these `names`.
    pub(super) fn merged(&self, other: &ConfSection, names: &[&str]) -> ConfSection {
        let mut merged = ConfSection::default();
        for (name, directives) in self.0.iter().chain(&other.0).filter(|(name, _)| names.contains(name)) {
            merged.0.entry(name).or_default().extend_from_slice(directives);
        }
        merged
    }

    /// The last directive of this name, without marking it as used.
    pub(super) fn peek(&self, name: &str) -> Option<&MosquittoOptionLine> {
        self.0.get(name)?.last().map(Rc::as_ref)
    }

    pub(super) fn all(&self, name: &str) -> Vec<&MosquittoOptionLine> {
        self.0.get(name).into_iter().flatten().map(|directive| directive.mark_used()).collect()
    }

    /// An option whose last value applies.
    pub(super) fn last(&self, name: &str) -> Option<&MosquittoOptionLine> {
        self.all(name).pop()
    }

    /// An option that mosquitto accepts only once, such as a path.
    pub(super) fn single(&self, name: &str) -> Result<Option<&MosquittoOptionLine>, Failure> {
        let all = self.all(name);
        match all.iter().find(|directive| directive.value != all[0].value) {
            Some(second) => Err(second.error("an earlier line sets another value; remove one of the two")),
            None => Ok(all.first().copied()),
        }
    }

    pub(super) fn boolean(&self, name: &str, default: bool) -> Result<bool, Failure> {
        self.last(name).map_or(Ok(default), MosquittoOptionLine::boolean)
    }

    /// A boolean option, if it is true.
    pub(super) fn enabled(&self, name: &str) -> Result<Option<&MosquittoOptionLine>, Failure> {
        Ok(if self.boolean(name, false)? { self.peek(name) } else { None })
    }

    /// A limit with its value, unless that is zero or negative, which means no limit.
    pub(super) fn limit(&self, name: &str) -> Result<Option<(&MosquittoOptionLine, i64)>, Failure> {
        let Some(directive) = self.last(name) else { return Ok(None) };
        let value = directive.integer()?.min(u32::MAX.into());
        Ok((value > 0).then_some((directive, value)))
    }
}
