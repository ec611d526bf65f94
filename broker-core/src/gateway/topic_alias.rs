//! Inbound and outbound topic aliases. They are valid for one connection only. \[MQTT-3.3.2-7\]

use crate::base::lazy_box::StaticEmpty;
use crate::codec::PublishHead;
use crate::topic::TopicName;
use std::collections::BTreeMap;
use std::num::NonZeroU16;

/// Aliases that the client has set.
#[derive(Debug, Default)]
pub struct IncomingAliases {
    topics: Vec<Option<TopicName>>,
}

impl IncomingAliases {
    /// Maps `alias` to `topic`, or removes the mapping if `topic` is `None`. Fails if `alias` is
    /// above `max`. \[MQTT-3.3.2-9\]
    pub(crate) fn set(
        &mut self,
        alias: NonZeroU16,
        topic: Option<TopicName>,
        max: u16,
    ) -> Result<(), OutOfRange> {
        let index = slot(alias, max)?;
        if self.topics.len() <= index {
            self.topics.resize(index + 1, None);
        }
        self.topics[index] = topic;
        Ok(())
    }

    /// Returns the topic that `alias` maps to, if any. Fails if `alias` is above `max`.
    pub(crate) fn get(&self, alias: NonZeroU16, max: u16) -> Result<Option<&TopicName>, OutOfRange> {
        let index = slot(alias, max)?;
        Ok(self.topics.get(index).and_then(Option::as_ref))
    }
}

fn slot(alias: NonZeroU16, max: u16) -> Result<usize, OutOfRange> {
    if alias.get() > max { Err(OutOfRange) } else { Ok(usize::from(alias.get() - 1)) }
}

/// The alias exceeds the Topic Alias Maximum announced in CONNACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutOfRange;

impl StaticEmpty for IncomingAliases {
    const NOTHING: &'static Self = &IncomingAliases { topics: Vec::new() };
}

/// The topic aliases that the broker has assigned for one client. The first topics sent to the
/// client get the aliases, which are never reassigned.
#[derive(Debug, Default)]
pub struct OutgoingAliases {
    max: u16,
    topics: BTreeMap<TopicName, NonZeroU16>,
}

impl StaticEmpty for OutgoingAliases {
    const NOTHING: &'static Self = &OutgoingAliases { max: 0, topics: BTreeMap::new() };
}

/// How to encode the topic of an outgoing PUBLISH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicEncoding {
    /// Send the topic name only.
    Plain,
    /// Send the topic name and establish this alias.
    Introduce(NonZeroU16),
    /// Send this alias only.
    Alias(NonZeroU16),
}

impl OutgoingAliases {
    /// Creates an empty table for at most `max` aliases.
    pub(crate) fn new(max: u16) -> Self {
        OutgoingAliases { max, topics: BTreeMap::new() }
    }

    /// Chooses how to encode `topic`. A new alias is recorded only by [`OutgoingAliases::introduce`].
    pub(crate) fn name(&self, topic: &TopicName) -> TopicEncoding {
        if self.max == 0 {
            return TopicEncoding::Plain;
        }
        if let Some(alias) = self.topics.get(topic) {
            return TopicEncoding::Alias(*alias);
        }
        let next = u16::try_from(self.topics.len() + 1).ok().filter(|next| *next <= self.max);
        next.and_then(NonZeroU16::new).map_or(TopicEncoding::Plain, TopicEncoding::Introduce)
    }

    /// Records the alias that [`OutgoingAliases::name`] proposed, once the PUBLISH that establishes it is
    /// being sent.
    pub(crate) fn introduce(&mut self, topic: &TopicName, alias: NonZeroU16) {
        self.topics.insert(topic.owned(), alias);
    }
}

impl PublishHead<'_> {
    /// Applies a topic alias decision to a PUBLISH header.
    pub(crate) fn with_topic_encoding(self, encoding: TopicEncoding) -> Self {
        match encoding {
            TopicEncoding::Plain => self,
            TopicEncoding::Introduce(alias) => PublishHead { topic_alias: Some(alias), ..self },
            TopicEncoding::Alias(alias) => PublishHead { topic: "", topic_alias: Some(alias), ..self },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{IncomingAliases, NonZeroU16, OutOfRange, OutgoingAliases, TopicEncoding, TopicName};

    fn topic(text: &'static str) -> TopicName {
        TopicName::parse(text.into()).expect("valid")
    }

    fn alias(number: u16) -> NonZeroU16 {
        NonZeroU16::new(number).expect("not 0")
    }

    #[test]
    fn an_alias_is_introduced_once_and_topics_beyond_the_maximum_go_by_name() {
        let mut aliases = OutgoingAliases::new(1);
        assert_eq!(aliases.name(&topic("a")), TopicEncoding::Introduce(alias(1)));
        assert_eq!(aliases.name(&topic("b")), TopicEncoding::Introduce(alias(1)), "the first was not sent");
        aliases.introduce(&topic("a"), alias(1));
        assert_eq!(aliases.name(&topic("a")), TopicEncoding::Alias(alias(1)));
        assert_eq!(aliases.name(&topic("b")), TopicEncoding::Plain);
    }

    #[test]
    fn unset_alias_has_no_topic_and_alias_above_the_maximum_is_refused() {
        let mut aliases = IncomingAliases::default();
        assert_eq!(aliases.set(alias(3), Some(topic("a")), 2), Err(OutOfRange));
        assert_eq!(aliases.set(alias(2), Some(topic("a")), 2), Ok(()));
        assert_eq!(aliases.get(alias(1), 2), Ok(None));
        assert_eq!(aliases.get(alias(2), 2), Ok(Some(&topic("a"))));
        assert_eq!(aliases.set(alias(2), None, 2), Ok(()));
        assert_eq!(aliases.get(alias(2), 2), Ok(None));
    }
}
