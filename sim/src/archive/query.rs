//! The simulated export: its request, its output in chunks, and the decoding of that output.
//!
//! A reading is `TIME ID TAG TOPIC` and a NUL, which no topic contains. A warning is one gap.

use super::file::{ArchiveFile, RowCondition};
use crate::history::{ArchivedReading, MessageId};
use broker_core::internal::archive::{ArchiveGap, GapReason, QueryChunk};
use bytes::{Buf as _, Bytes};
use sans_io_sim::rng::RngStream;
use serde::Deserialize as _;
use serde::de::value::{Error, U32Deserializer};
use std::ops::Range;

/// A chunk has up to this many bytes, or up to the share `1 / CHUNK_SHARE` of a longer output.
const CHUNK_BYTES: usize = 100;
const CHUNK_SHARE: usize = 6;

/// The request for the readings of `period`, on behalf of the operator's `command`.
pub(super) fn request(command: u32, period: &Range<i64>) -> Bytes {
    [&command.to_be_bytes()[..], &period.start.to_be_bytes()[..], &period.end.to_be_bytes()[..]]
        .concat()
        .into()
}

/// A query in a store, with the file as of its start.
pub(super) struct RunningQuery {
    pub(super) command: u32,
    /// The rest of the output, which stops before the first damaged row.
    output: Bytes,
    chunk_bytes_max: usize,
    last: QueryChunk,
}

impl RunningQuery {
    pub(super) fn start(file: &ArchiveFile, mut request: Bytes) -> Self {
        let (command, period) = (request.get_u32(), request.get_i64()..request.get_i64());
        let gaps = file.state.gaps.iter();
        let gaps = gaps.filter(|gap| gap.is_reported() && gap.overlap_ms(period.start, period.end) > 0);
        let mut last = QueryChunk::End(gaps.map(encode_gap).collect());
        let mut rows = Vec::from_iter(file.rows().filter(|(row, _)| period.contains(&row.arrived_ms)));
        // The sort is stable, and the file has sorted the topics.
        rows.sort_by_key(|(row, _)| (row.arrived_ms, row.id));
        let mut output = String::new();
        for (row, condition) in rows {
            if *condition == RowCondition::Damaged {
                last = QueryChunk::Failed("a row has a wrong checksum".to_owned());
                break;
            }
            let tag = MessageId::parse(&row.payload).map(|tag| tag.payload(0)).unwrap_or_default();
            output +=
                &format!("{} {} {} {}\0", row.arrived_ms, row.id, String::from_utf8_lossy(&tag), row.topic);
        }
        let chunk_bytes_max = CHUNK_BYTES.max(output.len() / CHUNK_SHARE);
        RunningQuery { command, output: output.into(), chunk_bytes_max, last }
    }

    pub(super) fn next_chunk(&mut self, rng: &mut RngStream) -> QueryChunk {
        match self.output.len() {
            0 => self.last.clone(),
            left => QueryChunk::Data(self.output.split_to(left.min(1 + rng.index(self.chunk_bytes_max)))),
        }
    }
}

/// The readings in a whole output. Garbled text becomes a reading that nobody has published, for the checkers to find.
pub(super) fn decode_readings(output: &[u8]) -> Vec<ArchivedReading> {
    let decode = |text: &str| {
        let mut fields = text.splitn(4, ' ');
        Some(ArchivedReading {
            arrived_ms: fields.next()?.parse().ok()?,
            id: fields.next()?.parse().ok()?,
            message: MessageId::parse(fields.next()?.as_bytes()),
            topic: fields.next()?.to_owned(),
        })
    };
    let garbled =
        |text: &str| ArchivedReading { arrived_ms: 0, id: 0, topic: text.to_owned(), message: None };
    let output = String::from_utf8_lossy(output);
    output.split_terminator('\0').map(|text| decode(text).unwrap_or_else(|| garbled(text))).collect()
}

fn encode_gap(gap: &ArchiveGap) -> String {
    format!("{} {} {} {}", gap.from_ms, gap.to_ms, gap.reason as u32, gap.is_final)
}

pub(super) fn decode_gap(warning: &str) -> Option<ArchiveGap> {
    let mut fields = warning.split(' ');
    Some(ArchiveGap {
        from_ms: fields.next()?.parse().ok()?,
        to_ms: fields.next()?.parse().ok()?,
        reason: GapReason::deserialize(U32Deserializer::<Error>::new(fields.next()?.parse().ok()?)).ok()?,
        is_final: fields.next()?.parse().ok()?,
    })
}
