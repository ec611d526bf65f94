//! Errors and warnings with a position in the file.

/// The longest piece of a file that a message quotes, in characters.
const QUOTE_CHARS_MAX: usize = 100;
/// The most alternatives that a message lists.
const ALTERNATIVES_MAX: usize = 50;

/// A message about one position in a file.
#[derive(Clone, Debug)]
pub(super) struct Diagnostic {
    /// The byte offset in the file's text.
    offset: usize,
    message: String,
}

impl Diagnostic {
    pub(super) fn new(offset: usize, message: impl Into<String>) -> Self {
        Diagnostic { offset, message: message.into() }
    }

    /// Names the key whose value the message is about.
    pub(super) fn for_key(self, key: &str) -> Self {
        Diagnostic { message: format!("`{key}`: {}", self.message), ..self }
    }

    /// Formats the message as `FILE:LINE:COLUMN: MESSAGE`, followed by the line itself.
    pub(super) fn render(&self, file: &str, text: &str) -> String {
        let before = &text[..text.floor_char_boundary(self.offset)];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let line = before.matches('\n').count() + 1;
        let column = before[line_start..].chars().count() + 1;
        let source = excerpt(text[line_start..].lines().next().unwrap_or_default());
        format!("{file}:{line}:{column}: {}\n{line:>5} | {source}", self.message)
    }
}

/// Shortens text from the file, and replaces the control characters that a terminal would execute.
pub(super) fn excerpt(text: &str) -> String {
    let printable = |character: char| match character {
        '\t' => ' ',
        _ if character.is_control() => char::REPLACEMENT_CHARACTER,
        _ => character,
    };
    let mut characters = text.chars().map(printable);
    let start: String = characters.by_ref().take(QUOTE_CHARS_MAX).collect();
    if characters.next().is_some() { start + "..." } else { start }
}

/// The candidate that `word` is most likely a misspelling of.
pub(super) fn nearest<'a>(word: &str, candidates: &[&'a str]) -> Option<&'a str> {
    let word = excerpt(word).to_lowercase();
    let distances = candidates.iter().filter_map(|candidate| {
        let lowercase = excerpt(candidate).to_lowercase();
        let distance = strsim::damerau_levenshtein(&word, &lowercase);
        let shorter = word.len().min(lowercase.len());
        let is_prefix = shorter >= 4 && (word.starts_with(&lowercase) || lowercase.starts_with(&word));
        (is_prefix || distance <= (word.len() / 3).max(1)).then_some((distance, *candidate))
    });
    distances.min_by_key(|(distance, _)| *distance).map(|(_, candidate)| candidate)
}

/// Suggests the nearest candidate, or lists the candidates if none is near.
pub(super) fn suggestion(word: &str, candidates: &[&str]) -> String {
    if let Some(candidate) = nearest(word, candidates) {
        return format!("did you mean `{}`?", excerpt(candidate));
    }
    let listed: Vec<String> = candidates.iter().take(ALTERNATIVES_MAX).map(|name| excerpt(name)).collect();
    let rest = if candidates.len() > listed.len() { ", ..." } else { "" };
    format!("use one of: {}{rest}", listed.join(", "))
}
