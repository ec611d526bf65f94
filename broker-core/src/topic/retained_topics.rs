//! The index of retained messages: a map from topic to value, searched by filter on each subscribe.

mod listing;

use super::{TopicFilter, TopicName};
use crate::base::shared_map::{MapCursor, SharedMap};
use crc32c::crc32c;
use serde::Serialize;
use std::cmp::Ordering;
use std::fmt;

/// A map from topic names to values that can also be searched by topic filter.
///
/// Topics are sorted level by level, so each subtree is a contiguous range. A search costs one step
/// per match, plus one seek for each run of non-matching topics, however long the run is. A filter such as
/// `lab/+/alarm` would need a seek for each device, so a second index finds the next topic that ends in `alarm`.
#[derive(Clone, PartialEq)]
pub struct RetainedTopics<V> {
    topics: SharedMap<LevelOrderedTopic, V>,
    /// The same topics, grouped by [`last_level_hash`].
    by_last_level: SharedMap<(u32, LevelOrderedTopic), ()>,
}

/// A topic name that sorts level by level: each topic is directly followed by its descendants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LevelOrderedTopic(TopicName);

impl<V> RetainedTopics<V> {
    /// An empty map.
    pub fn new() -> Self {
        RetainedTopics { topics: SharedMap::new(), by_last_level: SharedMap::new() }
    }

    /// The value of `topic`.
    pub fn get(&self, topic: &TopicName) -> Option<&V> {
        self.topics.find(|other| by_levels(other.0.as_str(), topic.as_str()))
    }

    /// Calls `visit` for each topic that matches `filter`, sorted level by level. The share name is
    /// ignored: the caller must skip shared subscriptions, which get no retained messages.
    /// \[MQTT-4.7.1, 4.7.2-1\]
    pub fn for_each_match(&self, filter: &TopicFilter, mut visit: impl FnMut(&TopicName, &V)) {
        self.scan(filter, None, usize::MAX, true, |topic, value| {
            visit(topic, value);
            true
        });
    }

    /// Like [`RetainedTopics::for_each_match`], from the topic `start` on. Stops after `steps_max` topics,
    /// matching or not, or at a topic for which `visit` returns false. Returns the topic at which to resume.
    ///
    /// `uses_last_levels` changes only the number of steps, and so the topic at which a bounded search stops.
    pub(crate) fn scan(
        &self,
        filter: &TopicFilter,
        start: Option<&TopicName>,
        steps_max: usize,
        uses_last_levels: bool,
        mut visit: impl FnMut(&TopicName, &V) -> bool,
    ) -> Option<&TopicName> {
        let mut levels: Vec<&str> = filter.levels().collect();
        let below = levels.pop_if(|last| *last == "#").is_some();
        let last_level = levels.last().filter(|last| uses_last_levels && !below && **last != "+");
        let (hash, mut candidates) = (last_level.map(|last| last_level_hash(last)), None);
        let search = FilterSearch { levels, below };
        let start = start.map_or_else(|| lower_bound(filter), TopicName::as_str);
        let (mut topics, mut from) =
            (self.topics.iter_from(|topic| by_levels(topic.0.as_str(), start)), String::new());
        for _ in 0..steps_max {
            let (LevelOrderedTopic(topic), value) = topics.next()?;
            match search.step(topic.as_str()) {
                SearchStep::Match if visit(topic, value) => {}
                SearchStep::Match => return Some(topic),
                SearchStep::None => return None,
                SearchStep::SeekTo(prefix, rest) => {
                    from.clear();
                    from.extend([prefix, rest]);
                    let mut target = from.as_str();
                    if let Some(hash) = hash {
                        let candidates = candidates.get_or_insert_with(|| self.by_last_level.iter());
                        self.by_last_level.seek(candidates, |(other, topic)| {
                            other.cmp(&hash).then_with(|| by_levels(topic.0.as_str(), &from))
                        });
                        target = candidates.peek_key().filter(|(other, _)| *other == hash)?.1.0.as_str();
                    }
                    self.topics.seek(&mut topics, |topic| by_levels(topic.0.as_str(), target));
                }
            }
        }
        topics.next().map(|(topic, _)| &topic.0)
    }

    /// Iterates over all topics and their values, sorted level by level.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicName, &V)> {
        self.topics.iter().map(|(topic, value)| (&topic.0, value))
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// The number of topics with a value.
    pub fn len(&self) -> usize {
        self.topics.len()
    }

    /// A cursor over a point-in-time view of all topics.
    pub(crate) fn walk(&self) -> MapCursor<LevelOrderedTopic, V> {
        self.topics.walk()
    }
}

impl<V: Clone> RetainedTopics<V> {
    /// Sets the value of `topic`, and returns the previous value.
    pub fn set(&mut self, topic: TopicName, value: V) -> Option<V> {
        let topic = LevelOrderedTopic(topic);
        let before = self.topics.insert(topic.clone(), value);
        if before.is_none() {
            self.by_last_level.insert((last_level_hash(topic.0.as_str()), topic), ());
        }
        before
    }

