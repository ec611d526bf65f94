//! How much the log can still take.

/// Bounds on the margin of [`Room::has_margin`].
const MARGIN_BYTES_MIN: u64 = 64 << 10;
const MARGIN_BYTES_MAX: u64 = 1 << 20;

/// What is left for records: in the current segment, in spares, and where the disk says so, beside
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Bytes of records that still find a place.
    pub bytes: u64,
    /// The part of `bytes` that new messages and subscriptions must leave alone. It is kept for the
    /// next snapshot, and for connects, acknowledgements and votes. It exceeds `bytes` if a snapshot
    /// may not fit.
    pub reserve: u64,
}

impl Room {
    /// As much as comes: nobody has said that there is an end to it.
    pub const AMPLE: Room = Room { bytes: u64::MAX, reserve: 0 };

    /// What is left of it when so many bytes more are on their way.
    #[must_use]
    pub fn less(self, bytes: u64) -> Room {
        if self == Room::AMPLE { self } else { Room { bytes: self.bytes.saturating_sub(bytes), ..self } }
    }

    /// The bytes available for new messages and subscriptions.
    pub(crate) fn unreserved(self) -> u64 {
        self.bytes.saturating_sub(self.reserve)
    }

    /// Whether enough is unreserved for a full node to accept messages again.
    pub(crate) fn has_margin(self) -> bool {
        let margin = (self.reserve / 4).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX);
        self.unreserved() >= margin.min(self.reserve.saturating_mul(3))
    }
}

impl Default for Room {
    fn default() -> Self {
        Room::AMPLE
    }
}
