//! A test state machine that records the applied commands, and a checker for Raft's safety
//! properties.

use broker_core::ids::{LogIndex, NodeId, Term};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The size of a snapshot chunk. It is small, so that snapshots have many chunks.
const CHUNK_BYTES: usize = 64;

/// A command: its number, in big-endian bytes.
pub(crate) type TestCommand = [u8; 8];

/// The applied commands, in order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TestStateMachine {
    pub(crate) commands: Vec<TestCommand>,
}

impl TestStateMachine {
    pub(crate) fn chunks(&self) -> Vec<Bytes> {
        self.commands.as_flattened().chunks(CHUNK_BYTES).map(Bytes::copy_from_slice).collect()
    }

    pub(crate) fn of_chunks(chunks: &[Bytes]) -> Self {
        let bytes = chunks.concat();
        let (commands, []) = bytes.as_chunks() else { panic!("a snapshot contains whole commands") };
        TestStateMachine { commands: commands.to_vec() }
    }
}

/// Checks Raft's safety properties against everything that the replicas of one group have reported.
#[derive(Debug, Default)]
pub(crate) struct SafetyChecker {
    /// The applied entries, by index. Raft's own entries are `None`.
    entries: Vec<Option<(Term, TestCommand)>>,
    /// The commands that a leader has proposed and then applied.
    pub(crate) acknowledged: Vec<TestCommand>,
    pub(crate) leaders: BTreeMap<Term, NodeId>,
}

impl SafetyChecker {
    /// Records an applied entry, and checks that all replicas apply the same entry at this index.
    pub(crate) fn on_applied(&mut self, index: LogIndex, term: Term, command: TestCommand) {
        while self.entries.len() <= index.0 as usize {
            self.entries.push(None);
        }
        let agreed = *self.entries[index.0 as usize].get_or_insert((term, command));
        assert_eq!(agreed, (term, command), "two entries are committed at {index}");
    }

    /// Checks that a snapshot installed at `index` holds exactly the commands committed up to that
    /// index.
    pub(crate) fn on_snapshot(&self, index: LogIndex, machine: &TestStateMachine) {
        let committed = self.entries.iter().take(index.0 as usize + 1).flatten();
        let expected: Vec<TestCommand> = committed.map(|(_, command)| *command).collect();
        assert_eq!(machine.commands, expected, "the snapshot at {index} differs from the committed log");
    }

    /// Records a leader, and checks that its term has no other leader.
    pub(crate) fn on_leader(&mut self, term: Term, node: NodeId) {
        assert_eq!(*self.leaders.entry(term).or_insert(node), node, "two leaders in term {term}");
    }

    /// Checks a replica's final state: it has every acknowledged command, and no command twice.
    pub(crate) fn check_complete(&self, machine: &TestStateMachine) {
        let applied: BTreeSet<&TestCommand> = machine.commands.iter().collect();
        assert_eq!(applied.len(), machine.commands.len(), "a command was applied twice");
        let lost: Vec<_> = self.acknowledged.iter().filter(|command| !applied.contains(command)).collect();
        assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    }
}
