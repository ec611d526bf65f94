//! A test state machine that records the applied commands, and a checker for Raft's safety
//! properties.

use broker_core::ids::{Index, ShardId, Term};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The size of a snapshot chunk. It is small, so that snapshots have many chunks.
const CHUNK_BYTES: usize = 64;

/// The applied commands, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TestStateMachine {
    pub(crate) commands: Vec<u64>,
}

impl TestStateMachine {
    pub(crate) fn chunks(&self) -> Vec<Bytes> {
        let bytes: Vec<u8> = self.commands.iter().flat_map(|command| command.to_le_bytes()).collect();
        bytes.chunks(CHUNK_BYTES).map(Bytes::copy_from_slice).collect()
    }

    pub(crate) fn of_chunks(chunks: &[Bytes]) -> Self {
        let bytes = chunks.concat();
        assert_eq!(bytes.len() % 8, 0, "a snapshot contains whole commands");
        let number = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
        TestStateMachine { commands: bytes.chunks(8).map(number).collect() }
    }
}

/// Checks Raft's safety properties against everything that the replicas of all groups have
/// reported.
#[derive(Debug, Default)]
pub(crate) struct SafetyChecker {
    entries: BTreeMap<(ShardId, Index), (Term, u64)>,
    acknowledged: BTreeSet<(ShardId, u64)>,
    leaders: BTreeMap<(ShardId, Term), u32>,
}

impl SafetyChecker {
    /// Records an applied entry, and checks that all replicas apply the same entry at this index.
    pub(crate) fn on_applied(&mut self, group: ShardId, index: Index, term: Term, command: u64) {
        let agreed = *self.entries.entry((group, index)).or_insert((term, command));
        assert_eq!(agreed, (term, command), "shard {group}: two entries are committed at {index}");
    }

    /// Checks that a snapshot installed at `index` holds exactly the commands committed up to that
    /// index.
    pub(crate) fn on_snapshot(&self, group: ShardId, index: Index, machine: &TestStateMachine) {
        let range = (group, Index(0))..=(group, index);
        let expected: Vec<u64> = self.entries.range(range).map(|(_, (_, command))| *command).collect();
        assert_eq!(
            machine.commands, expected,
            "shard {group}: the snapshot at {index} differs from the committed log"
        );
    }

    /// Records that a leader applied its own proposal, which counts as an acknowledgement.
    pub(crate) fn on_acknowledged(&mut self, group: ShardId, command: u64) {
        self.acknowledged.insert((group, command));
    }

    /// Records a leader, and checks that its term has no other leader.
    pub(crate) fn on_leader(&mut self, group: ShardId, term: Term, node: u32) {
        let leader = *self.leaders.entry((group, term)).or_insert(node);
        assert_eq!(leader, node, "shard {group}: two leaders in term {term}");
    }

    /// Checks a replica's final state: it has every acknowledged command, and no command twice.
    pub(crate) fn check_complete(&self, group: ShardId, machine: &TestStateMachine) {
        let applied: BTreeSet<u64> = machine.commands.iter().copied().collect();
        assert_eq!(applied.len(), machine.commands.len(), "shard {group}: a command was applied twice");
        let lost: Vec<u64> = self
            .acknowledged
            .iter()
            .filter(|(owner, command)| *owner == group && !applied.contains(command))
            .map(|(_, command)| *command)
            .collect();
        assert!(lost.is_empty(), "shard {group}: acknowledged and lost: {lost:?}");
    }

    /// Whether any command numbered `first` or higher was acknowledged.
    pub(crate) fn has_acknowledged_from(&self, group: ShardId, first: u64) -> bool {
        self.acknowledged.range((group, first)..=(group, u64::MAX)).next().is_some()
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    pub(crate) fn elections(&self) -> usize {
        self.leaders.len()
    }
}
