//! The model's record of its own decisions, which explains a mismatch.
//!
//! The journal is enabled only in the rerun of a failed script, and never affects the model.

use broker_core::codec::packet::{Publish, Will};
use bytes::Bytes;
use bytestring::ByteString;
use std::rc::Rc;

/// An explanation shows the origin of a message, and this many of its last steps through the model.
const STEPS_MAX: usize = 5;

/// Identifies a message by its unique payload. Empty messages are told apart only by their topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MessageKey {
    Payload(Bytes),
    Empty(ByteString),
}

impl MessageKey {
    pub(super) fn new(topic: &str, payload: &Bytes) -> Self {
        if payload.is_empty() { Self::Empty(topic.into()) } else { Self::Payload(payload.clone()) }
    }
}

/// One step of a message through the model.
#[derive(Debug)]
pub(super) struct JournalEntry {
    message: MessageKey,
    /// The session whose copy the step concerns; `None` if it concerns all copies.
    session: Option<ByteString>,
    /// Whether the message is a will message, and this step removes it from its session.
    removes_will: bool,
    text: String,
}

impl JournalEntry {
    /// A note that applies to every session's copy of a message.
    pub(super) fn message(publish: &Publish, text: impl Into<String>) -> Self {
        let message = MessageKey::new(&publish.topic, &publish.payload);
        JournalEntry { message, session: None, removes_will: false, text: text.into() }
    }

    /// A note that applies only to the copy of the message for `session`.
    pub(super) fn copy(publish: &Publish, session: &ByteString, text: impl Into<String>) -> Self {
        JournalEntry { session: Some(session.clone()), ..JournalEntry::message(publish, text) }
    }

    /// A note on how a will message was set.
    pub(super) fn will(will: &Will, text: impl Into<String>) -> Self {
        let message = MessageKey::new(will.topic.as_str(), &will.payload);
        JournalEntry { message, session: None, removes_will: false, text: text.into() }
    }

    /// A note that a will message was removed from its session.
    pub(super) fn will_removed(will: &Will, text: impl Into<String>) -> Self {
        JournalEntry { removes_will: true, ..JournalEntry::will(will, text) }
    }
}

#[derive(Clone, Debug, Default)]
struct JournalContents {
    notes: Vec<(u64, Rc<JournalEntry>)>,
    /// The wills that the broker stored after the model had removed them, each with a description.
    stale_wills: Vec<(MessageKey, String)>,
    next_requests: Vec<String>,
    requests: Vec<String>,
}

/// The default journal is disabled, and evaluates none of its arguments.
#[derive(Clone, Debug, Default)]
pub(super) struct ModelJournal(Option<Box<JournalContents>>);

/// Model states that differ only in their journals are the same state.
impl PartialEq for ModelJournal {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ModelJournal {}

impl ModelJournal {
    pub(super) fn enabled() -> Self {
        ModelJournal(Some(Box::default()))
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn note(&mut self, at_ms: u64, note: impl FnOnce() -> JournalEntry) {
        if let Some(entries) = &mut self.0 {
            entries.notes.push((at_ms, Rc::new(note())));
        }
    }

    /// Records a request of the next round.
    pub(super) fn request(&mut self, describe: impl FnOnce() -> String) {
        if let Some(entries) = &mut self.0 {
            entries.next_requests.push(describe());
        }
    }

    /// Starts to match a round. `stored_wills` are the wills that the idle broker stores, each with its
    /// location.
    pub(super) fn begin_round(&mut self, stored_wills: &[(MessageKey, String)]) {
        let Some(entries) = &mut self.0 else { return };
        entries.requests = std::mem::take(&mut entries.next_requests);
        for (will, location) in stored_wills.iter().filter(|(it, _)| matches!(it, MessageKey::Payload(_))) {
            let removal = entries.notes.iter().find(|(_, note)| note.removes_will && note.message == *will);
            if let Some((_, removal)) = removal
                && entries.stale_wills.iter().all(|(known, _)| known != will)
            {
                let text = format!("the broker kept this will in {location} after {}", removal.text);
                entries.stale_wills.push((will.clone(), text));
            }
        }
    }

    /// The requests of the current round.
    pub(super) fn requests(&self) -> &[String] {
        self.0.as_ref().map_or(&[], |entries| &entries.requests)
    }

    /// Describes the step after which the broker wrongly kept `will`, if there is one.
    pub(super) fn stale_will(&self, will: &MessageKey) -> Option<String> {
        self.0.as_ref()?.stale_wills.iter().find(|(known, _)| known == will).map(|(_, text)| text.clone())
    }

    /// Describes the origin of `message`, and its steps towards `session`.
    pub(super) fn history(&self, message: &MessageKey, session: Option<&ByteString>) -> String {
        let notes = self.0.iter().flat_map(|entries| &entries.notes).filter(|(_, note)| {
            note.message == *message && (note.session.is_none() || note.session.as_ref() == session)
        });
        let mut steps: Vec<String> =
            notes.map(|(at_ms, note)| format!("[{:.3} s] {}", *at_ms as f64 / 1e3, note.text)).collect();
        if steps.is_empty() {
            return "no client has sent this message, as a PUBLISH or as a will".to_owned();
        } else if steps.len() > STEPS_MAX + 2 {
            steps.drain(1..steps.len() - STEPS_MAX);
            steps.insert(1, "...".to_owned());
        }
        let subject = match message {
            MessageKey::Payload(_) => "this message",
            MessageKey::Empty(_) => "the empty messages of this topic",
        };
        format!("the model's history of {subject}: {}", steps.join(", "))
    }
}
