//! The last value and the message rate of each topic.

use super::bounded_table::{BoundedTable, TableEntry, TableValue};
use super::silence::SilenceDetector;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The recorded prefix of a payload.
pub const VALUE_BYTES_MAX: usize = 1_024;
/// A rate covers between one and two of these windows, or more for a slower topic.
const RATE_WINDOW_MS: u64 = 10_000;

/// The topics to which a node's clients have published since it started.
#[derive(Debug)]
pub struct TopicActivity(BoundedTable<TopicRecord>);

/// The activity on one topic.
#[derive(Debug, Default)]
pub struct TopicRecord {
    /// The first [`VALUE_BYTES_MAX`] of the last payload.
    pub value: Vec<u8>,
    /// The length of the last payload.
    pub bytes: usize,
    /// The time of the last message.
    pub last_ms: u64,
    messages: u64,
    /// The time and the message count at the start of the previous and the current rate window.
    windows: [(u64, u64); 2],
    is_watched: bool,
    /// Whether `last_ms` is only the time at which a copy of an old message made the topic known.
    is_copy: bool,
}

/// The activity on a topic and on all topics below it.
#[derive(Debug, Default)]
pub struct SubtreeActivity<'t> {
    /// The record of the topic itself.
    pub record: Option<&'t TopicRecord>,
    /// Whether a topic has further levels.
    pub has_children: bool,
    /// The number of messages.
    pub messages: u64,
    /// Messages per second.
    pub rate: f64,
    /// The time of the last message.
    pub last_ms: u64,
}

impl TopicActivity {
    pub(super) fn new(bytes_max: usize) -> Self {
        TopicActivity(BoundedTable::new(bytes_max))
    }

    /// Records a message, and returns the stored name of its topic.
    #[inline]
    pub(super) fn on_publish(
        &mut self,
        topic: &str,
        payload: &[u8],
        now_ms: u64,
        silence: &mut SilenceDetector,
    ) -> &Rc<str> {
        let entry = self.set_value(topic, payload);
        let record = &mut entry.record;
        record.messages += 1;
        if record.messages == 1 {
            (record.windows, record.is_watched) = ([(now_ms, 1); 2], silence.matches(topic));
        } else if now_ms.abs_diff(record.windows[1].0) >= RATE_WINDOW_MS {
            record.windows = [record.windows[1], (now_ms, record.messages)];
        }
        (record.last_ms, record.is_copy) = (now_ms, false);
        if record.is_watched {
            silence.on_message(topic, now_ms);
        }
        &entry.name
    }

    /// Records the value of an old message. Its time counts only if the topic was unknown.
    pub(super) fn on_copy(
        &mut self,
        topic: &str,
        payload: &[u8],
        now_ms: u64,
        silence: &mut SilenceDetector,
    ) {
        let record = &mut self.set_value(topic, payload).record;
        if record.messages == 0 {
            (record.messages, record.last_ms, record.is_copy) = (1, now_ms, true);
            (record.windows, record.is_watched) = ([(now_ms, 1); 2], silence.matches(topic));
        }
        if record.is_watched {
            silence.on_copy(topic, now_ms);
        }
    }

    #[inline(always)]
    fn set_value(&mut self, topic: &str, payload: &[u8]) -> &mut TableEntry<TopicRecord> {
        let slot = self.0.slot_of(topic);
        let value = &payload[..payload.len().min(VALUE_BYTES_MAX)];
        if self.0.entry(slot).record.value.capacity() < value.len() {
            self.0.entry(slot).record.value = Vec::with_capacity(value.len().next_multiple_of(16));
            self.0.charge(slot);
        }
        let entry = self.0.entry(slot);
        entry.record.bytes = payload.len();
        entry.record.value.clear();
        entry.record.value.extend_from_slice(value);
        entry
    }

