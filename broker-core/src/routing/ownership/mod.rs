//! Ownership by consistent hash: shards on a ring, a consensus group a shard.
//!
//! A session lives in the shard of its client identifier, a message in that of its topic; a publish
//! is heard by the queues of its topic's shard; it may be acknowledged when a quorum of that
//! shard's replicas has it on disk; what a quorum has on disk survives the crash of any minority,
//! and of all nodes at once. The protocol, with its reasons: `docs/protocol`.
//!
//! The way of a PUBLISH leads through one file after the other: `edge/publish` and `edge/requests`
//! at the publisher's gateway, `lead/request` at the shard's leader, `replica` wherever the entry is
//! applied, `lead/answer` at the leader again, and `edge/answers` back at the gateway.

mod advance;
mod arrivals;
mod clock;
mod copies;
mod dispatch;
mod edge;
mod frame;
mod handover;
mod health;
mod heartbeats;
mod identity;
mod lead;
mod levels;
mod marked;
mod meeting;
mod members;
mod meta;
mod open;
mod replica;
mod replicas;
mod report;
mod room;
mod sound;
mod status;
mod ticks;
mod unhurried;
mod validate;
mod verbs;

use crate::base::ids::{Lsn, NodeId, ShardId, WriteId};
use crate::base::level::Level;
use crate::base::time::{Duration, Instant};
use crate::cluster::{Change, Directory, Introduction, META, Placement};
use crate::limits::GroupLimits;
use crate::replication::node_log::NodeLog;
use crate::routing::allowance::Allowance;
use crate::routing::snapshots::Snapshots;
use crate::session::{Gateway, Intent};
use crate::shard::{Machine, QueueLimits};
use copies::Copies;
use edge::Edge;
pub use frame::told;
use frame::{Addressed, Frame};
use handover::HandOvers;
use health::Statuses;
use heartbeats::Heartbeats;
use identity::FoundingGrace;
use meeting::Meeting;
use meta::MetaReplica;
#[expect(deprecated, reason = "released programs may use the former name")]
pub use open::OpenError;
pub use open::{MemberOpenError, MemberSetup};
use replicas::Replicas;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use ticks::Ticks;
use unhurried::Unhurried;

/// How often a gateway renews its leases.
const RENEWAL: Duration = Duration::from_millis(1_500);

/// A change without an answer for so long is not requested again: the operator may want something
/// else by now.
const CHANGE_PATIENCE: Duration = Duration::from_secs(5);

/// How many clients a drained node sends away in one tick.
const SENT_AWAY_A_TICK: usize = 64;

/// A member of a cluster.
pub struct Ownership {
    node: NodeId,
    /// The newest level of this program.
    program: Level,
    /// The newest level of the program of each member to which there is a link.
    programs: BTreeMap<NodeId, Level>,
    placement: Placement,
    seed: u64,
    limits: QueueLimits,
    group_limits: GroupLimits,
    log: NodeLog,
    edge: Edge,
    /// What is known of the members, and of who holds what.
    directory: Directory,
    replicas: Replicas,
    /// The replica of the group that keeps the directory.
    meta: Option<MetaReplica>,
    /// Whether that one may have something to do.
    meta_stirred: bool,
    /// The leader of that group, as far as known, and the latest term in which anybody led it.
    meta_leader: (Option<NodeId>, u64),
    /// Changes that operators have asked for and that are not answered, and since when.
    changes: BTreeMap<u64, (Instant, Change)>,
    /// The leader of each shard, as far as known, and the latest term in which anybody led it.
    leaders: Vec<(Option<NodeId>, u64)>,
    /// The status frames that were sent and received.
    statuses: Statuses,
    /// Up to which message this node has answered for which leaders, which do not know it yet.
    vouched: BTreeMap<(NodeId, ShardId), (u64, u64)>,
    /// What waits to be sent with something else.
    unhurried: Unhurried,
    /// How this node introduces itself.
    introduction: Introduction,
    /// The number that this node proposes as the identity of its cluster.
    identity_candidate: u64,
    founding: FoundingGrace,
    /// The member whose report has fenced this node: see [`Ownership::fence_if_empty`].
    fenced_by: Option<NodeId>,
    /// Links over which not both sides have introduced themselves.
    meetings: BTreeMap<NodeId, Meeting>,
    /// Members that are linked and have introduced themselves.
    up: BTreeSet<NodeId>,
    /// This node and those members.
    linked: Vec<NodeId>,
    hand_overs: HandOvers,
    /// Room for frames that are to be sent.
    room: Vec<Addressed>,
    /// Frames from this node to itself.
    own: VecDeque<Frame>,
    /// The first record of this life. Nothing is requested of a shard before it is on disk.
    life_record: Lsn,
    ticks: Ticks,
    next_renewal: Instant,
    /// When the wall clock is read next.
    next_look: Instant,
    snapshots: Snapshots,
    copies: Copies,
    allowance: Allowance,
    disks: room::Disks,
    /// How many records were on disk behind the snapshot, and the last one, until that is logged.
    found: Option<(u64, Lsn)>,
}

impl Ownership {
    /// The number of this life of the node.
    pub fn life(&self) -> u64 {
        self.log.life()
    }

