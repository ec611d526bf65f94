//! Simulates an unmodified published crate: the replicated log OmniPaxos. The example shows the
//! parts that a driver must supply: storage on a disk, message transport, and a clock tick.
//!
//! `cargo run --release --example omnipaxos`

use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::Message;
use omnipaxos::storage::{Entry, NoSnapshot, StopSign, Storage, StorageOp, StorageResult};
use omnipaxos::util::LogEntry;
use omnipaxos::{ClusterConfig, OmniPaxos, ServerConfig};
use sans_io_sim::disk::Disk;
use sans_io_sim::{
    Campaign, Duration, History, Input, Io, Machine, Node, ProcessError, RequestId, Violation,
};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

const TICK: Duration = Duration::from_millis(10);

/// A log entry. Each value is appended only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Value(u64);

impl Entry for Value {
    type Snapshot = NoSnapshot;
}

struct Replica {
    paxos: OmniPaxos<Value, DiskStorage>,
    /// Whether the disk has failed. OmniPaxos cannot continue after a storage error.
    failed: Rc<Cell<bool>>,
    /// The requests that wait for their value to be decided.
    waiting: BTreeMap<Value, RequestId>,
    answered: usize,
}

#[derive(Clone, Debug)]
enum Request {
    Append(Value),
    Read,
}

#[derive(Clone, Debug)]
enum Answer {
    Decided,
    Log(Vec<Value>),
}

impl Machine for Replica {
    type Message = Message<Value>;
    type Request = Request;
    type Answer = Answer;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        let failed = Rc::new(Cell::new(false));
        let storage = DiskStorage::open(io.disk().clone(), failed.clone())?;
        let nodes = [io.node()].into_iter().chain(io.peers()).map(pid).collect();
        let cluster = ClusterConfig { configuration_id: 1, nodes, flexible_quorum: None };
        let server = ServerConfig {
            pid: pid(io.node()),
            election_tick_timeout: 10,
            resend_message_tick_timeout: 20,
            ..ServerConfig::default()
        };
        let paxos = cluster.build_for_server(server, storage)?;
        let mut replica = Replica { paxos, failed, waiting: BTreeMap::new(), answered: 0 };
        io.wake_in(TICK);
        replica.send(io)?;
        Ok(replica)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, Request::Append(value)) => {
                self.waiting.insert(value, id);
                // A rejected append gets no response.
                let _ = self.paxos.append(value);
            }
            Input::Request(id, Request::Read) => io.answer(id, Answer::Log(self.decided(0))),
            Input::Message(_, message) => self.paxos.handle_incoming(message),
            Input::LinkUp(peer) => self.paxos.reconnected(pid(peer)),
            Input::LinkDown(_) => {}
            Input::Wake => {
                self.paxos.tick();
                io.wake_in(TICK);
            }
        }
        self.send(io)
    }
}

impl Replica {
    /// Sends the outgoing messages of OmniPaxos, and responds to the requests whose values are
    /// decided.
    fn send(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if self.failed.get() {
            Err("the disk has failed")?;
        }
        let mut messages = Vec::new();
        self.paxos.take_outgoing_messages(&mut messages);
        for message in messages {
            io.send(Node(message.get_receiver() as usize - 1), message);
        }
        for value in self.decided(self.answered) {
            self.answered += 1;
            if let Some(id) = self.waiting.remove(&value) {
                io.answer(id, Answer::Decided);
            }
        }
        Ok(())
    }

    fn decided(&self, from: usize) -> Vec<Value> {
        let entries = self.paxos.read_decided_suffix(from).unwrap_or_default();
        let value = |entry| if let LogEntry::Decided(value) = entry { Some(value) } else { None };
        entries.into_iter().filter_map(value).collect()
    }
}

/// The OmniPaxos id of `node`. OmniPaxos numbers nodes from 1, the simulator from 0.
fn pid(node: Node) -> u64 {
    node.0 as u64 + 1
}

