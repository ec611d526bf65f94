//! The wire format between federated nodes: a version byte, a postcard-encoded [`Frame`], and for
//! [`Frame::Packets`] the MQTT bytes that follow.

use super::migration_state::{MigrationId, MigrationRequest, MigrationResponse, SessionChunk};
use super::tree::{LinkCosts, LinkStateAdvertisement};
use crate::api::Output;
use crate::architecture::traffic::TrafficClass;
use crate::base::format;
use crate::base::ids::NodeId;
use crate::gateway::Gateway;
use crate::shard::MemberAvailability;
use crate::topic::TopicFilter;
use bytes::{BufMut as _, Bytes, BytesMut};
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The format version. No frame of another architecture starts with this byte.
const VERSION: u8 = 32;

/// The bit of [`FederationHello::end`] that announces support for [`Frame::Groups`] and for the
/// [audience](crate::message::audience) of messages.
pub(super) const SUPPORTS_GROUPS: u64 = 1 << 63;

/// Like [`SUPPORTS_GROUPS`], for arrival times and for QoS 0 messages in the queue of a migrating session.
pub(super) const SUPPORTS_ANNOTATIONS: u64 = 1 << 62;

/// Like [`SUPPORTS_GROUPS`], for [`Frame::LinkCosts`]. Only a node with configured costs sets it.
pub(super) const SUPPORTS_LINK_COSTS: u64 = 1 << 61;

/// Like [`SUPPORTS_GROUPS`], for [`Frame::Pause`].
pub(super) const SUPPORTS_PAUSES: u64 = 1 << 60;

/// The bits of [`FederationHello::end`] that are not part of the handshake counter.
pub(super) const FEATURES: u64 =
    SUPPORTS_GROUPS | SUPPORTS_ANNOTATIONS | SUPPORTS_LINK_COSTS | SUPPORTS_PAUSES;

/// A message between federated nodes. The variant order is part of the wire format, so append new
/// variants.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Frame {
    /// The sender starts or restarts the handshake.
    Hello(FederationHello),
    /// A chunk of the MQTT byte stream. `to` is the handshake counter from the recipient's
    /// [`FederationHello`], so that chunks from before a reconnect can be dropped. For flow control, `taken`
    /// is the number of the recipient's bytes that the sender has consumed since its last report.
    Packets { to: u64, taken: u64 },
    /// The topic filters that the sender's clients have added (`begun`) and removed (`ended`). If
    /// `all` is set, `begun` is the complete list.
    Filters { all: bool, begun: Vec<ByteString>, ended: Vec<ByteString> },
    /// Link-state advertisements, each with its originating node.
    LinkStates(Vec<(NodeId, LinkStateAdvertisement)>),
    /// The hash of the sender's view of the topology.
    TopologyHash(u64),
    /// Requests the session of a client that has connected to the sender.
    SessionRequest(MigrationRequest),
    /// Responds to migration request `number` without sending session state.
    SessionResponse { number: u64, client_id: ByteString, answer: MigrationResponse },
    /// A chunk of the requested session.
    Chunk { number: u64, client_id: ByteString, session_chunk: SessionChunk },
    /// Acknowledges that the latest session chunk of migration request `number` is persisted.
    ChunkAck { number: u64 },
    /// Cancels migration request `number`.
    Cancel { number: u64 },
    /// The session that node `requester` requested from node `holder` has arrived. The sender of
    /// this frame knows the updated subscriptions of `requester`, so it now routes the session's
    /// messages there.
    Settled { requester: NodeId, holder: NodeId, number: u64 },
    /// The migration is complete: the sender holds nothing more of the session.
    Complete { number: u64 },
    /// The shared subscriptions of the sender's clients that have changed; `None` withdraws one. If `all`
    /// is set, the list is complete.
    Groups { all: bool, groups: Vec<(ByteString, Option<MemberAvailability>)> },
    /// The configured link costs of some nodes of a spanning tree.
    LinkCosts(Vec<(NodeId, LinkCosts)>),
    /// A message between the routers of an extension.
    Control(Bytes),
    /// Asks the recipient to hold the QoS 2 publishes that match the filters of a migrating session.
    Pause { id: MigrationId, client_id: ByteString, filters: Vec<TopicFilter> },
    /// The sender holds these publishes, and its earlier ones have arrived.
    Paused(MigrationId),
    /// Ends a pause.
    Resume(MigrationId),
}

