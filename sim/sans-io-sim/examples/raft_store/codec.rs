//! The file formats. A record is a sequence of little-endian 64-bit words followed by a checksum.
//! Every decoder returns `None` for a torn or corrupt record.

use super::kv::{Answer, KvState, Request};
use super::message::{Entry, EntryId, Snapshot, Term};
use sans_io_sim::{Node, RequestId};

/// The size of a log record: index, term, command and checksum.
pub(crate) const ENTRY_BYTES: usize = 32;

pub(crate) fn encode_vote(term: Term, voted_for: Option<Node>) -> Vec<u8> {
    seal(&[term, voted_for.map_or(0, |node| node.0 as u64 + 1)])
}

pub(crate) fn decode_vote(record: &[u8]) -> Option<(Term, Option<Node>)> {
    let [term, vote] = unseal(record)?[..] else { return None };
    Some((term, usize::try_from(vote).ok()?.checked_sub(1).map(Node)))
}

pub(crate) fn encode_entries(entries: &[Entry]) -> Vec<u8> {
    let encode = |entry: &Entry| {
        let command = match entry.command {
            None => 0,
            Some((id, Request::Get(key))) => pack(id, [1, key, 0, 0]),
            Some((id, Request::Put(key, value))) => pack(id, [2, key, value, 0]),
            Some((id, Request::Cas { key, from, to })) => pack(id, [3, key, from, to]),
        };
        seal(&[entry.id.index, entry.id.term, command])
    };
    entries.iter().flat_map(encode).collect()
}

pub(crate) fn decode_entry(record: &[u8]) -> Option<Entry> {
    let [index, term, command] = unseal(record)?[..] else { return None };
    let command = match unpack(command) {
        (_, [0, ..]) => None,
        (id, [1, key, ..]) => Some((id, Request::Get(key))),
        (id, [2, key, value, _]) => Some((id, Request::Put(key, value))),
        (id, [3, key, from, to]) => Some((id, Request::Cas { key, from, to })),
        _ => return None,
    };
    Some(Entry { id: EntryId { term, index }, command })
}

pub(crate) fn encode_snapshot(Snapshot { last, state }: &Snapshot) -> Vec<u8> {
    let mut words = vec![last.index, last.term];
    words.extend(state.values.iter().map(|(key, value)| pack(RequestId(0), [0, *key, *value, 0])));
    words.extend(state.answers.iter().map(|(id, answer)| match *answer {
        Answer::Value(value) => pack(*id, [1, value, 0, 0]),
        Answer::Written => pack(*id, [2, 0, 0, 0]),
        Answer::Mismatch(value) => pack(*id, [3, value, 0, 0]),
    }));
    seal(&words)
}

pub(crate) fn decode_snapshot(record: &[u8]) -> Option<Snapshot> {
    let [index, term, ref items @ ..] = unseal(record)?[..] else { return None };
    let mut state = KvState::default();
    for item in items {
        match unpack(*item) {
            (_, [0, key, value, _]) => _ = state.values.insert(key, value),
            (id, [1, value, ..]) => _ = state.answers.insert(id, Answer::Value(value)),
            (id, [2, ..]) => _ = state.answers.insert(id, Answer::Written),
            (id, [3, value, ..]) => _ = state.answers.insert(id, Answer::Mismatch(value)),
            _ => return None,
        }
    }
    Some(Snapshot { last: EntryId { term, index }, state })
}

/// Packs a request's identifier, a tag and three operands into one word.
fn pack(id: RequestId, fields: [u8; 4]) -> u64 {
    u64::from(id.0) << 32 | u64::from(u32::from_le_bytes(fields))
}

fn unpack(word: u64) -> (RequestId, [u8; 4]) {
    (RequestId((word >> 32) as u32), (word as u32).to_le_bytes())
}

fn seal(words: &[u64]) -> Vec<u8> {
    let mut record: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    record.extend(checksum(&record));
    record
}

fn unseal(record: &[u8]) -> Option<Vec<u64>> {
    let (payload, stored) = record.split_last_chunk()?;
    let words = payload.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    (checksum(payload) == *stored).then(|| words.collect())
}

/// 64-bit FNV-1a.
fn checksum(bytes: &[u8]) -> [u8; 8] {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step).to_le_bytes()
}
