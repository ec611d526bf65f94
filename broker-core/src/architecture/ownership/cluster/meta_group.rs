//! The meta group, which is the Raft group that replicates the cluster metadata: this node's
//! replica, if it has one, and the work of its leader.

use super::cluster_id::ClusterIdDeriver;
use crate::architecture::ownership::leader::NodeContext;
use crate::architecture::ownership::peer::admin_frame::AdminFrame;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::architecture::ownership::validate::is_valid_metadata;
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::format::{FormatError, UNMARKED, Versions};
use crate::base::ids::{NodeId, ShardId, Term};
use crate::event::Event;
use crate::extension::PlacementPolicy;
use crate::membership::identity::IDENTITY_SLOT;
use crate::membership::metadata::MetaOp;
use crate::membership::settings::{ChangeId, SettingsChange};
use crate::membership::{ClusterMetadata, META, MemberChange};
use crate::raft::{CommittedItem, FormatValidator, RaftGroup, RaftRole};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A replica of the meta group.
pub(crate) struct MetaReplica {
    pub(crate) group: RaftGroup,
    /// The metadata as of the last applied entry.
    metadata: ClusterMetadata,
    leader: Option<MetaLeader>,
    /// The target of the leadership transfer when the replica was last advanced. Used to detect
    /// that a transfer has started or failed.
    transfer_target: Option<NodeId>,
    pub(crate) identity: ClusterIdDeriver,
}

/// The state of the meta group's leader.
#[derive(Debug)]
struct MetaLeader {
    term: Term,
    /// Whether the first entry of the term has been proposed.
    proposed: bool,
    /// Whether that entry has been applied.
    is_current: bool,
    /// Whether the metadata has also reached [`FeatureLevel::OLDEST_SERVED`].
    serves: bool,
    /// The metadata version for which the planner has already run.
    planned: Option<u64>,
    /// The metadata version and feature level of the last proposed `MetaOp::Raise`.
    raised: Option<(u64, FeatureLevel)>,
    /// The proposed changes of the settings that are not applied yet. Members resend a change while it is
    /// slow to commit, and each copy in the log would slow it further.
    pending_changes: Vec<ChangeId>,
}

/// An entry of the meta group.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct MetaEntry {
    op: MetaOp,
    /// For a membership change, the requesting node and its request ID. An entry that may determine
    /// the cluster ID instead stores `IDENTITY_SLOT` and the proposed ID here. See [`ClusterIdDeriver`].
    asked: Option<(NodeId, u64)>,
}

/// The format versions of a [`MetaEntry`], each with the feature level that introduced it.
const VERSIONS: Versions =
    Versions(&[(UNMARKED, FeatureLevel::FIRST), (1, FeatureLevel::OWNED_SESSIONS), (2, FeatureLevel::THIRD)]);

impl MetaEntry {
    fn encode(&self) -> Bytes {
        format::encode_marked(VERSIONS.of(self.op.level()), self)
    }

    fn decode(max_level: FeatureLevel, bytes: &[u8]) -> Result<Self, FormatError> {
        let (version, value) = format::split_marked(bytes)?;
        if !VERSIONS.is_readable_by(max_level, version) {
            return Err(FormatError::Version(version));
        }
        format::exactly(value).ok_or(FormatError::Malformed)
    }
}

/// The validator for the meta group's entries and snapshots, for a binary of feature level
/// `max_level`.
pub(crate) fn reader(max_level: FeatureLevel) -> FormatValidator {
    FormatValidator {
        program: max_level,
        entry: |max_level, bytes| MetaEntry::decode(max_level, bytes).map(drop),
        state: |max_level, chunks| check_metadata(max_level, &ClusterMetadata::decode(&chunks.concat())?),
    }
}

/// Decodes the operation in an entry of the meta group.
pub(crate) fn decode_op(data: &[u8]) -> Result<MetaOp, FormatError> {
    MetaEntry::decode(FeatureLevel::NEWEST, data).map(|entry| entry.op)
}

/// Checks that `metadata` is valid, and that a binary of feature level `max_level` supports it.
fn check_metadata(max_level: FeatureLevel, metadata: &ClusterMetadata) -> Result<(), FormatError> {
    if !is_valid_metadata(metadata) {
        return Err(FormatError::Malformed);
    }
    if metadata.level() <= max_level { Ok(()) } else { Err(FormatError::Level(metadata.level())) }
}

impl MetaReplica {
    /// Creates the replica. `unknown` is the empty metadata, used until a snapshot is restored.
    pub(crate) fn new(group: RaftGroup, unknown: ClusterMetadata) -> Self {
        MetaReplica {
            group,
            metadata: unknown,
            leader: None,
            transfer_target: None,
            identity: ClusterIdDeriver::default(),
        }
    }