/// The state that OmniPaxos requires to be durable.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct DurableState {
    log: Vec<Value>,
    promise: Option<(u32, u32, u32, u64)>,
    accepted: Option<(u32, u32, u32, u64)>,
    decided: usize,
}

/// Writes the whole state to two files alternately, so that the old state stays intact while the
/// new state is written.
struct DiskStorage {
    disk: Disk,
    failed: Rc<Cell<bool>>,
    state: DurableState,
    /// The number of writes so far.
    version: u64,
}

const FILES: [&str; 2] = ["even", "odd"];

impl DiskStorage {
    fn open(disk: Disk, failed: Rc<Cell<bool>>) -> Result<Self, ProcessError> {
        let existing = disk.list()?;
        for file in FILES.into_iter().filter(|file| !existing.iter().any(|name| name == file)) {
            disk.create(file, 0)?;
        }
        disk.sync_dir()?;
        let mut latest = (0, DurableState::default());
        for file in FILES {
            let bytes = disk.read_at(file, 0, usize::MAX)?;
            if let Some((version, state)) = read(&bytes).filter(|(version, _)| *version > latest.0) {
                latest = (version, state);
            }
        }
        let (version, state) = latest;
        let mut storage = DiskStorage { disk, failed, state, version };
        // Readable data may not be durable, because an earlier sync may have failed.
        storage.write()?;
        Ok(storage)
    }

    /// Writes and syncs the state.
    fn write(&mut self) -> Result<(), ProcessError> {
        self.version += 1;
        let text = serde_json::to_string(&(self.version, &self.state))?;
        let file = FILES[(self.version % 2) as usize];
        self.disk.write_at(file, 0, format!("{:016x}{:08}{text}", checksum(&text), text.len()).as_bytes())?;
        Ok(self.disk.sync(file)?)
    }

    fn change(&mut self, change: impl FnOnce(&mut DurableState)) -> StorageResult<()> {
        change(&mut self.state);
        // OmniPaxos would panic on an error. Instead, the driver checks `failed` and halts.
        let written = self.write();
        self.failed.set(self.failed.get() || written.is_err());
        Ok(())
    }
}

fn read(bytes: &[u8]) -> Option<(u64, DurableState)> {
    let text =
        str::from_utf8(bytes.get(24..)?.get(..str::from_utf8(&bytes[16..24]).ok()?.parse().ok()?)?).ok()?;
    let written = u64::from_str_radix(str::from_utf8(&bytes[..16]).ok()?, 16).ok()?;
    (written == checksum(text)).then(|| serde_json::from_str(text).ok())?
}