    /// Applies changed silence rules to the known topics.
    pub(super) fn rematch(&mut self, silence: &mut SilenceDetector) {
        for entry in self.0.entries_mut() {
            entry.record.is_watched = silence.matches(&entry.name);
            match (entry.record.is_watched, entry.record.is_copy) {
                (true, false) => silence.on_message(&entry.name, entry.record.last_ms),
                (true, true) => silence.on_copy(&entry.name, entry.record.last_ms),
                (false, _) => {}
            }
        }
    }

    pub(super) fn for_each_time(&mut self, visit: &mut dyn FnMut(&mut u64)) {
        for TableEntry { record, .. } in self.0.entries_mut() {
            visit(&mut record.last_ms);
            record.windows.iter_mut().for_each(|(start_ms, _)| visit(start_ms));
        }
    }

    /// Empties each last value that `is_deleted`, given its topic and its record.
    pub fn clear_values(&mut self, is_deleted: &dyn Fn(&str, &TopicRecord) -> bool) {
        for TableEntry { name, record, .. } in self.0.entries_mut() {
            if is_deleted(name, record) {
                record.value.clear();
                record.bytes = 0;
            }
        }
    }

    /// The record of `topic`.
    pub fn get(&self, topic: &str) -> Option<&TopicRecord> {
        self.0.get(topic)
    }

    /// Groups the topics that begin with `prefix`, and returns the first `limit` groups by name. `group`
    /// maps a topic to itself or to an ancestor, or omits it. It must omit the topics below `first`.
    pub fn subtrees<'t>(
        &'t self,
        prefix: &str,
        first: &str,
        group: &dyn Fn(&'t str) -> Option<&'t str>,
        limit: usize,
        now_ms: u64,
    ) -> BTreeMap<&'t str, SubtreeActivity<'t>> {
        let mut groups = BTreeMap::<&str, SubtreeActivity<'_>>::new();
        let add =
            |groups: &mut BTreeMap<&'t str, SubtreeActivity<'t>>, topic: &'t str, record: &'t TopicRecord| {
                let Some(name) = group(topic) else { return };
                let subtree = groups.entry(name).or_default();
                match name.len() == topic.len() {
                    true => subtree.record = Some(record),
                    false => subtree.has_children = true,
                }
                subtree.messages += record.messages;
                subtree.rate += record.rate(now_ms);
                subtree.last_ms = subtree.last_ms.max(record.last_ms);
                if groups.len() > limit {
                    groups.pop_last();
                }
            };
        for (topic, record) in self.0.with_prefix(prefix, first) {
            let last = groups.last_key_value().map(|(last, _)| *last).filter(|_| groups.len() == limit);
            if let Some(last) = last.filter(|last| *last < topic) {
                // A group's topics need not be adjacent: `a-b` sorts between `a` and `a/b`.
                let ends = last.match_indices(|letter| letter < '/').map(|(at, _)| at).chain([last.len()]);
                for parent in ends.filter(|end| *end >= prefix.len()).map(|end| format!("{}/", &last[..end]))
                {
                    self.0
                        .with_prefix(&parent, topic)
                        .for_each(|(topic, record)| add(&mut groups, topic, record));
                }
                break;
            }
            add(&mut groups, topic, record);
        }
        groups
    }
}

impl TopicRecord {
    /// Messages per second. The rate of a periodic topic is constant between its messages.
    fn rate(&self, now_ms: u64) -> f64 {
        let (start_ms, earlier) = self.windows[0];
        let (messages, span_ms) = (self.messages - earlier, self.last_ms.saturating_sub(start_ms));
        let idle_ms = now_ms.saturating_sub(self.last_ms);
        if messages == 0 || idle_ms > 2 * span_ms.max(RATE_WINDOW_MS) {
            return 0.0;
        }
        let overdue_ms = idle_ms.saturating_sub(span_ms / messages);
        messages as f64 * 1_000.0 / (span_ms + overdue_ms).max(1_000) as f64
    }
}

impl TableValue for TopicRecord {
    fn heap_bytes(&self) -> usize {
        self.value.capacity()
    }

    fn priority(&self) -> (u8, u64) {
        (u8::from(self.messages > 1), self.last_ms)
    }
}
