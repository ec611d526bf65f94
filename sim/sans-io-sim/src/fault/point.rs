//! Injection points: the events of a run at which a fault can be triggered.

use crate::host::Node;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The kind of event at which a fault can be injected. Each variant documents the label that tells such
/// events apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PointKind {
    /// A node has sent a message to a peer. The label is the kind of message.
    Send,
    /// A message has arrived and is not handled yet. The label is the kind of message.
    Receive,
    /// A client's request has arrived and is not handled yet. The label is the kind of request.
    Request,
    /// A node has answered a client. The label is the kind of answer.
    Answer,
    /// A node is about to create, write or truncate a file. The label is the file name without digits.
    DiskWrite,
    /// A node is about to sync a file, so earlier writes are still volatile. The label is the file
    /// name without digits, or `.` for the directory.
    DiskSync,
    /// A node is about to rename or remove a file. The label is the file name without digits.
    DiskRename,
    /// A process is about to recover from its disk. There is no label.
    Start,
    /// A process has ended. There is no label.
    Stop,
    /// A node has changed its role. The label is the new role.
    Role,
    /// A node has reached a marker in its code. The label is the marker's name.
    Marker,
    /// A fault has started. The label is [`Fault::name`](super::Fault::name).
    FaultStart,
    /// A fault has ended. The label is [`Fault::name`](super::Fault::name).
    FaultEnd,
}

/// One occurrence of an injection point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultPoint {
    /// The kind of event.
    pub kind: PointKind,
    /// Distinguishes events of the same kind: a message type or a file name, for example.
    pub label: InlineLabel,
    /// The node at which the event happens.
    pub node: Node,
    /// The other node of a message or of a link fault.
    pub peer: Option<Node>,
}

impl FaultPoint {
    /// An injection point that involves only `node`.
    pub fn new(kind: PointKind, label: impl Into<InlineLabel>, node: Node) -> Self {
        FaultPoint { kind, label: label.into(), node, peer: None }
    }

    /// Sets the peer: the other node of the message or link fault.
    #[must_use]
    pub fn with_peer(self, peer: Node) -> Self {
        FaultPoint { peer: Some(peer), ..self }
    }
}

const LABEL_BYTES_MAX: usize = 39;

/// A short text that needs no allocation. Text beyond 39 bytes is cut off.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct InlineLabel {
    bytes: [u8; LABEL_BYTES_MAX],
    len: u8,
}

impl InlineLabel {
    /// The text.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..usize::from(self.len)]).expect("a label is cut between characters")
    }

    /// Derives a label from a value's `Debug` text: the first two capitalized names or booleans outside of
    /// strings. `Vote { term: 3, granted: true }` gives `Vote true`.
    pub fn of_debug(text: &str) -> Self {
        let unquoted = text.split('"').step_by(2);
        let words = unquoted.flat_map(|part| part.split(|c: char| !c.is_alphanumeric() && c != '_'));
        let is_kind = |word: &&str| word.starts_with(char::is_uppercase) || matches!(*word, "true" | "false");
        let mut label = InlineLabel::from("");
        for word in words.filter(is_kind).take(2) {
            if label.len > 0 {
                label.push(" ");
            }
            label.push(word);
        }
        label
    }

    /// A file name without its digits, so that numbered files share one label.
    pub(crate) fn of_file(name: &str) -> Self {
        let mut label = InlineLabel::from("");
        name.split(|c: char| c.is_ascii_digit()).for_each(|part| label.push(part));
        label
    }

    fn push(&mut self, text: &str) {
        let start = usize::from(self.len);
        let len = text.floor_char_boundary(LABEL_BYTES_MAX - start);
        self.bytes[start..start + len].copy_from_slice(&text.as_bytes()[..len]);
        self.len = u8::try_from(start + len).expect("a label is shorter than 256 bytes");
    }
}

impl From<&str> for InlineLabel {
    fn from(text: &str) -> Self {
        let mut label = InlineLabel { bytes: [0; LABEL_BYTES_MAX], len: 0 };
        label.push(text);
        label
    }
}

impl From<String> for InlineLabel {
    fn from(text: String) -> Self {
        InlineLabel::from(text.as_str())
    }
}

impl From<InlineLabel> for String {
    fn from(label: InlineLabel) -> Self {
        label.as_str().to_owned()
    }
}

impl fmt::Debug for InlineLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for InlineLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::InlineLabel;

    #[test]
    fn the_label_of_a_value_ignores_its_data() {
        assert_eq!(InlineLabel::of_debug("Vote { term: 3, granted: true }").as_str(), "Vote true");
        assert_eq!(InlineLabel::of_debug(r#"Put("Key", 7)"#).as_str(), "Put");
        assert_eq!(
            InlineLabel::of_debug("Envelope { term: 1, body: Append([Noop]) }").as_str(),
            "Envelope Append"
        );
        assert_eq!(InlineLabel::of_debug("17").as_str(), "");
        assert_eq!(InlineLabel::of_file("wal-0012.log").as_str(), "wal-.log");
    }

    #[test]
    fn a_long_label_is_cut_between_characters() {
        assert_eq!(InlineLabel::from("é".repeat(30)).as_str(), "é".repeat(19));
    }
}
