//! Topic names: parsing and validation.

use super::characters::any_byte;
use crate::base::interner;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The first level of the topics on which bridges store the messages that they could not forward.
pub(crate) const DEAD_LETTER_LEVEL: &str = "$dead-letter";

/// A valid topic name: at least one character, no wildcard, no U+0000.
/// \[MQTT-4.7.1-1, 4.7.3-1, 4.7.3-2\]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicName(#[serde(deserialize_with = "interner::deserialize")] ByteString);

impl TopicName {
    /// Parses `text`.
    ///
    /// # Errors
    /// If `text` is not a valid topic name.
    #[inline]
    pub fn parse(text: ByteString) -> Result<Self, TopicError> {
        if text.is_empty() {
            return Err(TopicError::Empty);
        }
        if text.len() > usize::from(u16::MAX) {
            return Err(TopicError::TooLong);
        }
        if any_byte(&text, |byte| (byte == 0) | (byte == b'+') | (byte == b'#')) {
            return Err(if text.contains('\0') { TopicError::Null } else { TopicError::WildcardInName });
        }
        Ok(TopicName(text))
    }

    /// Wraps text that is already validated, such as the topic of a decoded PUBLISH.
    /// Simulations check the name again.
    pub(crate) fn of_parsed(text: ByteString) -> Self {
        audit!(
            TopicName::parse(text.clone())
                .map(drop)
                .map_err(|error| format!("uses an unvalidated topic name; {error}"))
        );
        TopicName(text)
    }

    /// Detaches the name from its packet's buffer, so that storing the name does not keep that buffer alive.
    #[must_use]
    pub(crate) fn owned(&self) -> Self {
        TopicName(interner::intern(self.0.as_bytes()).expect("a topic name is UTF-8"))
    }

    /// The topic as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The underlying reference-counted string.
    pub fn text(&self) -> &ByteString {
        &self.0
    }

    /// Converts into the underlying string.
    pub fn into_text(self) -> ByteString {
        self.0
    }

    /// Iterates over the levels from left to right, including empty levels.
    pub fn levels(&self) -> impl Iterator<Item = &str> {
        levels(&self.0)
    }

    /// Whether the first character is `$`: filters that begin with a wildcard do not match it.
    /// \[MQTT-4.7.2-1\]
    pub(crate) fn is_dollar(&self) -> bool {
        self.0.starts_with('$')
    }

    /// Whether only the broker may publish to this topic. As an exception within `$SYS`, a mosquitto
    /// bridge may publish its state under `$SYS/broker/connection/`.
    pub(crate) fn is_reserved(&self) -> bool {
        if !self.is_system() {
            return self.is_dead_letter();
        }
        !self.as_str().strip_prefix("$SYS/broker/connection/").is_some_and(|rest| rest.ends_with("/state"))
    }

    /// Whether the first level is `$SYS`.
    pub fn is_system(&self) -> bool {
        self.is_dollar() && self.levels().next() == Some("$SYS")
    }

    pub(crate) fn is_dead_letter(&self) -> bool {
        self.is_dollar() && self.levels().next() == Some(DEAD_LETTER_LEVEL)
    }
}

/// The first level of a name or filter, and the others. Levels are too short for the search of `str::split`.
#[inline]
pub(super) fn split_level(text: &str) -> (&str, Option<&str>) {
    let end = text.bytes().position(|byte| byte == b'/');
    end.map_or((text, None), |end| (&text[..end], Some(&text[end + 1..])))
}

/// The levels of a name or filter, including empty ones.
pub(super) fn levels(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let level;
        (level, rest) = split_level(rest?);
        Some(level)
    })
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a string is not a valid topic name or topic filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    /// The string is empty. \[MQTT-4.7.3-1\]
    #[error("the topic is empty")]
    Empty,
    /// The string contains U+0000. \[MQTT-4.7.3-2\]
    #[error("the topic contains U+0000")]
    Null,
    /// The string is longer than 65,535 bytes. \[MQTT-4.7.3-3\]
    #[error("the topic is longer than 65535 bytes")]
    TooLong,
    /// A topic name contains `+` or `#`. \[MQTT-3.3.2-2\]
    #[error("a topic name cannot contain '+' or '#'")]
    WildcardInName,
    /// `+` does not occupy a whole level. \[MQTT-4.7.1-2\]
    #[error("'+' must fill a whole level, as in 'a/+/b'")]
    PlusNotAlone,
    /// `#` is not the whole last level. \[MQTT-4.7.1-1\]
    #[error("'#' must be the last level, as in 'a/#'")]
    HashNotLast,
    /// The share name after `$share/` is empty or contains a wildcard, or no filter follows it.
    /// \[MQTT-4.8.2-1, 4.8.2-2\]
    #[error("a shared subscription must be '$share/NAME/FILTER', with no '+', '#' or '/' in NAME")]
    BadShare,
}
