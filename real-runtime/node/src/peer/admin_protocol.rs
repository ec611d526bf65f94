//! The admin protocol: requests to a member and its responses, on a connection dialled as
//! [`super::handshake::OPERATOR`]. Requests and responses alternate, and each is one frame
//! ([`super::frames`]):
//!
//! ```text
//! version       2 bytes, little-endian
//! message       in postcard's encoding
//! ```

use super::frames::put_header;
use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, MemberChange, MemberChangeError};
use bytes::{BufMut as _, Bytes, BytesMut};
use quorate_common::address::Address;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The version of the admin protocol.
const VERSION: u16 = 1;

/// The path of an [`AdminRequest::Look`] for the encoded metadata, as a JSON array of bytes.
pub const DIRECTORY_PATH: &str = "/directory";

/// An admin request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminRequest {
    /// Get the cluster metadata: the members and the shard placement.
    Members,
    /// Change the membership.
    Change(MemberChange),
    /// List the members with which the queried node has no link.
    Links,
    /// Query the admin API by path, such as `/clients?search=lab`.
    Look(String),
    /// Get the secrets and settings for joining. Only an invited node may send this request, and it
    /// may send no other.
    JoinBundle,
    /// Run a member call, an operation that one node asks of every member. The response is
    /// [`AdminResponse::Seen`].
    Call {
        /// The name under which the member has registered the operation.
        name: String,
        /// The request, in JSON.
        json: String,
    },
}

/// A member's response to an admin request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminResponse {
    /// The cluster metadata (members and shard placement), as far as this member knows it.
    Members(Box<ClusterMetadata>),
    /// The outcome of a membership change: the version of the cluster metadata that includes the
    /// change, or the reason why it was refused.
    Changed(Result<u64, MemberChangeError>),
    /// The membership change timed out. It may still take effect later.
    Undecided,
    /// The member cannot decode the request or does not support it.
    NotUnderstood,
    /// The members with which this one has no link, each with the seconds since the link was lost,
    /// or `None` if there never was one.
    Links(BTreeMap<NodeId, Option<u64>>),
    /// The admin API's JSON response, or an error message.
    Seen(Result<String, String>),
    /// The secrets and settings for joining.
    JoinBundle(JoinBundle),
}

/// The secrets and settings that a joining node needs beyond its invitation token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinBundle {
    /// The contents of the cluster secret file.
    pub secret: String,
    /// The contents of the password file, if there is one.
    pub passwords: Option<String>,
    /// The access rules and other shared settings, encoded as text.
    pub rules: String,
    /// The contents of the dashboard's token file, if the member has one.
    pub monitoring_token: Option<String>,
}

impl fmt::Debug for JoinBundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

/// Encodes `message` as a length-prefixed frame.
///
/// # Panics
/// If the message exceeds the maximum frame size, which no admin message does.
pub fn encode<T: Serialize>(message: &T) -> Bytes {
    let bytes = postcard::to_extend(message, VERSION.to_le_bytes().to_vec());
    let bytes = bytes.expect("encoding into memory does not fail");
    let mut out = BytesMut::new();
    put_header(bytes.len(), &mut out).expect("an admin message is far below the frame size limit");
    out.put_slice(&bytes);
    out.freeze()
}

/// Decodes the message in `frame`. Returns `None` if it has another version, or is not a message.
pub fn decode<T: DeserializeOwned>(frame: &[u8]) -> Option<T> {
    let message = frame.strip_prefix(&VERSION.to_le_bytes())?;
    postcard::take_from_bytes(message).ok().filter(|(_, rest)| rest.is_empty()).map(|(message, _)| message)
}

/// Whether `change` is valid: a new member needs a well-formed address and a non-zero node ID.
pub(crate) fn is_valid_change(change: &MemberChange) -> bool {
    let can_be = |node: &NodeId, address: &str| node.0 != 0 && address.parse::<Address>().is_ok();
    match change {
        MemberChange::Join { node, member } => can_be(node, &member.address) && member.seat == *node,
        MemberChange::Replace { new, address, .. } => can_be(new, address),
        MemberChange::Address { node, address } => can_be(node, address),
        MemberChange::Drain(_)
        | MemberChange::Serve(_)
        | MemberChange::Leave(_)
        | MemberChange::Replicas(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::{
        AdminRequest, AdminResponse, Bytes, ClusterMetadata, MemberChange, NodeId, decode, encode,
        is_valid_change,
    };
    use crate::peer::frames::HEADER_BYTES;
    use broker_core::membership::Member;
    use std::collections::BTreeMap;

    fn body(frame: &Bytes) -> &[u8] {
        &frame[HEADER_BYTES..]
    }

    #[test]
    fn messages_round_trip_and_other_versions_are_rejected() {
        let member = Member::plain(NodeId(1), "127.0.0.1:7001");
        let metadata = ClusterMetadata::bootstrap(16, 3, BTreeMap::from([(NodeId(1), member)]));
        for answer in [
            AdminResponse::Members(Box::new(metadata)),
            AdminResponse::Changed(Ok(7)),
            AdminResponse::Undecided,
        ] {
            let frame = encode(&answer);
            assert_eq!(decode(body(&frame)), Some(answer));
        }
        let frame = encode(&AdminRequest::Members);
        assert_eq!(decode(body(&frame)), Some(AdminRequest::Members));
        let mut other = body(&frame).to_vec();
        other.push(0);
        assert_eq!(decode::<AdminRequest>(&other), None, "trailing bytes are rejected");
        other.pop();
        other[0] += 1;
        assert_eq!(decode::<AdminRequest>(&other), None, "another version");
        assert_eq!(decode::<AdminRequest>(&[]), None);
    }

    #[test]
    fn admin_wire_format_is_stable() {
        super::super::tests::assert_golden_round_trip("Question", |frame| {
            Some(encode(&decode::<AdminRequest>(&frame[HEADER_BYTES..])?))
        });
        super::super::tests::assert_golden_round_trip("Answer", |frame| {
            Some(encode(&decode::<AdminResponse>(&frame[HEADER_BYTES..])?))
        });
    }

    #[test]
    fn join_with_invalid_address_or_node_id_zero_is_rejected() {
        let join = |node: u32, address: &str| MemberChange::Join {
            node: NodeId(node),
            member: Member::plain(NodeId(node), address),
        };
        assert!(is_valid_change(&join(4, "[::1]:7004")));
        assert!(is_valid_change(&join(4, "broker-4.lab:7001")));
        assert!(!is_valid_change(&join(0, "[::1]:7004")) && !is_valid_change(&join(4, "somewhere")));
        let replace = |new, address: &str| MemberChange::Replace {
            old: NodeId(1),
            new: NodeId(new),
            address: address.to_owned(),
        };
        assert!(is_valid_change(&replace(4, "127.0.0.1:1")));
        assert!(!is_valid_change(&replace(0, "127.0.0.1:1")) && !is_valid_change(&replace(4, "")));
    }
}