    /// Encodes `metadata` as the chunks of a Raft snapshot.
    pub(crate) fn chunks(metadata: &ClusterMetadata) -> Vec<Bytes> {
        vec![metadata.encode()]
    }

    /// The metadata as of the last applied entry.
    pub(crate) fn metadata(&self) -> &ClusterMetadata {
        &self.metadata
    }

    /// This replica's applied state, as the chunks of a Raft snapshot.
    pub(crate) fn snapshot(&self) -> Vec<Bytes> {
        MetaReplica::chunks(&self.metadata)
    }

    /// The current term, if this replica is the leader and accepts requests.
    pub(crate) fn serving_since(&self) -> Option<Term> {
        self.leader.as_ref().filter(|leader| leader.serves).map(|leader| leader.term)
    }

    /// Proposes an operator's membership change, if this replica serves as the leader.
    pub(crate) fn on_change(&mut self, from: NodeId, request: u64, change: MemberChange) {
        if self.serving_since().is_some() {
            self.propose(MetaOp::Change(change), Some((from, request)));
        }
    }

    /// Proposes a change of the settings, if this replica serves as the leader.
    pub(crate) fn on_settings_change(&mut self, id: ChangeId, change: SettingsChange) {
        let is_new = |leader: &MetaLeader| leader.serves && !leader.pending_changes.contains(&id);
        if self.leader.as_ref().is_some_and(is_new) && self.propose(MetaOp::Settings { id, change }, None) {
            self.leader.as_mut().expect("a serving replica has leader state").pending_changes.push(id);
        }
    }

    /// Proposes to record that the reconfiguration of `group` is complete. Called when the group's
    /// leader reports that its Raft configuration matches the replica assignment of `epoch`.
    pub(crate) fn on_settled(&mut self, group: ShardId, epoch: u64) {
        let assignment = self.metadata.assignments().get(&group);
        let open = assignment.is_some_and(|assignment| assignment.epoch == epoch && !assignment.settled);
        if open && self.serving_since().is_some() {
            self.propose(MetaOp::Settled { group, epoch }, None);
        }
    }

    /// Applies committed entries, and returns the metadata if it has changed. `target_level`
    /// returns the feature level to which the cluster may rise. The disks of the
    /// members in `full` are full.
    pub(crate) fn advance(
        &mut self,
        target_level: impl FnOnce(&ClusterMetadata) -> FeatureLevel,
        policy: &dyn PlacementPolicy,
        full: &[NodeId],
        cx: &mut NodeContext<'_>,
    ) -> Option<ClusterMetadata> {
        // Drain the list of appended index ranges. Shards use it to record when entries arrived,
        // but the meta group does not need it.
        self.group.take_appended();
        self.follow_role();
        self.track_leadership_transfer(cx);
        let before = self.metadata.version();
        while let Some(commit) = self.group.next_committed() {
            match commit {
                CommittedItem::State { index, chunks } => {
                    self.identity.on_snapshot(index);
                    self.restore(&chunks);
                }
                CommittedItem::Entry { term, data, .. } => self.apply(term, &data, cx),
            }
        }
        if self.group.needs_snapshot() {
            self.group.provide_snapshot(&self.snapshot());
        }
        self.plan(policy, cx.linked, full);
        self.raise(target_level);
        (self.metadata.version() != before).then(|| self.metadata.clone())
    }

    fn follow_role(&mut self) {
        let RaftRole::Leader { term } = self.group.role() else {
            self.leader = None;
            return;
        };
        if self.leader.as_ref().is_none_or(|leader| leader.term != term) {
            self.leader = Some(MetaLeader {
                term,
                proposed: false,
                is_current: false,
                serves: false,
                planned: None,
                raised: None,
                pending_changes: Vec::new(),
            });
        }
        if self.leader.as_ref().is_some_and(|leader| !leader.proposed) {
            let proposed = self.propose(MetaOp::Lead, None);
            self.leader.as_mut().expect("the leader state was just created").proposed = proposed;
        }
    }

    /// Detects the start or the failure of a leadership transfer. After a failure, announces this
    /// leader again so that nodes resend the refused changes.
    fn track_leadership_transfer(&mut self, cx: &mut NodeContext<'_>) {
        let to = self.group.transfer_target();
        let before = std::mem::replace(&mut self.transfer_target, to);
        match (to, self.serving_since()) {
            (Some(to), _) if before != Some(to) => cx.turn.event(Event::HandingOver { shard: META, to }),
            (None, Some(term)) if before.is_some() => announce(term, cx),
            _ => {}
        }
    }

    fn restore(&mut self, chunks: &[Bytes]) {
        if chunks.is_empty() {
            return;
        }
        self.metadata = ClusterMetadata::decode(&chunks.concat())
            .expect("the snapshot was validated before it was stored");
    }

