//! The questions that an operator asks a member, and the member's answers. They travel on a
//! connection that was dialled as [`super::handshake::OPERATOR`]. Questions and answers alternate,
//! and each is one frame ([`super::frames`]):
//!
//! ```text
//! version       2 bytes, little-endian
//! message       in postcard's encoding
//! ```

use super::frames::put_header;
use crate::address::Address;
use broker_core::cluster::{Change, Directory, Refusal};
use broker_core::ids::NodeId;
use bytes::{BufMut as _, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The version of the questions and answers.
const VERSION: u16 = 1;

/// What an operator asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Who are the members, and who holds what?
    Members,
    /// Change the members.
    Change(Change),
    /// With which members do you have no links?
    Links,
    /// What there is to see of you: a path as programs ask for it, such as `/clients?search=lab`.
    Look(String),
    /// What does a new member need? Only a machine that was invited asks that, and asks nothing
    /// else.
    Papers,
}

/// What a member answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The cluster's directory, as far as this member knows it.
    Members(Box<Directory>),
    /// The outcome of a change: the version of the directory that contains it, or the reason why it
    /// was refused.
    Changed(Result<u64, Refusal>),
    /// The change was not decided in time. It may still be decided later.
    Undecided,
    /// The member's version does not understand the question, or cannot do what it asks.
    NotUnderstood,
    /// The members that this one has no links with, and for how many seconds. `None`: there never
    /// was a link.
    Links(BTreeMap<NodeId, Option<u64>>),
    /// What there is to see, as JSON, or why it is not to be had.
    Seen(Result<String, String>),
    /// What a new member needs.
    Papers(Papers),
}

/// What a new member needs, and a token does not have.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Papers {
    /// The file with the cluster's secret.
    pub secret: String,
    /// The password file, if there is one.
    pub passwords: Option<String>,
    /// The access rules, as a configuration has them.
    pub rules: String,
    /// The file with the token of the dashboard, if the member has one.
    pub monitoring_token: Option<String>,
}

impl fmt::Debug for Papers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

/// Encodes `message` as a frame, with its length before it.
///
/// # Panics
/// If the message is larger than a frame can be. No message is.
pub fn encode<T: Serialize>(message: &T) -> Bytes {
    let bytes = postcard::to_extend(message, VERSION.to_le_bytes().to_vec());
    let bytes = bytes.expect("encoding into memory does not fail");
    let mut out = BytesMut::new();
    put_header(bytes.len(), &mut out).expect("a directory is some kilobytes");
    out.put_slice(&bytes);
    out.freeze()
}

/// Decodes the message in `frame`. Returns `None` if it has another version, or is not a message.
pub fn decode<T: DeserializeOwned>(frame: &[u8]) -> Option<T> {
    let message = frame.strip_prefix(&VERSION.to_le_bytes())?;
    postcard::take_from_bytes(message).ok().filter(|(_, rest)| rest.is_empty()).map(|(message, _)| message)
}

/// Whether the members can carry out `change`. A new member needs an address that they can dial,
/// and a number that a member can have.
pub fn is_feasible(change: &Change) -> bool {
    let can_be = |node: &NodeId, address: &str| node.0 != 0 && address.parse::<Address>().is_ok();
    match change {
        Change::Join { node, member } => can_be(node, &member.address) && member.seat == *node,
        Change::Replace { new, address, .. } => can_be(new, address),
        Change::Drain(_) | Change::Serve(_) | Change::Leave(_) | Change::Replicas(_) => true,
    }
}

/// Whether `change` gives a member an address with a name. Members of the first level would not let
/// such a member in.
pub fn has_name(change: &Change) -> bool {
    let address = match change {
        Change::Join { member, .. } => &member.address,
        Change::Replace { address, .. } => address,
        Change::Drain(_) | Change::Serve(_) | Change::Leave(_) | Change::Replicas(_) => return false,
    };
    matches!(address.parse(), Ok(Address::Name(..)))
}

#[cfg(test)]
mod tests {
    use super::{Answer, Bytes, Change, Directory, NodeId, Question, decode, encode, has_name, is_feasible};
    use crate::peers::frames::HEADER_BYTES;
    use broker_core::cluster::Member;
    use std::collections::BTreeMap;

    fn body(frame: &Bytes) -> &[u8] {
        &frame[HEADER_BYTES..]
    }

    #[test]
    fn messages_come_back_as_they_were_and_of_another_version_not_at_all() {
        let member = Member::plain(NodeId(1), "127.0.0.1:7001");
        let directory = Directory::found(16, 3, BTreeMap::from([(NodeId(1), member)]));
        for answer in [Answer::Members(Box::new(directory)), Answer::Changed(Ok(7)), Answer::Undecided] {
            let frame = encode(&answer);
            assert_eq!(decode(body(&frame)), Some(answer));
        }
        let frame = encode(&Question::Members);
        assert_eq!(decode(body(&frame)), Some(Question::Members));
        let mut other = body(&frame).to_vec();
        other.push(0);
        assert_eq!(decode::<Question>(&other), None, "more than a message");
        other.pop();
        other[0] += 1;
        assert_eq!(decode::<Question>(&other), None, "another version");
        assert_eq!(decode::<Question>(&[]), None);
    }

    #[test]
    fn questions_and_answers_keep_their_form() {
        super::super::tests::hold("Question", |frame| {
            Some(encode(&decode::<Question>(&frame[HEADER_BYTES..])?))
        });
        super::super::tests::hold("Answer", |frame| Some(encode(&decode::<Answer>(&frame[HEADER_BYTES..])?)));
    }

    #[test]
    fn who_could_not_be_dialled_or_would_be_an_operator_is_not_taken_in() {
        let join = |node: u32, address: &str| Change::Join {
            node: NodeId(node),
            member: Member::plain(NodeId(node), address),
        };
        assert!(is_feasible(&join(4, "[::1]:7004")) && !has_name(&join(4, "[::1]:7004")));
        assert!(is_feasible(&join(4, "broker-4.lab:7001")) && has_name(&join(4, "broker-4.lab:7001")));
        assert!(!is_feasible(&join(0, "[::1]:7004")) && !is_feasible(&join(4, "somewhere")));
        let replace = |new, address: &str| Change::Replace {
            old: NodeId(1),
            new: NodeId(new),
            address: address.to_owned(),
        };
        assert!(is_feasible(&replace(4, "127.0.0.1:1")));
        assert!(!is_feasible(&replace(0, "127.0.0.1:1")) && !is_feasible(&replace(4, "")));
    }
}