/// The handshake message of a federation link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FederationHello {
    /// The sender's link generation: the number of handshakes that it has started with the
    /// recipient since its process started. May include [`FEATURES`].
    pub(super) end: u64,
    /// The maximum number of in-flight QoS 1 and 2 messages that the sender accepts.
    pub(super) receive_max: u16,
    /// The largest packet that the sender accepts, in bytes.
    pub(super) packet_bytes_max: u32,
    /// Whether the sender started without data and has not yet completed a handshake with the
    /// recipient.
    pub(super) is_new: bool,
}

impl Frame {
    /// Encodes the frame, followed by `packets`.
    pub(super) fn encode(&self, packets: &[u8]) -> Bytes {
        let head = format::encode(VERSION, self);
        if packets.is_empty() {
            return head;
        }
        let mut bytes = BytesMut::with_capacity(head.len() + packets.len());
        bytes.put_slice(&head);
        bytes.put_slice(packets);
        bytes.freeze()
    }

    /// Decodes a frame and the MQTT bytes that follow it. Returns `None` if it is malformed.
    pub(super) fn decode(bytes: &Bytes) -> Option<(Self, Bytes)> {
        Self::split(bytes).map(|(frame, packets)| (frame, bytes.slice_ref(packets)))
    }

    fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (&version, body) = bytes.split_first()?;
        let (frame, packets) = postcard::take_from_bytes(body).ok()?;
        let may_be = packets.is_empty() || matches!(frame, Frame::Packets { .. });
        (version == VERSION && may_be).then_some((frame, packets))
    }
}

/// Returns a short description of an encoded frame, and the MQTT bytes in it. Returns `None` for
/// routine frames (topology hashes and flow control) and for malformed ones.
pub fn describe_frame(bytes: &[u8]) -> Option<(String, &[u8])> {
    let (frame, packets) = Frame::split(bytes)?;
    let text = match &frame {
        Frame::TopologyHash(_) => return None,
        Frame::Packets { .. } if packets.is_empty() => return None,
        Frame::SessionRequest(MigrationRequest { client_id, .. }) => {
            format!("SessionRequest for '{client_id}'")
        }
        Frame::Chunk { client_id, .. } => format!("Chunk of '{client_id}'"),
        Frame::SessionResponse { answer, .. } => format!("SessionResponse {answer:?}"),
        other => {
            let text = format!("{other:?}");
            text.chars().take_while(|letter| letter.is_alphanumeric()).collect()
        }
    };
    Some((text, packets))
}

/// The purpose of an encoded frame. `None` if it is no frame of a federation.
pub(in crate::architecture) fn purpose(bytes: &[u8]) -> Option<TrafficClass> {
    let (frame, packets) = Frame::split(bytes)?;
    Some(match frame {
        Frame::Packets { .. } => {
            packets.first().map_or(TrafficClass::Upkeep, |first| TrafficClass::of_packet(*first))
        }
        Frame::Filters { .. }
        | Frame::Groups { .. }
        | Frame::SessionRequest(_)
        | Frame::SessionResponse { .. }
        | Frame::Chunk { .. }
        | Frame::ChunkAck { .. }
        | Frame::Cancel { .. }
        | Frame::Settled { .. }
        | Frame::Pause { .. }
        | Frame::Paused(_)
        | Frame::Resume(_)
        | Frame::Complete { .. } => TrafficClass::Subscriptions,
        Frame::Hello(_)
        | Frame::LinkStates(_)
        | Frame::TopologyHash(_)
        | Frame::LinkCosts(_)
        | Frame::Control(_) => TrafficClass::Upkeep,
    })
}

/// Sends a frame to a node.
pub(super) fn send_frame(peer: NodeId, frame: &Frame, gateway: &mut Gateway) {
    gateway.output(Output::SendPeer { peer, frame: frame.encode(&[]) });
}

#[cfg(test)]
mod tests {
    use super::{
        Bytes, FederationHello, Frame, LinkCosts, LinkStateAdvertisement, MigrationId, MigrationRequest,
        MigrationResponse, NodeId, SessionChunk, describe_frame,
    };
    use crate::base::time::WallTime;
    use crate::shard::{MemberAvailability, MigrationChunk, OwnerClaim, SessionOwner};

    const HELLO: FederationHello =
        FederationHello { end: 300, receive_max: 64, packet_bytes_max: 1 << 20, is_new: true };

