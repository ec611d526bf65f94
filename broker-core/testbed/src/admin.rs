//! An operator's actions: health queries, commands, membership changes, backup and restore.

use super::{ClusterSize, TICK, Testbed};
use broker_core::ids::NodeId;
use broker_core::internal::admin::{AdminApi, AdminCommand, AdminError, AdminOutcome, SettingsChange};
use broker_core::internal::backup::{
    self, BackupCluster, BackupError, BackupRequest, BackupResponse, CallError, RestoreResult,
    SettingsEntries,
};
use broker_core::membership::{ClusterMetadata, Member, MemberChange};
use broker_core::time::{Duration, WallTime};
use broker_core::view::health::Health;
use broker_core::{Broker, Input};
use std::io::Cursor;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// The faults of the connection that a backup or a restore uses.
#[derive(Default)]
pub struct BackupCallFaults {
    /// The number of calls after which the connection fails for good.
    pub left: Option<usize>,
    /// Every nth call takes effect, but its response is lost. With 0, no response is lost.
    pub lose_every: usize,
    count: usize,
}

impl Testbed {
    /// The health that a node reports.
    pub fn health(&self, node: u32) -> Health {
        self.node(node).view().expect("a node has a monitoring view").health()
    }

    /// The leader of each shard, as `node` knows it.
    pub fn leaders(&self, node: u32) -> Vec<u32> {
        self.health(node).shards().map(|shard| shard.leader.expect("the shard has a leader").0).collect()
    }

    /// The members and the placement of shards, as `node` knows them.
    pub fn metadata(&self, node: u32) -> &ClusterMetadata {
        self.node(node).metadata().expect("the node is a cluster member")
    }

    /// Requests a membership change at node 1.
    pub fn request_change(&mut self, change: MemberChange) {
        self.input(1, Input::ChangeMembers { request: self.now.as_millis(), change });
        self.settle();
    }

    /// Requests a membership change, and waits until every group has reached its assignment.
    pub fn change_members(&mut self, change: MemberChange) {
        self.request_change(change);
        self.advance(Duration::from_secs(30));
        let metadata = self.metadata(1);
        assert!(metadata.assignments().values().all(|assignment| assignment.settled), "{metadata:?}");
    }

    /// Starts a new node, and adds it to the cluster.
    pub fn add_member(&mut self, node: u32) {
        self.start(node);
        self.change_members(MemberChange::Join {
            node: NodeId(node),
            member: Member::plain(NodeId(node), ""),
        });
    }

    /// Runs a command at the first running node.
    ///
    /// # Errors
    /// If the command fails, or has no outcome within 10 s.
    pub fn execute(&mut self, command: AdminCommand) -> Result<AdminOutcome, AdminError> {
        let (node, now) = (self.running()[0], self.now);
        let request = self.node_mut(node).submit(now, command);
        self.wake(node);
        for _ in 0..100 {
            let mut outcomes = self.node_mut(node).take_outcomes().into_iter();
            if let Some((_, outcome)) = outcomes.find(|(of, _)| *of == request) {
                return outcome;
            }
            self.advance(TICK);
        }
        Err(AdminError::Undecided)
    }

    /// Takes a backup, and returns the file.
    pub fn backup(&mut self) -> Vec<u8> {
        let (mut file, id) = (Cursor::new(Vec::new()), self.now.as_millis());
        let summary = complete(backup::take(self, &mut file, id, "test".to_owned()));
        file.get_mut().truncate(summary.expect("the backup succeeds").bytes as usize);
        file.into_inner()
    }

    /// Takes a backup, and restores it on new nodes with the default configuration.
    pub fn restored_on(&mut self, shape: ClusterSize) -> Testbed {
        let mut target = Testbed::new(shape);
        target.restore(&self.backup()).expect("the restore succeeds");
        target
    }

    /// Restores a backup, and checks the invariants of every replica.
    ///
    /// # Errors
    /// If the file or the nodes' state is unsuitable, or if [`Testbed::backup_calls`] interrupts the restore.
    pub fn restore(&mut self, file: &[u8]) -> Result<RestoreResult, BackupError> {
        let result = complete(backup::restore(self, Cursor::new(file)));
        self.check();
        result
    }
}

impl BackupCluster for Testbed {
    async fn call(&mut self, request: BackupRequest) -> Result<BackupResponse, CallError> {
        let calls = &mut self.backup_calls;
        if let Some(left) = &mut calls.left {
            *left = left.checked_sub(1).ok_or(CallError::Fatal("interrupted".to_owned()))?;
        }
        calls.count += 1;
        let is_lost = calls.count.is_multiple_of(calls.lose_every);
        match self.execute(AdminCommand::Backup(request)).map_err(CallError::Node)? {
            _ if is_lost => Err(CallError::Connection("lost".to_owned())),
            AdminOutcome::Backup(response) => Ok(response),
            other => panic!("unexpected {other:?}"),
        }
    }

    async fn export_settings(&mut self) -> Result<SettingsEntries, CallError> {
        let settings = self.node(self.running()[0]).settings();
        Ok(settings.iter().map(|(key, value)| (key.to_owned(), value.clone())).collect())
    }

    async fn import_settings(&mut self, entries: SettingsEntries) -> Result<(), CallError> {
        let entries = entries.into_iter().map(|(key, value)| (key, Some(value))).collect();
        let change = SettingsChange { expected_revision: None, entries };
        self.execute(AdminCommand::ChangeSettings(change)).map(drop).map_err(CallError::Node)
    }

    async fn back_off(&mut self, _: &CallError, failures: u32) -> bool {
        self.advance(TICK);
        failures < 20
    }

    fn wall(&self) -> WallTime {
        Testbed::wall(self)
    }
}

/// Runs a future that never waits.
fn complete<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the testbed answers every call at once"),
    }
}
