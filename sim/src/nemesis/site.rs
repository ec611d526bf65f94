//! The kinds of event at which the nemesis injects faults into a broker.

use crate::history::ClientIndex;
use broker_core::internal::markers::Marker;
use sans_io_sim::Node;
use sans_io_sim::fault::PointKind;
use sans_io_sim::nemesis::{self, VulnerableMoment};

/// The first bytes of PUBACK, PUBREC, PUBREL, PUBCOMP and SUBACK, without their flags.
const ACKNOWLEDGEMENTS: [u8; 5] = [0x40, 0x50, 0x60, 0x70, 0x90];

/// A kind of event at which the nemesis can inject a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InjectionSite {
    Marker(Marker),
    /// A node has sent a frame of this [`frame_kind`].
    FrameSent(u16),
    /// A frame has arrived, and is not handled yet.
    FrameReceived(u16),
    /// A node has sent a client a packet of this [`packet_kind`].
    PacketSent(u8),
    /// A packet has arrived, and is not handled yet.
    PacketReceived(u8),
    LinkUp,
    LinkDown,
    ConnectionClosed,
    /// A node has written to a WAL that had no unsynced data.
    Written,
    /// A node has synced all its writes.
    Synced,
    /// A node has recovered from its disk, and has not handled any input.
    Restarted,
}

impl InjectionSite {
    /// The engine's kind of point, and a number that is unique to the site.
    pub(super) fn to_engine(self) -> (PointKind, nemesis::InjectionSite) {
        let (kind, variant) = match self {
            InjectionSite::Marker(marker) => (PointKind::Marker, marker as u64),
            InjectionSite::FrameSent(frame) => (PointKind::Send, frame.into()),
            InjectionSite::FrameReceived(frame) => (PointKind::Receive, frame.into()),
            InjectionSite::LinkUp => (PointKind::Receive, 1 << 16),
            InjectionSite::LinkDown => (PointKind::Receive, 2 << 16),
            InjectionSite::PacketSent(packet) => (PointKind::Answer, packet.into()),
            InjectionSite::PacketReceived(packet) => (PointKind::Request, packet.into()),
            InjectionSite::ConnectionClosed => (PointKind::Request, 1 << 16),
            InjectionSite::Written => (PointKind::DiskWrite, 0),
            InjectionSite::Synced => (PointKind::DiskSync, 0),
            InjectionSite::Restarted => (PointKind::Start, 0),
        };
        (kind, (kind as u64) << 32 | variant)
    }

    pub(super) fn hazard(self, has_unsynced_writes: bool) -> Option<VulnerableMoment> {
        let acknowledges = match self {
            InjectionSite::Marker(Marker::ConfigurationProposed) => {
                return Some(VulnerableMoment::QuorumChange);
            }
            InjectionSite::PacketSent(kind) => ACKNOWLEDGEMENTS.contains(&kind),
            site => site == InjectionSite::Marker(Marker::VoteGranted),
        };
        (acknowledges && has_unsynced_writes).then_some(VulnerableMoment::Acknowledgement)
    }
}

/// One event at which the nemesis can inject a fault: its kind, and where it occurred.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FaultPoint {
    pub(crate) site: InjectionSite,
    pub(crate) node: Node,
    /// The remote node, if the event concerns a peer frame or link.
    pub(crate) peer: Option<Node>,
    /// The client, if the event concerns an MQTT packet or a client connection.
    pub(crate) client: Option<ClientIndex>,
}

impl FaultPoint {
    pub(crate) fn new(site: InjectionSite, node: Node) -> Self {
        FaultPoint { site, node, peer: None, client: None }
    }
}

/// Classifies a peer frame by its enum variant, and by the variant of the Raft message in it. A frame starts
/// with its version and its variant. A Raft frame continues with two varints, the shard and the length, and
/// then the message, which also starts with a version and a variant.
pub(crate) fn frame_kind(frame: &[u8]) -> u16 {
    const RAFT: u8 = 0;
    fn skip_varint(bytes: &[u8]) -> &[u8] {
        bytes.iter().position(|byte| byte & 0x80 == 0).map_or(&[], |last| &bytes[last + 1..])
    }
    match frame {
        [_, RAFT, body @ ..] => 0x100 | skip_varint(skip_varint(body)).get(1).copied().map_or(0, u16::from),
        [_, variant, ..] => (*variant).into(),
        _ => 0,
    }
}

/// The type of the first MQTT packet in `bytes`, with the QoS if it is a PUBLISH.
pub(crate) fn packet_kind(bytes: &[u8]) -> u8 {
    match bytes.first().copied().unwrap_or(0) {
        first @ 0x30..0x40 => first & 0xf6,
        first => first & 0xf0,
    }
}

#[cfg(test)]
mod tests {
    use super::{frame_kind, packet_kind};

    #[test]
    fn kinds_ignore_the_data_of_frames_and_packets() {
        assert_eq!(
            frame_kind(&[5, 0, 1, 4, 2, 3, 9, 9]),
            frame_kind(&[5, 0, 0xff, 0xff, 3, 0x80, 1, 2, 3, 7])
        );
        assert_ne!(frame_kind(&[5, 0, 1, 4, 2, 3, 9, 9]), frame_kind(&[5, 0, 1, 4, 2, 4, 9, 9]));
        assert_ne!(frame_kind(&[5, 0, 1, 4, 2, 3]), frame_kind(&[5, 3, 1, 4, 2, 3]));
        assert_eq!([0x3b, 0x32, 0x34, 0x62].map(|first| packet_kind(&[first, 0])), [0x32, 0x32, 0x34, 0x60]);
    }
}
