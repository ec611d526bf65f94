//! Topic filters: parsing, validation and matching.

use super::name::{TopicError, TopicName, levels};
use crate::base::interner;
use bytestring::ByteString;
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

/// A valid topic filter, with its share name if it is a shared subscription. \[MQTT-4.7, 4.8.2\]
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct TopicFilter(Arc<FilterParts>);

/// The texts of a filter. They are behind one pointer because filters are the keys of many small
/// `BTreeMap`s, each of which allocates space for eleven keys.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename = "TopicFilter")]
struct FilterParts {
    share: Option<Box<str>>,
    filter: Box<str>,
}

impl TopicFilter {
    /// Parses `text`, including the shared subscription form `$share/NAME/FILTER`.
    ///
    /// # Errors
    /// If `text` is not a valid topic filter.
    pub fn parse(text: &ByteString) -> Result<Self, TopicError> {
        if text.len() > usize::from(u16::MAX) {
            return Err(TopicError::TooLong);
        }
        let Some(rest) = text.strip_prefix("$share/") else {
            check(text)?;
            return Ok(TopicFilter::new(None, text));
        };
        let (name, filter) = rest.split_once('/').ok_or(TopicError::BadShare)?;
        if name.is_empty() || filter.is_empty() || name.contains(['+', '#']) {
            return Err(TopicError::BadShare);
        }
        check(filter)?;
        if name.contains('\0') {
            return Err(TopicError::Null);
        }
        Ok(TopicFilter::new(Some(name), filter))
    }

    fn new(share: Option<&str>, filter: &str) -> Self {
        TopicFilter(Arc::new(FilterParts { share: share.map(Box::from), filter: filter.into() }))
    }

    /// The same as `clone`: a filter never keeps its packet's buffer alive.
    #[must_use]
    pub(crate) fn owned(&self) -> Self {
        self.clone()
    }

    /// The share name of a shared subscription.
    pub fn share(&self) -> Option<&str> {
        self.0.share.as_deref()
    }

    /// The filter without `$share/NAME/`.
    pub fn as_str(&self) -> &str {
        &self.0.filter
    }

    /// The levels of the filter without `$share/NAME/`.
    pub fn levels(&self) -> impl Iterator<Item = &str> {
        levels(&self.0.filter)
    }

    /// Whether `topic` matches this filter. \[MQTT-4.7.1, 4.7.2-1\]
    pub fn matches(&self, topic: &TopicName) -> bool {
        self.matches_text(topic.as_str())
    }

    pub(crate) fn matches_text(&self, topic: &str) -> bool {
        if topic.starts_with('$') && self.0.filter.starts_with(['+', '#']) {
            return false;
        }
        // Wildcards occupy whole levels, so matching can compare bytes without splitting into
        // levels.
        let (mut filter, mut topic) = (self.0.filter.as_bytes(), topic.as_bytes());
        loop {
            (filter, topic) = match (filter, topic) {
                ([pattern, filter @ ..], [byte, topic @ ..]) if pattern == byte => (filter, topic),
                ([b'+', filter @ ..], _) => {
                    (filter, &topic[topic.iter().take_while(|byte| **byte != b'/').count()..])
                }
                // "a/#" matches "a" too: '#' includes the parent level.
                ([b'#'], _) | ([] | [b'/', b'#'], []) => return true,
                _ => return false,
            };
        }
    }
}

fn check(filter: &str) -> Result<(), TopicError> {
    if filter.is_empty() {
        return Err(TopicError::Empty);
    }
    if filter.contains('\0') {
        return Err(TopicError::Null);
    }
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        match level {
            "#" if levels.peek().is_some() => return Err(TopicError::HashNotLast),
            "#" | "+" => {}
            _ if level.contains('#') => return Err(TopicError::HashNotLast),
            _ if level.contains('+') => return Err(TopicError::PlusNotAlone),
            _ => {}
        }
    }
    Ok(())
}

/// A filter that spans shards is in an entry of each. Recently decoded filters are therefore kept, so that all
/// shards of a node share one copy.
impl<'de> Deserialize<'de> for TopicFilter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        const SLOTS: usize = 1_024;
        thread_local! {
            static RECENT: RefCell<[Option<TopicFilter>; SLOTS]> = const { RefCell::new([const { None }; SLOTS]) };
        }
        #[derive(Deserialize)]
        #[serde(rename = "TopicFilter")]
        struct Texts<'a> {
            share: Option<Box<str>>,
            #[serde(borrow)]
            filter: Cow<'a, str>,
        }
        let Texts { share, filter } = Texts::deserialize(deserializer)?;
        let Some(slot) = interner::slot::<SLOTS>(filter.as_bytes()).filter(|_| share.is_none()) else {
            return Ok(TopicFilter::new(share.as_deref(), &filter));
        };
        Ok(RECENT.with_borrow_mut(|recent| {
            recent[slot].take_if(|other| other.as_str() != filter);
            recent[slot].get_or_insert_with(|| TopicFilter::new(None, &filter)).clone()
        }))
    }
}

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicFilter").field("share", &self.0.share).field("filter", &self.0.filter).finish()
    }
}

impl fmt::Display for TopicFilter {
    /// Formats the filter as the client sent it, including any `$share/NAME/` prefix.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.share {
            Some(share) => write!(f, "$share/{share}/{}", self.0.filter),
            None => f.write_str(&self.0.filter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteString, TopicError, TopicFilter, TopicName};

    fn filter(text: &str) -> Result<TopicFilter, TopicError> {
        TopicFilter::parse(&ByteString::from(text))
    }

    #[test]
    fn filters_match_per_specification() {
        let cases = [
            ("a/b", "a/b", true),
            ("a/b", "a/b/c", false),
            ("a/+", "a/b", true),
            ("a/+", "a/", true),
            ("a/+", "a", false),
            ("+", "/", false),
            ("+/+", "/", true),
            ("a/#", "a", true),
            ("a/#", "a/b/c", true),
            ("a/#", "ab", false),
            ("#", "a/b", true),
            ("#", "$SYS/x", false),
            ("+/x", "$SYS/x", false),
            ("$SYS/#", "$SYS/x", true),
            ("é/+", "é/x", true),
            ("A", "a", false),
        ];
        for (pattern, topic, expected) in cases {
            let topic = TopicName::parse(ByteString::from(topic)).expect("a valid name");
            assert_eq!(
                filter(pattern).expect("a valid filter").matches(&topic),
                expected,
                "{pattern} ~ {topic}"
            );
        }
    }

    #[test]
    fn bad_filters_are_refused_with_the_rule_they_break() {
        let cases = [
            ("", TopicError::Empty),
            ("a/#/b", TopicError::HashNotLast),
            ("a#", TopicError::HashNotLast),
            ("a+/b", TopicError::PlusNotAlone),
            ("$share/g", TopicError::BadShare),
            ("$share//a", TopicError::BadShare),
            ("$share/g/", TopicError::BadShare),
            ("$share/g+/a", TopicError::BadShare),
            ("a\0", TopicError::Null),
        ];
        for (text, error) in cases {
            assert_eq!(filter(text), Err(error), "{text:?}");
        }
    }

    #[test]
    fn a_filter_has_the_size_of_a_pointer() {
        assert_eq!(size_of::<TopicFilter>(), size_of::<usize>());
    }

    #[test]
    fn a_share_name_is_split_off() {
        let shared = filter("$share/g/a/+").expect("valid");
        assert_eq!((shared.share(), shared.as_str()), (Some("g"), "a/+"));
        assert_eq!(shared.to_string(), "$share/g/a/+");
    }
}
