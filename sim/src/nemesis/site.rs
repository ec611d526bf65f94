//! The kinds of event (`Site`) at which the nemesis injects faults, and each kind's share of the faults.

use crate::history::ClientNo;
use broker_core::ids::NodeId;
use broker_core::internal::markers::Marker;
use broker_core::time::{Duration, Instant};
use std::collections::BTreeMap;

/// The capacity of the token bucket that limits the faults at each kind of event. It refills in
/// [`REFILL_TIME`].
pub(super) const CREDIT_MAX: u64 = 1 << 20;
const REFILL_TIME: Duration = Duration::from_secs(8);

/// A kind of event at which the nemesis can inject a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Site {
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

/// One event at which the nemesis can inject a fault: its kind, and where it occurred.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    pub(crate) site: Site,
    pub(crate) node: NodeId,
    /// The remote node, if the event concerns a peer frame or link.
    pub(crate) peer: Option<NodeId>,
    /// The client, if the event concerns an MQTT packet or a client connection.
    pub(crate) client: Option<ClientNo>,
}

impl Point {
    pub(crate) fn new(site: Site, node: NodeId) -> Self {
        Point { site, node, peer: None, client: None }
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

/// Gives all sites (kinds of event) about the same share of the faults, however often they occur.
///
/// Each site has a token bucket. Each occurrence spends half of the tokens, which set its chance of a fault.
/// Thousands of heartbeats thus together attract about as many faults as a few elections.
#[derive(Debug, Default)]
pub(super) struct Shares(BTreeMap<Site, Bucket>);

#[derive(Debug)]
struct Bucket {
    credit: u64,
    refilled_at: Instant,
    occurrences: u64,
}

/// The result of [`Shares::spend`].
pub(super) struct Spent {
    /// The tokens that this event has taken from the bucket of its kind. More tokens make a fault more
    /// likely.
    pub(super) credit: u64,
    /// The number of events of this kind so far, including this event.
    pub(super) occurrences: u64,
}

impl Shares {
    /// Counts an event of the kind `site`, and takes half of the tokens in that kind's bucket.
    pub(super) fn spend(&mut self, site: Site, now: Instant) -> Spent {
        let bucket =
            self.0.entry(site).or_insert(Bucket { credit: CREDIT_MAX, refilled_at: now, occurrences: 0 });
        let elapsed = now.saturating_since(bucket.refilled_at).min(REFILL_TIME);
        let refill = elapsed.as_micros() as u64 * CREDIT_MAX / REFILL_TIME.as_micros() as u64;
        let credit = (bucket.credit + refill).min(CREDIT_MAX);
        *bucket =
            Bucket { credit: credit - credit / 2, refilled_at: now, occurrences: bucket.occurrences + 1 };
        Spent { credit: credit / 2, occurrences: bucket.occurrences }
    }

    /// The number of distinct kinds of event seen so far.
    pub(super) fn sites(&self) -> u64 {
        self.0.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, Shares, Site, frame_kind, packet_kind};

    #[test]
    fn a_site_gets_a_similar_share_however_often_it_occurs() {
        let share = |period_ms: usize| {
            let mut shares = Shares::default();
            let times = (0..8_000).step_by(period_ms).map(Instant::from_millis);
            times.map(|now| shares.spend(Site::Written, now).credit).sum::<u64>()
        };
        let (once, thousands) = (share(8_000), share(1));
        assert!(once < thousands && thousands <= 4 * once, "{once} and {thousands}");
    }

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
