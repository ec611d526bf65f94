//! A replicated log on three nodes. Node 0 is the leader: it accepts entries and replicates them to
//! the followers. It acknowledges an entry when a majority of the nodes has synced it.
//!
//! The log has a bug. `cargo run --example replicated_log` finds it.

use sans_io_sim::{
    Campaign, Duration, History, Input, Io, Machine, Node, Operation, ProcessError, RequestId, Violation,
};
use std::collections::{BTreeMap, VecDeque};

const LEADER: Node = Node(0);
const FILE: &str = "log";
/// The size of an entry on disk, in bytes.
const ENTRY_BYTES: usize = 16;
/// Group commit: the leader writes each entry at once, and syncs after this delay.
const SYNC_EVERY: Duration = Duration::from_millis(5);

struct Log {
    entries: Vec<u64>,
    /// The number of entries that are durable on this node.
    synced: usize,
    /// The number of entries that each follower has synced. Only the leader tracks this.
    followers: BTreeMap<Node, usize>,
    /// The unacknowledged appends, each with the index of its entry.
    waiting: VecDeque<(RequestId, usize)>,
}

#[derive(Clone, Debug)]
enum Message {
    /// Replaces the log from index `from` on with `entries`.
    Entries { from: usize, entries: Vec<u64> },
    /// Reports the number of entries that the sender has synced.
    Have(usize),
}

#[derive(Clone, Debug)]
enum Request {
    Append(u64),
    Read,
}

#[derive(Clone, Debug, PartialEq)]
enum Answer {
    Kept,
    AskTheLeader,
    Entries(Vec<u64>),
}

impl Machine for Log {
    type Message = Message;
    type Request = Request;
    type Answer = Answer;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        let disk = io.disk();
        if !disk.list()?.iter().any(|name| name == FILE) {
            disk.create(FILE, 0)?;
            disk.sync_dir()?;
        }
        let bytes = disk.read_at(FILE, 0, usize::MAX)?;
        let entries = bytes.chunks_exact(ENTRY_BYTES).map_while(decode).collect();
        let mut log = Log { entries, synced: 0, followers: BTreeMap::new(), waiting: VecDeque::new() };
        // Readable data may not be durable, because an earlier sync may have failed.
        log.write_from(0, io)?;
        log.sync(io)?;
        Ok(log)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, Request::Read) => io.answer(id, Answer::Entries(self.entries.clone())),
            Input::Request(id, Request::Append(_)) if io.node() != LEADER => {
                io.answer(id, Answer::AskTheLeader);
            }
            Input::Request(id, Request::Append(entry)) => {
                let from = self.entries.len();
                self.entries.push(entry);
                self.write_from(from, io)?;
                self.waiting.push_back((id, from));
                for peer in io.peers() {
                    io.send(peer, Message::Entries { from, entries: vec![entry] });
                }
                io.wake_in(SYNC_EVERY);
            }
            Input::LinkUp(peer) if io.node() == LEADER => {
                io.send(peer, Message::Entries { from: 0, entries: self.entries.clone() });
            }
            Input::LinkUp(_) => {}
            Input::LinkDown(peer) => drop(self.followers.remove(&peer)),
            Input::Message(from, Message::Have(count)) => {
                self.followers.insert(from, count);
                self.answer_clients(io);
            }
            Input::Message(leader, Message::Entries { from, entries }) => {
                self.entries.truncate(from);
                self.entries.extend(entries);
                self.write_from(from, io)?;
                self.sync(io)?;
                io.send(leader, Message::Have(self.entries.len()));
            }
            Input::Wake => {
                self.sync(io)?;
                self.answer_clients(io);
            }
        }
        Ok(())
    }
}

impl Log {
    /// Acknowledges the entries that a majority has synced.
    fn answer_clients(&mut self, io: &mut Io<'_, Self>) {
        let mut counts = [0, 0, self.synced];
        for (index, count) in self.followers.values().enumerate() {
            counts[index] = *count;
        }
        counts.sort_unstable();
        // The median: two of the three nodes have at least this many entries.
        let kept = counts[1];
        while let Some((id, _)) = self.waiting.pop_front_if(|(_, index)| *index < kept) {
            io.answer(id, Answer::Kept);
        }
    }

    /// Writes the entries from index `from` on, and overwrites the rest of the file with zeros.
    fn write_from(&mut self, from: usize, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let mut bytes: Vec<u8> = self.entries[from..].iter().flat_map(|entry| encode(*entry)).collect();
        let old = usize::try_from(io.disk().len(FILE)?)?;
        bytes.resize(bytes.len().max(old.saturating_sub(from * ENTRY_BYTES)), 0);
        self.synced = self.synced.min(from);
        Ok(io.disk().write_at(FILE, (from * ENTRY_BYTES) as u64, &bytes)?)
    }

    fn sync(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        io.disk().sync(FILE)?;
        self.synced = self.entries.len();
        Ok(())
    }
}

/// Encodes an entry followed by its complement, so that recovery detects a torn write.
fn encode(entry: u64) -> [u8; ENTRY_BYTES] {
    let mut bytes = [0; ENTRY_BYTES];
    bytes[..8].copy_from_slice(&entry.to_le_bytes());
    bytes[8..].copy_from_slice(&(!entry).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<u64> {
    let (entry, check) = bytes.split_at(8);
    let [entry, check] = [entry, check].map(|half| u64::from_le_bytes(half.try_into().expect("8 bytes")));
    (entry == !check).then_some(entry)
}

/// Invariant: at the end, every node has every acknowledged entry.
fn acknowledged_entries_survive(history: &History<Log>) -> Result<(), Violation> {
    let operations = history.operations();
    let acknowledged =
        operations.iter().filter(|operation| matches!(operation.answer, Some((_, Answer::Kept))));
    for Operation { id, request, .. } in acknowledged {
        let Request::Append(entry) = request else { continue };
        for read in operations.iter().filter(|operation| operation.last) {
            let (node, Some((_, answer))) = (read.node, read.answer) else { continue };
            let present = matches!(answer, Answer::Entries(entries) if entries.contains(entry));
            if !present {
                let message = format!("entry {entry} was acknowledged as durable, but node {node} lacks it");
                return Err(Violation::from(message).about([*id, read.id]));
            }
        }
    }
    Ok(())
}

fn main() {
    Campaign::<Log>::new(|random| Request::Append(random.below(1_000)))
        .last(Request::Read, Duration::from_secs(2))
        .check("acknowledged entries are durable", acknowledged_entries_survive)
        .run(10_000);
}
