//! The reasons for pausing reads from a connection.

/// A reason for pausing reads from a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// Too many of the client's packets are uncommitted.
    Log = 1,
    /// The client does not read its responses, and its send buffer is full.
    Outbox = 2,
    /// The client has sent too many bytes before CONNACK.
    Handshake = 4,
    /// Too many of the client's packets are held until earlier ones are applied.
    Order = 8,
    /// The client has exceeded a rate limit.
    Rate = 16,
}

/// The set of reasons for which reads from a connection are paused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pauses(u8);

impl Pauses {
    pub(crate) fn has(self, pause: Pause) -> bool {
        self.0 & pause as u8 != 0
    }

    pub(crate) fn any(self) -> bool {
        self.0 != 0
    }

    pub(crate) fn set(&mut self, pause: Pause, on: bool) {
        if on {
            self.0 |= pause as u8;
        } else {
            self.0 &= !(pause as u8);
        }
    }
}
