//! The invariants of links, from `docs/internals/links.md`. Nodes are named by their index.

use super::network::SocketId;
use bytes::{Buf as _, BufMut as _, Bytes};
use sans_io_sim::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

/// Maximum number of times per second that a node may dial one peer: the first attempt, five
/// retries at the shortest backoff delays, and one retry without a delay. Each restart of the peer
/// allows one more.
const DIALS_PER_SECOND_MAX: u64 = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Invariant {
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

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) invariant: Invariant,
    details: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.details)
    }
}

pub(super) type Verdict = Result<(), Violation>;

impl Invariant {
    pub(super) fn require(self, holds: bool, details: impl FnOnce() -> String) -> Verdict {
        if holds { Ok(()) } else { Err(Violation { invariant: self, details: details() }) }
    }
}

/// A directed link: the indices of a node and its peer.
pub(super) type Link = (usize, usize);

/// An uptime period: the time from a link's `Up` event to its `Down` event, as one node sees it.
#[derive(Debug)]
struct Period {
    number: u64,
    inbound: SocketId,
    sent: u64,
    received: u64,
}

#[derive(Debug, Default)]
pub(super) struct Checker {
    periods: BTreeMap<Link, Period>,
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

impl Checker {
    pub(super) fn on_dial(&mut self, now: Instant, link: Link, restarts_of_peer: u64) -> Verdict {
        let dials = self.dials.entry(link).or_default();
        dials.retain(|at| now.saturating_since(*at) < Duration::from_secs(1));
        dials.push_back(now);
        let holds = dials.len() as u64 <= DIALS_PER_SECOND_MAX + restarts_of_peer;
        Invariant::DialRate
            .require(holds, || format!("{link:?} was dialled {} times in a second", dials.len()))
    }

    /// Resets the dial count of `link`, because a membership change has restarted its backoff.
    pub(super) fn forget_dials(&mut self, link: Link) {
        self.dials.remove(&link);
    }

    pub(super) fn on_crash(&mut self, node: usize) {
        self.periods.retain(|link, _| link.0 != node);
        self.dials.retain(|link, _| link.0 != node);
    }

    /// Records that `link` came up. `sockets` are its outbound and inbound socket, and
    /// `boot_epochs` are the boot epochs at their remote ends.
    pub(super) fn on_up(
        &mut self,
        now: Instant,
        link: Link,
        sockets: [SocketId; 2],
        boot_epochs: [u64; 2],
    ) -> Verdict {
        self.changed_at = now;
        self.last_period += 1;
        let period = Period { number: self.last_period, inbound: sockets[1], sent: 0, received: 0 };
        let was_down = self.periods.insert(link, period).is_none();
        Invariant::Alternation.require(was_down, || format!("{link:?} is up twice"))?;
        let are_new = sockets.into_iter().all(|socket| self.paired.insert(socket));
        Invariant::Pairing.require(are_new, || format!("{link:?} reuses one of {sockets:?}"))?;
        Invariant::Pairing.require(boot_epochs[0] == boot_epochs[1], || {
            format!("{link:?} pairs the boot epochs {boot_epochs:?}")
        })
    }

    /// Records that `link` went down, and returns its inbound socket.
    pub(super) fn on_down(&mut self, now: Instant, link: Link) -> Result<SocketId, Violation> {
        self.changed_at = now;
        self.period(link)?;
        Ok(self.periods.remove(&link).expect("the link is up").inbound)
    }

    /// The next frame to send on `link`, of at least `bytes` bytes. `None` while the link is down.
    pub(super) fn next_frame(&mut self, link: Link, bytes: usize) -> Option<Vec<u8>> {
        let period = self.periods.get_mut(&link)?;
        let mut frame = Vec::new();
        frame.put_u64(period.number);
        frame.put_u64(period.sent);
        frame.extend_from_slice(&vec![0; bytes]);
        period.sent += 1;
        Some(frame)
    }

    pub(super) fn on_frame(&mut self, link: Link, mut frame: Bytes) -> Verdict {
        let (sender, sequence) = (frame.get_u64(), frame.get_u64());
        let period = self.period(link)?;
        let (number, expected) = (period.number, period.received);
        period.received += 1;
        let reader = *self.readers.entry(sender).or_insert(number);
        Invariant::Prefix.require(sequence == expected && reader == number, || {
            format!(
                "{link:?} reads frame {sequence} of period {sender} as frame {expected} of period {number}"
            )
        })
    }

    /// Checks that `link` is up at both ends, and that every frame sent on it has arrived.
    pub(super) fn at_end(&self, link: Link) -> Verdict {
        let (sender, reader) = (self.periods.get(&link), self.periods.get(&(link.1, link.0)));
        let holds = sender.zip(reader).is_some_and(|(sender, reader)| sender.sent == reader.received);
        Invariant::Convergence.require(holds, || format!("{link:?} ends as {sender:?} and {reader:?}"))
    }

    fn period(&mut self, link: Link) -> Result<&mut Period, Violation> {
        let details = || format!("{link:?} reports a frame or its end while it is down");
        self.periods
            .get_mut(&link)
            .ok_or_else(|| Violation { invariant: Invariant::Alternation, details: details() })
    }
}