    fn apply(&mut self, term: Term, data: &[u8], cx: &mut NodeContext<'_>) {
        let MetaEntry { op, asked } = MetaEntry::decode(FeatureLevel::NEWEST, data)
            .expect("the entry was validated before it was stored");
        count_variant!(&op);
        if let (MetaOp::Settings { id, change }, Some(leader)) = (&op, &mut self.leader) {
            leader.pending_changes.retain(|pending| pending != id);
            let frame =
                AdminFrame::SettingsChanged { id: *id, result: self.metadata.check_settings(*id, change) };
            cx.out.push(OutgoingFrame { to: id.node, frame: Frame::Admin(Box::new(frame)) });
        }
        let level = self.metadata.level();
        let result = self.metadata.apply(&op).map(|()| self.metadata.version());
        self.identity.on_entry(asked, (level, self.metadata.level()));
        let Some(leader) = self.leader.as_mut() else { return };
        leader.is_current |= op == MetaOp::Lead && leader.term == term;
        if leader.is_current && !leader.serves && self.metadata.level() >= FeatureLevel::OLDEST_SERVED {
            leader.serves = true;
            cx.turn.event(Event::Leading { shard: META, term: term.0 });
            announce(term, cx);
        }
        if let Some((to, request)) = asked.filter(|(to, _)| *to != IDENTITY_SLOT) {
            cx.out.push(OutgoingFrame { to, frame: Frame::Changed { request, result } });
        }
    }

    /// Proposes the next step of the rebalancing planner, at most once per metadata version.
    fn plan(&mut self, policy: &dyn PlacementPolicy, linked: &[NodeId], full: &[NodeId]) {
        let version = self.metadata.version();
        let due = |leader: &&MetaLeader| leader.serves && leader.planned != Some(version);
        if self.leader.as_ref().filter(due).is_none() {
            return;
        }
        let planned = match self.metadata.next_op_with(policy, &|node| linked.contains(&node), full) {
            Some(op) => self.propose(op, None),
            None => true,
        };
        if planned {
            self.leader.as_mut().expect("the leader state was checked above").planned = Some(version);
        }
    }

    /// Proposes the feature level that `target_level` returns, if it is higher than the cluster's.
    fn raise(&mut self, target_level: impl FnOnce(&ClusterMetadata) -> FeatureLevel) {
        if !self.leader.as_ref().is_some_and(|leader| leader.is_current) {
            return;
        }
        let version = self.metadata.version();
        let level = target_level(&self.metadata);
        if level > self.metadata.level()
            && self.leader.as_ref().is_some_and(|leader| leader.raised != Some((version, level)))
            && self.propose(MetaOp::Raise { version, level }, None)
        {
            marker!(FeatureLevelProposed);
            self.leader.as_mut().expect("the leader state was checked above").raised = Some((version, level));
        }
    }

    fn propose(&mut self, op: MetaOp, asked: Option<(NodeId, u64)>) -> bool {
        if asked.is_none() && op != MetaOp::Lead && buggify!(RefuseInternalProposal) {
            return false;
        }
        let asked = asked.or_else(|| self.identity.tag(&op));
        self.group.propose(MetaEntry { op, asked }.encode()).is_ok()
    }
}

/// Announces this node as the meta group's leader.
fn announce(term: Term, cx: &mut NodeContext<'_>) {
    let frame = Frame::LeaderAnnouncement { shard: META, term };
    cx.out.extend(cx.linked.iter().map(|to| OutgoingFrame { to: *to, frame: frame.clone() }));
}

#[cfg(test)]
mod tests {
    use super::{FeatureLevel, MemberChange, MetaEntry, MetaOp, NodeId};
    use crate::base::format::tests::check_golden_bytes;

    #[test]
    fn entries_keep_their_form() {
        let raise = MetaOp::Raise { version: 300, level: FeatureLevel::OWNED_SESSIONS };
        let raise = MetaEntry { op: raise, asked: Some((NodeId(2), 7)) };
        let read = |bytes: &bytes::Bytes| MetaEntry::decode(FeatureLevel::NEWEST, bytes).ok();
        let replicas =
            MetaEntry { op: MetaOp::Change(MemberChange::Replicas(5)), asked: Some((NodeId(2), 7)) };
        assert!(
            MetaEntry::decode(FeatureLevel::OWNED_SESSIONS, &replicas.encode()).is_err(),
            "the entry needs feature level 3"
        );
        check_golden_bytes("MetaEntry", read, MetaEntry::encode, &[("Raise", raise), ("Change", replicas)]);
        let raise =
            MetaEntry { op: MetaOp::Raise { version: 1, level: FeatureLevel::OWNED_SESSIONS }, asked: None };
        assert!(
            MetaEntry::decode(FeatureLevel::FIRST, &raise.encode()).is_err(),
            "an older binary cannot apply the entry"
        );
    }
}
