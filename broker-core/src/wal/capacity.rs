//! The remaining capacity of the WAL.

/// Bounds on the unreserved space that a node with a full disk must regain before it accepts
/// messages again: see [`DiskSpace::has_margin`].
const MARGIN_BYTES_MIN: u64 = 64 << 10;
const MARGIN_BYTES_MAX: u64 = 1 << 20;

/// The disk space left for records: the rest of the active segment, the spare files, and the disk's
/// free space if it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes of records that can still be appended.
    pub bytes: u64,
    /// The part of `bytes` that new messages and subscriptions must not use. It is reserved for the
    /// next snapshot, and for connects, acknowledgements and votes. It is larger than `bytes` if
    /// the next snapshot may already be too large for the disk.
    pub reserve: u64,
}

impl DiskSpace {
    /// Unlimited capacity, used while no limit is known.
    pub const AMPLE: DiskSpace = DiskSpace { bytes: u64::MAX, reserve: 0 };

    /// The capacity that remains after `bytes` of pending writes. Unlimited capacity stays
    /// unlimited.
    #[must_use]
    pub fn less(self, bytes: u64) -> DiskSpace {
        if self == DiskSpace::AMPLE {
            self
        } else {
            DiskSpace { bytes: self.bytes.saturating_sub(bytes), ..self }
        }
    }

    /// The bytes available for new messages and subscriptions.
    pub(crate) fn unreserved(self) -> u64 {
        self.bytes.saturating_sub(self.reserve)
    }

    /// Whether enough unreserved space is free for a node whose disk was full to accept messages
    /// again.
    pub(crate) fn has_margin(self) -> bool {
        let margin = (self.reserve / 4).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX);
        self.unreserved() >= margin.min(self.reserve.saturating_mul(3))
    }
}

impl Default for DiskSpace {
    fn default() -> Self {
        DiskSpace::AMPLE
    }
}
