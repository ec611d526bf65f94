//! The invariants of links, from `docs/internals/links.md`. A violation panics.

use super::sockets::SocketId;
use crate::peer::frames::put_header;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use sans_io_sim::{Duration, Instant, Node};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Maximum number of times per second that a node may dial one peer: the first attempt, five
/// retries at the shortest backoff delays, and one retry without a delay. Each restart of the peer
/// allows one more.
const DIALS_PER_SECOND_MAX: u64 = 7;

#[derive(Clone, Copy, Debug)]
pub(super) enum LinkInvariant {
    /// A link's `Up` and `Down` events alternate, and frames are delivered only while it is up.
    Alternation,
    /// A connection is never reused after its link has gone down, and both connections of a link
    /// reach the same process (boot epoch) of the peer.
    Pairing,
    /// Frames arrive in order and without gaps. All frames that arrive during one uptime period of
    /// a link were sent during a single uptime period at the other end.
    Prefix,
    /// A connection that its dialler still uses is not replaced by another one.
    NoStaleReplacement,
    DialRate,
    /// In bounded time after the faults, every link is up, stays up and carries frames.
    Convergence,
    /// At the end of a run, a node has exactly two open connections per peer, and no others.
    NoLeak,
}

impl LinkInvariant {
    #[track_caller]
    pub(super) fn require(self, holds: bool, details: impl FnOnce() -> String) {
        assert!(holds, "{self:?}: {}", details());
    }
}

/// A directed link: a node and its peer.
pub(super) type Link = (Node, Node);

/// Each pair of nodes, in both orders.
pub(super) fn links(nodes: usize) -> Vec<Link> {
    let all = (0..nodes).flat_map(|node| (0..nodes).map(move |peer| (Node(node), Node(peer))));
    all.filter(|(node, peer)| node != peer).collect()
}

/// An uptime period: the time from a link's `Up` event to its `Down` event, as one node sees it.
#[derive(Debug)]
struct UptimePeriod {
    number: u64,
    inbound: SocketId,
    sent: u64,
    received: u64,
}

#[derive(Debug, Default)]
pub(super) struct LinkChecker {
    periods: BTreeMap<Link, UptimePeriod>,
    last_period: u64,
    paired: BTreeSet<SocketId>,
    /// Maps the number of a link's uptime period at the sender to the number of the uptime period
    /// in which the receiver got its frames.
    readers: BTreeMap<u64, u64>,
    /// The times of each link's connection attempts within the last second.
    dials: BTreeMap<Link, VecDeque<Instant>>,
    /// When a link last went up or down.
    pub(super) changed_at: Instant,
}

impl LinkChecker {
    pub(super) fn on_dial(&mut self, now: Instant, link: Link, restarts_of_peer: u64) {
        let dials = self.dials.entry(link).or_default();
        dials.retain(|at| now.saturating_since(*at) < Duration::from_secs(1));
        dials.push_back(now);
        let holds = dials.len() as u64 <= DIALS_PER_SECOND_MAX + restarts_of_peer;
        LinkInvariant::DialRate
            .require(holds, || format!("{link:?} was dialled {} times in a second", dials.len()));
    }

    /// Resets the dial count of `link`, because a membership change has restarted its backoff.
    pub(super) fn forget_dials(&mut self, link: Link) {
        self.dials.remove(&link);
    }

    pub(super) fn on_crash(&mut self, node: Node) {
        self.periods.retain(|link, _| link.0 != node);
        self.dials.retain(|link, _| link.0 != node);
    }

    /// Records that `link` came up. `sockets` are its outbound and inbound socket, and
    /// `boot_epochs` are the boot epochs at their remote ends.
    pub(super) fn on_up(&mut self, now: Instant, link: Link, sockets: [SocketId; 2], boot_epochs: [u64; 2]) {
        self.changed_at = now;
        self.last_period += 1;
        let period = UptimePeriod { number: self.last_period, inbound: sockets[1], sent: 0, received: 0 };
        let was_down = self.periods.insert(link, period).is_none();
        LinkInvariant::Alternation.require(was_down, || format!("{link:?} is up twice"));
        let are_new = sockets.into_iter().all(|socket| self.paired.insert(socket));
        LinkInvariant::Pairing.require(are_new, || format!("{link:?} reuses one of {sockets:?}"));
        LinkInvariant::Pairing.require(boot_epochs[0] == boot_epochs[1], || {
            format!("{link:?} pairs the boot epochs {boot_epochs:?}")
        });
    }

    /// Records that `link` went down, and returns its inbound socket.
    pub(super) fn on_down(&mut self, now: Instant, link: Link) -> SocketId {
        self.changed_at = now;
        self.period(link);
        self.periods.remove(&link).expect("the link is up").inbound
    }

    /// The next frame to send on `link`, with its header and `padding` bytes. `None` while the link is down.
    pub(super) fn next_frame(&mut self, link: Link, padding: usize) -> Option<Bytes> {
        let period = self.periods.get_mut(&link)?;
        let mut frame = BytesMut::new();
        put_header(16 + padding, &mut frame).expect("the frame is short");
        frame.put_u64(period.number);
        frame.put_u64(period.sent);
        frame.put_bytes(0, padding);
        period.sent += 1;
        Some(frame.freeze())
    }

    pub(super) fn on_frame(&mut self, link: Link, mut frame: Bytes) {
        let (sender, sequence) = (frame.get_u64(), frame.get_u64());
        let period = self.period(link);
        let (number, expected) = (period.number, period.received);
        period.received += 1;
        let reader = *self.readers.entry(sender).or_insert(number);
        LinkInvariant::Prefix.require(sequence == expected && reader == number, || {
            format!(
                "{link:?} reads frame {sequence} of period {sender} as frame {expected} of period {number}"
            )
        });
    }

    /// Checks that `link` is up at both ends, and that every frame sent on it has arrived.
    pub(super) fn at_end(&self, link: Link) {
        let (sender, reader) = (self.periods.get(&link), self.periods.get(&(link.1, link.0)));
        let holds = sender.zip(reader).is_some_and(|(sender, reader)| sender.sent == reader.received);
        LinkInvariant::Convergence.require(holds, || format!("{link:?} ends as {sender:?} and {reader:?}"));
    }

    fn period(&mut self, link: Link) -> &mut UptimePeriod {
        let period = self.periods.get_mut(&link);
        period.unwrap_or_else(|| panic!("{:?}: {link:?} has an event while down", LinkInvariant::Alternation))
    }
}