    /// The cluster's directory, as far as this node knows it.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The applied state of each shard of which this node has a replica.
    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.replicas.iter().map(|(_, replica)| &replica.machine)
    }

    /// Handles a client's request.
    pub fn on_intent(&mut self, intent: Intent, gateway: &mut Gateway) {
        if self.fenced_by.is_some()
            && let Intent::Attach { receipt, .. } = &intent
        {
            return gateway.give_up(receipt.conn(), identity::FENCED);
        }
        let mut out = self.take_room();
        self.edge.on_intent(intent, gateway, &mut out);
        self.send(out, gateway);
    }

    /// There is a link to this member, or to a node that claims to be it.
    pub fn on_peer_up(&mut self, peer: NodeId) {
        self.meetings.insert(peer, Meeting::default());
    }

    /// There is a link to this member, and both sides know each other.
    fn on_met(&mut self, peer: NodeId, gateway: &mut Gateway) {
        self.up.insert(peer);
        self.note_links();
        self.hand_overs.on_peer_up(peer);
        self.replicas.look_after().for_each(|(_, replica)| replica.on_peer_up(peer));
        let mut frames = Vec::new();
        if let Some(id) = self.cluster_id().filter(|_| self.exchanges_identity_with(peer)) {
            frames.push(Frame::Identity(Some(id)));
        }
        if self.directory.version() > 0 {
            frames.push(Frame::of_directory(&self.directory));
        }
        let meta = self.meta.as_ref().and_then(|meta| Some((META, meta.serving_since()?)));
        let leading =
            self.replicas.iter().filter_map(|(shard, replica)| Some((shard, replica.serving_since()?)));
        frames.extend(leading.chain(meta).map(|(shard, term)| Frame::Leads { shard, term: term.0 }));
        let frames = frames.into_iter().map(|frame| Addressed { to: peer, frame }).collect();
        self.send(frames, gateway);
    }

    /// The replica of the group that keeps the directory, to change it.
    fn meta_mut(&mut self) -> Option<&mut MetaReplica> {
        self.meta_stirred = true;
        self.meta.as_mut()
    }

    fn note_links(&mut self) {
        self.meta_stirred = true;
        self.linked = self.up.iter().copied().chain([self.node]).collect();
    }

    /// The link to a member is lost.
    pub fn on_peer_down(&mut self, peer: NodeId) {
        self.meetings.remove(&peer);
        self.programs.remove(&peer);
        self.up.remove(&peer);
        self.note_links();
        self.unhurried.on_peer_down(peer);
        self.statuses.on_peer_down(peer);
        self.hand_overs.on_peer_down(peer);
        self.edge.on_peer_down(peer);
        self.disks.on_peer_down(peer);
        for (leader, _) in self.leaders.iter_mut().filter(|(leader, _)| *leader == Some(peer)) {
            *leader = None;
        }
        if self.meta_leader.0 == Some(peer) {
            self.meta_leader.0 = None;
        }
        if let Some(meta) = self.meta_mut() {
            meta.group.unreachable(peer);
        }
        for (_, replica) in self.replicas.iter_mut() {
            replica.on_peer_down(peer);
        }
    }

    /// A write, and all before it, is on disk.
    pub fn on_persisted(&mut self, write: WriteId) {
        for shard in self.log.persisted(write) {
            match shard {
                META => self.meta_stirred = true,
                shard => self.replicas.on_persisted(shard),
            }
        }
    }

    /// A snapshot is on disk.
    pub fn on_snapshot_stored(&mut self) {
        self.snapshots.end(true);
    }

    /// Handles elections, heartbeats, leases, and what is due.
    pub fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        let mut out = Vec::new();
        if let Some(elapsed) = self.ticks.pass(now).filter(|_| !self.suspends_elections(now)) {
            let level = self.directory.level();
            let speaks = elapsed.beats && level >= Level::OWNED_SESSIONS;
            let mut heartbeats = Heartbeats::new(speaks.then_some(&self.linked));
            let mut is_calm = self.replicas.on_tick(&self.log, elapsed, level, &mut heartbeats, gateway);
            self.meta_stirred = true;
            if let Some(meta) = &mut self.meta {
                if !heartbeats.speak_for(META, &mut meta.group) {
                    meta.group.tick_in_step(elapsed.ticks, elapsed.beats);
                }
                is_calm &= meta.group.is_calm();
            }
            out.extend(heartbeats.into_frames());
            self.changes.retain(|_, (since, _)| now.saturating_since(*since) < CHANGE_PATIENCE);
            if !self.is_stopping() {
                self.steer_groups(&mut out);
            }
            self.help_stalled_followers();
            self.balance(elapsed.ticks);
            gateway.send_away(SENT_AWAY_A_TICK);
            self.edge.look_after_leases(gateway);
            self.edge.look_after_passages(now);
            // What is sent now goes with the heartbeats.
            if elapsed.beats {
                self.unhurried.send_all(gateway);
                self.tell_vouched(&mut out);
                self.share_status(&mut out);
                if self.next_renewal <= now {
                    self.next_renewal = now + RENEWAL;
                    self.edge.renew(gateway, &mut out);
                }
            }
            if is_calm && !self.is_handing_over() && !gateway.is_turning_away() {
                self.ticks.rest();
            }
        }
        self.send(out, gateway);
    }
}
