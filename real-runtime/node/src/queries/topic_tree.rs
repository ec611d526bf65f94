//! Reads one level of the topic tree, or one value. Each member reports the messages of its own clients.

use super::live_samples;
use super::page::Pager;
use super::payload::{PREVIEW_BYTES, as_text};
use super::search::SearchTerm;
use crate::node::member_calls::MemberCall;
use broker_core::internal::activity::{TopicActivity, TopicRecord, VALUE_BYTES_MAX};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::devices::{TopicNode, TopicValue};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub struct ListTopicLevel {
    pub parent: Option<String>,
    pub search: SearchTerm,
    pub pager: Pager<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ReadTopicValue {
    pub topic: String,
    /// Whether the caller may see only the beginning of the recorded payload.
    pub is_preview: bool,
}

impl MemberCall for ListTopicLevel {
    const NAME: &'static str = "list_topic_level";
    type Response = Vec<TopicNode>;
}

impl MemberCall for ReadTopicValue {
    const NAME: &'static str = "read_topic_value";
    type Response = Option<TopicValue>;
}

impl ListTopicLevel {
    pub fn run<'t>(self, topics: &'t TopicActivity, now_ms: u64) -> Vec<TopicNode> {
        let prefix = self.parent.map_or(String::new(), |parent| parent + "/");
        let matcher = self.search.into_matcher();
        let group = |topic: &'t str| {
            let level_end = topic[prefix.len()..].find('/').filter(|_| matcher.search.is_empty());
            let name = level_end.map_or(topic, |end| &topic[..prefix.len() + end]);
            let is_later = self.pager.after.as_deref().is_none_or(|after| name > after);
            (is_later && matcher.includes([name])).then_some(name)
        };
        let first = self.pager.after.as_deref().unwrap_or_default();
        let subtrees = topics.subtrees(&prefix, first, &group, self.pager.limit + 1, now_ms).into_iter();
        let nodes = subtrees.map(|(topic, subtree)| TopicNode {
            topic: topic.to_owned(),
            has_children: subtree.has_children,
            messages: subtree.messages,
            rate: subtree.rate,
            age_s: now_ms.saturating_sub(subtree.last_ms) / 1_000,
            value: subtree.record.map(|record| value(record, PREVIEW_BYTES, now_ms)),
        });
        nodes.collect()
    }

    /// Selects the page from the responses of all members. Its total is a lower bound.
    pub fn merge(&self, mut nodes: Vec<TopicNode>) -> List<TopicNode> {
        nodes.sort_by_cached_key(|node| node.topic.clone());
        nodes.dedup_by(|other, kept| {
            if other.topic != kept.topic {
                return false;
            }
            kept.has_children |= other.has_children;
            kept.messages += other.messages;
            kept.rate += other.rate;
            kept.age_s = kept.age_s.min(other.age_s);
            kept.value =
                kept.value.take().into_iter().chain(other.value.take()).max_by_key(|value| value.time_ms);
            true
        });
        self.pager.page(nodes, |node| node.topic.clone())
    }
}

impl ReadTopicValue {
    pub fn run(&self, topics: &TopicActivity, now_ms: u64) -> Option<TopicValue> {
        let bytes_max = if self.is_preview { PREVIEW_BYTES } else { VALUE_BYTES_MAX };
        Some(value(topics.get(&self.topic)?, bytes_max, now_ms))
    }
}

fn value(record: &TopicRecord, bytes_max: usize, now_ms: u64) -> TopicValue {
    let visible = &record.value[..record.value.len().min(bytes_max)];
    let is_truncated = visible.len() < record.bytes;
    TopicValue {
        time_ms: record.last_ms,
        age_s: now_ms.saturating_sub(record.last_ms) / 1_000,
        bytes: record.bytes as u64,
        text: as_text(visible, is_truncated).map(str::to_owned),
        is_truncated,
        is_withheld: false,
        samples: live_samples::read(record.last_ms as i64, visible, is_truncated),
    }
}