    #[test]
    fn frames_are_read_as_they_were_written() {
        let view = LinkStateAdvertisement { number: 9, links: [NodeId(2)].into() };
        let listens = Frame::Filters { all: true, begun: vec!["a/#".into()], ended: Vec::new() };
        let claim = OwnerClaim { user: SessionOwner::Anonymous, takes_anonymous: true };
        let request = MigrationRequest { number: 1, client_id: "c".into(), claim, clean: false, late: true };
        let session_chunk = SessionChunk {
            expiry_s: 2,
            at: WallTime::default(),
            moved: MigrationChunk::default(),
            is_transferred: true,
        };
        let id = MigrationId { holder: NodeId(1), requester: NodeId(2), number: 3 };
        let cases: [(Frame, &[u8], &[u8]); 19] = [
            (Frame::Hello(HELLO), b"", &[32, 0, 0xAC, 2, 64, 0x80, 0x80, 0x40, 1]),
            (Frame::Packets { to: 7, taken: 0 }, b"\xC0\x00", &[32, 1, 7, 0, 0xC0, 0]),
            (Frame::Packets { to: 7, taken: 5 }, b"", &[32, 1, 7, 5]),
            (listens, b"", &[32, 2, 1, 1, 3, b'a', b'/', b'#', 0]),
            (Frame::LinkStates(vec![(NodeId(1), view)]), b"", &[32, 3, 1, 1, 9, 1, 2]),
            (Frame::TopologyHash(5), b"", &[32, 4, 5]),
            (Frame::SessionRequest(request), b"", &[32, 5, 1, 1, b'c', 0, 1, 0, 1]),
            (
                Frame::SessionResponse { number: 1, client_id: "c".into(), answer: MigrationResponse::Stays },
                b"",
                &[32, 6, 1, 1, b'c', 2],
            ),
            (
                Frame::Chunk { number: 1, client_id: "c".into(), session_chunk },
                b"",
                &[32, 7, 1, 1, b'c', 2, 0, 0, 0, 0, 0, 0, 0, 1],
            ),
            (Frame::ChunkAck { number: 1 }, b"", &[32, 8, 1]),
            (Frame::Cancel { number: 1 }, b"", &[32, 9, 1]),
            (Frame::Settled { requester: NodeId(1), holder: NodeId(2), number: 3 }, b"", &[32, 10, 1, 2, 3]),
            (Frame::Complete { number: 3 }, b"", &[32, 11, 3]),
            (
                Frame::Groups { all: true, groups: vec![("g".into(), Some(MemberAvailability::Queueing))] },
                b"",
                &[32, 12, 1, 1, 1, b'g', 1, 1],
            ),
            (
                Frame::LinkCosts(vec![(
                    NodeId(1),
                    LinkCosts { boot_epoch: 4, costs: [(NodeId(2), 9)].into() },
                )]),
                b"",
                &[32, 13, 1, 1, 4, 1, 2, 9],
            ),
            (Frame::Control(Bytes::from_static(b"c")), b"", &[32, 14, 1, b'c']),
            (
                Frame::Pause { id, client_id: "c".into(), filters: Vec::new() },
                b"",
                &[32, 15, 1, 2, 3, 1, b'c', 0],
            ),
            (Frame::Paused(id), b"", &[32, 16, 1, 2, 3]),
            (Frame::Resume(id), b"", &[32, 17, 1, 2, 3]),
        ];
        for (frame, packets, expected) in cases {
            let bytes = frame.encode(packets);
            assert_eq!(&bytes[..], expected, "changing the wire format requires a new version");
            assert_eq!(Frame::decode(&bytes), Some((frame, Bytes::from_static(packets))));
        }
    }

    #[test]
    fn frames_are_described_except_routine_ones() {
        let packets = Frame::Packets { to: 7, taken: 0 };
        assert_eq!(describe_frame(&packets.encode(b"\xC0\x00")), Some(("Packets".into(), &b"\xC0\x00"[..])));
        assert_eq!(describe_frame(&packets.encode(b"")), None);
        let answer =
            Frame::SessionResponse { number: 1, client_id: "c".into(), answer: MigrationResponse::Nothing };
        assert_eq!(describe_frame(&answer.encode(b"")), Some(("SessionResponse Nothing".into(), &b""[..])));
    }

    #[test]
    fn malformed_frames_are_rejected() {
        for bytes in [&b""[..], &[31, 1, 7, 5], &[32, 18], &[32, 1, 7], &[32, 0, 1, 64, 9, 1, 7]] {
            assert_eq!(Frame::decode(&Bytes::copy_from_slice(bytes)), None, "{bytes:?}");
        }
    }
}
