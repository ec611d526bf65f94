//! Iterates over retained topics in the order of listings: by their bytes, with the topics that begin with `$` last.
//!
//! The index has another order, in which `/` is the lowest byte. But the topics that continue a prefix with a range
//! of bytes on one side of `/` are adjacent in both orders, so a listing is a sequence of such spans.

use super::{LevelOrderedTopic, RetainedTopics, by_level_bytes};
use crate::base::shared_map::Iter;
use crate::topic::TopicName;

/// The ranges of a topic's first byte, and of a later byte, in the order of listings.
const FIRST_BYTES: [(u8, u8); 5] = [(1, b'#'), (b'%', b'.'), (b'/', b'/'), (b'0', u8::MAX), (b'$', b'$')];
const LATER_BYTES: [(u8, u8); 3] = [(1, b'.'), (b'/', b'/'), (b'0', u8::MAX)];

/// The topics that continue `prefix` with a byte from `first` to `last`.
struct Span<'t> {
    prefix: &'t [u8],
    first: u8,
    last: u8,
}

struct Listing<'t, V> {
    index: &'t RetainedTopics<V>,
    /// The remaining spans. The last one comes next.
    spans: Vec<Span<'t>>,
    /// The position of the last search, from which a search for a later key can continue.
    position: Iter<'t, LevelOrderedTopic, V>,
    /// A key that is not below any topic before `position`.
    passed: Vec<u8>,
    start: Vec<u8>,
}

impl<V> RetainedTopics<V> {
    /// The topics that begin with `prefix` and follow `after`, in the order of listings. A step costs a few seeks.
    pub(crate) fn listed<'t>(
        &'t self,
        prefix: &'t str,
        after: Option<&'t str>,
    ) -> impl Iterator<Item = (&'t TopicName, &'t V)> {
        let position = self.topics.iter();
        let mut listing =
            Listing { index: self, spans: Vec::new(), position, passed: Vec::new(), start: Vec::new() };
        let key = |topic: &'t str| (topic.starts_with('$'), topic);
        let mut own = None;
        match after.filter(|after| key(after) >= key(prefix)) {
            Some(after) if after.starts_with(prefix) => {
                (prefix.len()..=after.len()).for_each(|at| listing.push_after(after.as_bytes(), at));
            }
            Some(_) => {}
            None => {
                own = self.topics.iter_from(|it| by_level_bytes(bytes_of(it), prefix.as_bytes())).next();
                listing.push_after(prefix.as_bytes(), prefix.len());
            }
        }
        let own = own.filter(|(topic, _)| topic.0.as_str() == prefix);
        own.into_iter().chain(listing).map(|(topic, value)| (&topic.0, value))
    }
}

impl<'t, V> Listing<'t, V> {
    /// Adds the spans that follow `topic`, and first differ from it at the byte `at`.
    fn push_after(&mut self, topic: &'t [u8], at: usize) {
        let prefix = &topic[..at];
        for &(first, last) in (if at == 0 { &FIRST_BYTES[..] } else { &LATER_BYTES }).iter().rev() {
            if let Some(&byte) = topic.get(at).filter(|byte| (first..=last).contains(byte)) {
                return self.spans.extend((byte < last).then(|| Span { prefix, first: byte + 1, last }));
            }
            self.spans.push(Span { prefix, first, last });
        }
    }

    /// The topic of `span` that comes first in the index.
    fn take_first(&mut self, span: &Span<'_>) -> Option<(&'t LevelOrderedTopic, &'t V)> {
        let Listing { index, position, passed, start, .. } = self;
        start.clear();
        start.extend(span.prefix.iter().chain([&span.first]));
        let order = |topic: &LevelOrderedTopic| by_level_bytes(bytes_of(topic), start);
        match by_level_bytes(start, passed).is_gt() {
            true => index.topics.seek(position, order),
            false => *position = index.topics.iter_from(order),
        }
        let next_byte = position.peek_key().and_then(|it| bytes_of(it).strip_prefix(span.prefix)?.first());
        let is_inside = next_byte.is_some_and(|byte| (span.first..=span.last).contains(byte));
        let found = is_inside.then(|| position.next()).flatten();
        passed.clear();
        passed.extend(found.map_or(&start[..], |(topic, _)| bytes_of(topic)));
        found
    }
}

impl<'t, V> Iterator for Listing<'t, V> {
    type Item = (&'t LevelOrderedTopic, &'t V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let span = self.spans.pop()?;
            let Some(found) = self.take_first(&span) else { continue };
            let (topic, depth) = (bytes_of(found.0), span.prefix.len());
            if topic[depth] < span.last {
                self.spans.push(Span { first: topic[depth] + 1, ..span });
            }
            // No later topic of the index shares more with this topic than the next one does.
            let next = self.position.peek_key().map_or(&[][..], bytes_of);
            let shared = topic.iter().zip(next).take_while(|(own, other)| own == other).count();
            // At a `/`, a later topic may have a lower byte, and so precede this topic in the listing.
            let slash = (depth + 1..=shared).find(|at| topic.get(*at) == Some(&b'/'));
            (depth + 1..slash.unwrap_or(shared + 1)).for_each(|at| self.push_after(topic, at));
            match slash {
                Some(at) => self.push_after(&topic[..at], at),
                None => return Some(found),
            }
        }
    }
}

fn bytes_of(topic: &LevelOrderedTopic) -> &[u8] {
    topic.0.as_str().as_bytes()
}

#[cfg(test)]
mod tests {
    use super::{RetainedTopics, TopicName};
    use proptest::prelude::proptest;
    use proptest::{collection, option};

    proptest! {
        #[test]
        fn a_listing_equals_the_sorted_topics(
            topics in collection::btree_set("[ $./0aé]{1,4}", 0..120),
            prefix in "[ $./0aé]{0,2}",
            after in option::of("[ $./0aé]{1,4}"),
        ) {
            let mut index = RetainedTopics::new();
            topics.iter().for_each(|it| _ = index.set(TopicName::parse(it.as_str().into()).expect("valid"), ()));
            let key = |topic: &str| (topic.starts_with('$'), topic.to_owned());
            let mut expected = Vec::from_iter(topics.iter().map(String::as_str));
            expected.retain(|it| it.starts_with(&prefix) && after.as_ref().is_none_or(|after| key(it) > key(after)));
            expected.sort_by_key(|it| key(it));
            let listed = index.listed(&prefix, after.as_deref()).map(|(topic, ())| topic.as_str());
            assert_eq!(Vec::from_iter(listed), expected);
        }
    }
}