    /// Removes `topic` and returns its value.
    pub fn remove(&mut self, topic: &TopicName) -> Option<V> {
        let topic = LevelOrderedTopic(topic.clone());
        let value = self.topics.remove(&topic)?;
        self.by_last_level.remove(&(last_level_hash(topic.0.as_str()), topic));
        Some(value)
    }
}

/// Omits the second index, which follows from the topics.
#[expect(clippy::missing_fields_in_debug)]
impl<V: fmt::Debug> fmt::Debug for RetainedTopics<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetainedTopics").field("topics", &self.topics).finish()
    }
}

/// Hashes the text after the last `/`. Collisions affect the steps of a search, so all replicas need this function.
fn last_level_hash(topic: &str) -> u32 {
    crc32c(topic.rsplit_once('/').map_or(topic, |(_, last)| last).as_bytes())
}

impl<V> Default for RetainedTopics<V> {
    fn default() -> Self {
        RetainedTopics::new()
    }
}

impl Ord for LevelOrderedTopic {
    fn cmp(&self, other: &Self) -> Ordering {
        by_levels(self.0.as_str(), other.0.as_str())
    }
}

impl PartialOrd for LevelOrderedTopic {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Compares two topics bytewise, except that `/` sorts before every other byte.
pub(crate) fn by_levels(left: &str, right: &str) -> Ordering {
    by_level_bytes(left.as_bytes(), right.as_bytes())
}

fn by_level_bytes(left: &[u8], right: &[u8]) -> Ordering {
    let words = left.as_chunks::<8>().0.iter().zip(right.as_chunks::<8>().0);
    let same = 8 * words.take_while(|(left, right)| left == right).count();
    let (left, right) = (&left[same..], &right[same..]);
    let same = left.iter().zip(right).take_while(|(left, right)| left == right).count();
    match (left.get(same), right.get(same)) {
        (Some(b'/'), Some(_)) => Ordering::Less,
        (Some(_), Some(b'/')) => Ordering::Greater,
        (left, right) => left.cmp(&right),
    }
}

/// The filter that a search matches against.
struct FilterSearch<'f> {
    /// The levels of the filter, without a trailing `#`.
    levels: Vec<&'f str>,
    /// Whether the filter ends in `#`, so that all descendant topics match too.
    below: bool,
}

/// The result of testing one topic during a search.
enum SearchStep<'s> {
    /// The topic matches.
    Match,
    /// Neither this topic nor any later one matches, so the search ends.
    None,
    /// The topic does not match. Resume the search at the key formed by concatenating the two
    /// strings, because no topic before that key matches.
    SeekTo(&'s str, &'s str),
}

/// Appended to a topic, this gives a key just past all its descendants, because `/` sorts first and
/// topics cannot contain U+0000.
const AFTER_DESCENDANTS: &str = "\u{1}";

/// A lower bound on the matching topics: the filter's levels before the first wildcard.
fn lower_bound(filter: &TopicFilter) -> &str {
    let text = filter.as_str();
    let wildcard = text.bytes().position(|byte| matches!(byte, b'+' | b'#'));
    wildcard.map_or(text, |at| &text[..at.saturating_sub(1)])
}

impl FilterSearch<'_> {
    fn step<'s>(&'s self, topic: &'s str) -> SearchStep<'s> {
        // `at` is the start of the next level. `wildcard_end` is the end of the last level matched by `+`.
        let (mut at, mut wildcard_end) = (0, None);
        // A wildcard in the first level does not match `$...`. [MQTT-4.7.2-1]
        if topic.starts_with('$') && self.levels.first().is_none_or(|first| *first == "+") {
            return SearchStep::SeekTo(&topic[..end_of_level(topic, 0)], AFTER_DESCENDANTS);
        }
        for expected in &self.levels {
            if at > topic.len() {
                // The topic has too few levels. Its descendants may match, and they sort next.
                return SearchStep::SeekTo(topic, "/");
            }
            let end = end_of_level(topic, at);
            if *expected == "+" {
                wildcard_end = Some(end);
            } else {
                match topic[at..end].cmp(expected) {
                    Ordering::Equal => {}
                    Ordering::Less => return SearchStep::SeekTo(&topic[..at], expected),
                    Ordering::Greater => return SearchStep::skip_subtree(topic, wildcard_end),
                }
            }
            at = end + 1;
        }
        if at > topic.len() || self.below {
            SearchStep::Match
        } else {
            // The topic has too many levels, as do all other descendants of the matched prefix.
            SearchStep::SeekTo(&topic[..at - 1], AFTER_DESCENDANTS)
        }
    }
}

impl<'s> SearchStep<'s> {
    /// Skips all descendants of the prefix `topic[..end]`. Ends the search if `end` is `None`.
    fn skip_subtree(topic: &'s str, end: Option<usize>) -> Self {
        end.map_or(SearchStep::None, |end| SearchStep::SeekTo(&topic[..end], AFTER_DESCENDANTS))
    }
}

/// The end offset of the level that starts at offset `at`.
fn end_of_level(topic: &str, at: usize) -> usize {
    let rest = &topic.as_bytes()[at..];
    at + rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len())
}
