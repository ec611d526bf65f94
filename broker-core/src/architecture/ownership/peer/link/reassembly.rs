//! Joins the chunks that arrive on a link.

use super::LinkLane;
use crate::architecture::ownership::peer::frame::BadFrame;
use crate::codec::PACKET_BYTES_MAX;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The size limit of a reassembled frame: the largest MQTT packet, plus the other messages of its batch.
const FRAME_BYTES_MAX: usize = PACKET_BYTES_MAX as usize + (32 << 20);

/// The chunks of each lane's incomplete frame, and their total size.
#[derive(Debug, Default)]
pub(super) struct FrameReassembly(BTreeMap<LinkLane, (Vec<Bytes>, usize)>);

impl FrameReassembly {
    /// Adds a chunk, and returns the frame that it completes.
    ///
    /// # Errors
    /// If the frame is larger than any that a member sends. Its chunks so far are dropped.
    pub(super) fn add(
        &mut self,
        lane: LinkLane,
        chunk: Bytes,
        is_last: bool,
    ) -> Result<Option<Bytes>, BadFrame> {
        let (mut chunks, before) = self.0.remove(&lane).unwrap_or_default();
        let bytes = before + chunk.len();
        if bytes > FRAME_BYTES_MAX || chunk.is_empty() {
            return Err(BadFrame);
        }
        chunks.push(chunk);
        if is_last {
            return Ok(Some(chunks.concat().into()));
        }
        self.0.insert(lane, (chunks, bytes));
        Ok(None)
    }
}
