//! Backpressure: the reasons and thresholds for pausing reads from a connection that sends more than
//! the broker can handle.

/// Reading from a client is paused at this many uncommitted packets, and resumed at half as many.
pub(super) const UNCOMMITTED_MAX: u32 = 4_096;

/// Reading from a client is paused until CONNACK once it has sent more than this many bytes after
/// CONNECT.
pub(super) const EARLY_BYTES_MAX: usize = 65_536;

/// A reason for pausing reads from a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseReason {
    /// Too many of the client's packets are waiting for their log entries to commit.
    Log = 1,
    /// The client does not read its responses, and its send buffer is full.
    SendBuffer = 2,
    /// The client has sent too many bytes before CONNACK.
    Handshake = 4,
    /// Too many of the client's packets are held until earlier ones are applied.
    Order = 8,
    /// The client has exceeded a rate limit.
    Rate = 16,
}

impl PauseReason {
    /// The pauses that the broker imposes on an open connection although the client may be active.
    /// The client's packets go unread during such a pause, so its keep-alive timeout does not run.
    pub(super) const SUSPENDING_KEEP_ALIVE: [PauseReason; 3] =
        [PauseReason::Log, PauseReason::Order, PauseReason::Rate];
}

/// The set of reasons for which reads from a connection are paused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PauseReasons(u8);

impl PauseReasons {
    pub(crate) fn has(self, pause: PauseReason) -> bool {
        self.0 & pause as u8 != 0
    }

    pub(crate) fn any(self) -> bool {
        self.0 != 0
    }

    /// Whether one of the active pauses also suspends the connection's keep-alive timeout.
    pub(crate) fn suspend_keep_alive(self) -> bool {
        PauseReason::SUSPENDING_KEEP_ALIVE.iter().any(|pause| self.has(*pause))
    }

    pub(crate) fn set(&mut self, pause: PauseReason, on: bool) {
        if on {
            self.0 |= pause as u8;
        } else {
            self.0 &= !(pause as u8);
        }
    }
}