/// A checksum (FNV-1a).
fn checksum(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |checksum, byte| {
        (checksum ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}

fn ballot((config_id, n, priority, pid): (u32, u32, u32, u64)) -> Ballot {
    Ballot { config_id, n, priority, pid }
}

fn parts(ballot: Ballot) -> (u32, u32, u32, u64) {
    (ballot.config_id, ballot.n, ballot.priority, ballot.pid)
}

impl Storage<Value> for DiskStorage {
    fn write_atomically(&mut self, ops: Vec<StorageOp<Value>>) -> StorageResult<()> {
        self.change(|state| {
            for op in ops {
                match op {
                    StorageOp::AppendEntry(entry) => state.log.push(entry),
                    StorageOp::AppendEntries(entries) => state.log.extend(entries),
                    StorageOp::AppendOnPrefix(from, entries) => {
                        state.log.truncate(from);
                        state.log.extend(entries);
                    }
                    StorageOp::SetPromise(promise) => state.promise = Some(parts(promise)),
                    StorageOp::SetDecidedIndex(decided) => state.decided = decided,
                    StorageOp::SetAcceptedRound(round) => state.accepted = Some(parts(round)),
                    StorageOp::SetCompactedIdx(_)
                    | StorageOp::Trim(_)
                    | StorageOp::SetStopsign(_)
                    | StorageOp::SetSnapshot(_) => {
                        unreachable!("this example does not reconfigure, trim or snapshot")
                    }
                }
            }
        })
    }

    fn append_entry(&mut self, entry: Value) -> StorageResult<()> {
        self.change(|state| state.log.push(entry))
    }

    fn append_entries(&mut self, entries: Vec<Value>) -> StorageResult<()> {
        self.change(|state| state.log.extend(entries))
    }

    fn append_on_prefix(&mut self, from: usize, entries: Vec<Value>) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::AppendOnPrefix(from, entries)])
    }

    fn set_promise(&mut self, promise: Ballot) -> StorageResult<()> {
        self.change(|state| state.promise = Some(parts(promise)))
    }

    fn set_decided_idx(&mut self, decided: usize) -> StorageResult<()> {
        self.change(|state| state.decided = decided)
    }

    fn get_decided_idx(&self) -> StorageResult<usize> {
        Ok(self.state.decided)
    }

    fn set_accepted_round(&mut self, round: Ballot) -> StorageResult<()> {
        self.change(|state| state.accepted = Some(parts(round)))
    }

    fn get_accepted_round(&self) -> StorageResult<Option<Ballot>> {
        Ok(self.state.accepted.map(ballot))
    }

    fn get_entries(&self, from: usize, to: usize) -> StorageResult<Vec<Value>> {
        Ok(self.state.log.get(from..to).unwrap_or_default().to_vec())
    }

    fn get_log_len(&self) -> StorageResult<usize> {
        Ok(self.state.log.len())
    }

    fn get_suffix(&self, from: usize) -> StorageResult<Vec<Value>> {
        Ok(self.state.log.get(from..).unwrap_or_default().to_vec())
    }

    fn get_promise(&self) -> StorageResult<Option<Ballot>> {
        Ok(self.state.promise.map(ballot))
    }

    // This example does not reconfigure, trim or snapshot.
    fn set_stopsign(&mut self, _: Option<StopSign>) -> StorageResult<()> {
        Err("no reconfiguration here")?
    }

    fn get_stopsign(&self) -> StorageResult<Option<StopSign>> {
        Ok(None)
    }

    fn trim(&mut self, _: usize) -> StorageResult<()> {
        Err("no trimming here")?
    }

    fn set_compacted_idx(&mut self, _: usize) -> StorageResult<()> {
        Err("no trimming here")?
    }

    fn get_compacted_idx(&self) -> StorageResult<usize> {
        Ok(0)
    }

    fn set_snapshot(&mut self, _: Option<NoSnapshot>) -> StorageResult<()> {
        Err("no snapshots here")?
    }

    fn get_snapshot(&self) -> StorageResult<Option<NoSnapshot>> {
        Ok(None)
    }
}

/// Invariant: at the end, all nodes have the same log, and it contains every acknowledged value.
fn logs_agree(history: &History<Replica>) -> Result<(), Violation> {
    let last = history.last_answers();
    let logs = last.iter().filter_map(|(node, answer)| match answer {
        Answer::Log(log) => Some((*node, log)),
        Answer::Decided => None,
    });
    let logs: Vec<(Node, &Vec<Value>)> = logs.collect();
    for pair in logs.windows(2) {
        let [(one, log), (other, other_log)] = [pair[0], pair[1]];
        if log != other_log {
            return Err(format!("node {one} has {log:?}, and node {other} has {other_log:?}").into());
        }
    }
    for operation in history.operations() {
        if let (Request::Append(value), Some(_)) = (operation.request, operation.answer)
            && let Some((node, _)) = logs.iter().find(|(_, log)| !log.contains(value))
        {
            let message = format!("{value:?} was decided, but is missing from the log of node {node}");
            return Err(Violation::from(message).about([operation.id]));
        }
    }
    Ok(())
}

fn main() {
    Campaign::<Replica>::new(|random| Request::Append(Value(random.below(1 << 40))))
        .last(Request::Read, Duration::from_secs(5))
        .check("logs agree and contain all decided values", logs_agree)
        .run(10_000);
}
