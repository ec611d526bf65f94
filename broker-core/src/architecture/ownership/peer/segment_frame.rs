//! The frames with which replicas copy message segments.

use crate::base::ids::Index;
use crate::wal::message_files::SegmentId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request for a segment, or its response. The variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum SegmentFrame {
    /// Requests a segment to which the shard's state at the given index refers.
    Fetch(SegmentId, Index),
    /// The content of the file.
    File(SegmentId, Bytes),
    /// A later committed state no longer refers to the segment, so no leader will read it again.
    Obsolete(SegmentId),
    /// The sender has no intact copy.
    Unavailable(SegmentId),
}
