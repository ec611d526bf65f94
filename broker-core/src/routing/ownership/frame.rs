//! The messages between members of a cluster: a version byte, then a [`Frame`] in postcard.
//!
//! An introduction is followed by the levels that its sender knows. Programs of the first level
//! neither send nor read that.

use super::status::{DiskStatus, Status};
use crate::base::format::{self, Versions};
use crate::base::ids::{NodeId, Position, ShardId};
use crate::base::level::Level;
use crate::base::time::{Instant, WallTime};
use crate::cluster::identity::ClusterId;
use crate::cluster::{Change, Directory, Introduction, Levels, Refusal, Stranger};
use crate::message::Message;
use crate::replication::raft;
use crate::session::mirror::Pushed;
use crate::shard::{Attachment, Claim, GatewayId, Op, Owner, Passage, PeerOp, ShardSet, Verdict};
use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::rc::Rc;

/// The versions of [`Frame`].
const VERSIONS: Versions = Versions(&[(5, Level::FIRST), (6, Level::OWNED_SESSIONS), (7, Level::THIRD)]);

/// A message. The order of variants is part of the format: new ones go to the end, and belong to a
/// level ([`Frame::level`]).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Frame {
    /// Raft's own messages between the replicas of a shard.
    Raft { shard: ShardId, message: Bytes },
    /// The sender leads the shard since this term, and serves.
    Leads { shard: ShardId, term: u64 },
    /// A request from a gateway to the leader of a shard.
    Request {
        shard: ShardId,
        gateway: GatewayId,
        sequence: u64,
        /// All requests below have been answered.
        answered: u64,
        /// The gateway's wall clock, to which the times in `op` refer.
        wall: WallTime,
        op: Op,
    },
    /// The answer.
    Answer { shard: ShardId, gateway: GatewayId, sequence: u64, verdict: Verdict },
    /// A gateway asks for the queue of a session, from `next` on or from its beginning.
    Feed { shard: ShardId, session: Attachment, next: Option<Position> },
    /// The queue of a session begins at `base`. Messages below `sent` may have been sent.
    FeedStart { shard: ShardId, session: Attachment, base: Position, sent: Position },
    /// The queue of a session from `first` on. Nothing from `end` on is sent before more progress
    /// is on disk.
    Push {
        shard: ShardId,
        session: Attachment,
        wall: WallTime,
        first: Position,
        end: Position,
        items: Vec<Pushed>,
    },
    /// A gateway asks for its hub's queue from `next` on.
    HubFeed { shard: ShardId, gateway: GatewayId, next: Position },
    /// The queue of a gateway's hub from `first` on.
    HubPush { shard: ShardId, gateway: GatewayId, wall: WallTime, first: Position, items: Vec<HubItem> },
    /// QoS 0 without RETAIN, for the leader of its topic's shard. It is lost if anything goes
    /// wrong.
    Volatile { shard: ShardId, session: Attachment, wall: WallTime, message: Rc<Message> },
    /// QoS 0 for sessions and clean sessions of a gateway.
    VolatilePush {
        shard: ShardId,
        place: Place,
        wall: WallTime,
        message: Rc<Message>,
        live: bool,
        targets: Vec<VolatileTarget>,
    },
    /// This attachment no longer has the session.
    Evicted { session: Attachment },
    /// A gateway lists its attachments of sessions of the shard.
    Holds { shard: ShardId, sessions: Vec<Attachment> },
    /// A gateway renews its lease. `at` is its own clock.
    Renew { shard: ShardId, gateway: GatewayId, at: Instant },
    /// The leader confirms the renewal, and has applied the gateway's requests up to `last`.
    Renewed { shard: ShardId, gateway: GatewayId, at: Instant, last: u64 },
    /// An entry of a shard's outbox, for another shard.
    Forward { from: ShardId, to: ShardId, sequence: u64, op: PeerOp },
    /// The other shard has applied everything up to this number.
    Confirmed { from: ShardId, to: ShardId, upto: u64 },
    /// A gateway asks which attachment a client's session had last.
    AskSession { shard: ShardId, client_id: ByteString },
    /// The answer, once no connection is left that could be asked to end. It may be outdated: the
    /// shard decides when it applies the attach.
    SessionIs { shard: ShardId, client_id: ByteString, last: Option<Attachment> },
    /// The sender's copy of the directory, while the cluster uses the first level.
    Directory(Box<Directory>),
    /// An operator's change, for the leader of the meta group.
    Change { request: u64, change: Change },
    /// The version of the directory that has the change, or why it is refused.
    Changed { request: u64, result: Result<u64, Refusal> },
    /// The group's committed configuration is the assignment of this epoch. For the leader of the
    /// meta group.
    Settled { group: ShardId, epoch: u64 },
    /// The answer to a `VolatilePush`: these connections are gone.
    Returned {
        shard: ShardId,
        place: Place,
        wall: WallTime,
        message: Rc<Message>,
        targets: Vec<VolatileTarget>,
    },
    /// Another connection has the session. Was everything returned that this one did not get?
    Recall { shard: ShardId, session: Attachment },
    /// Everything was returned.
    Recalled { shard: ShardId, session: Attachment },
    /// The client of a session is about to attach again: this connection must end.
    Yield { session: Attachment },
    /// The connection has ended, and what it left behind is on record.
    Yielded { session: Attachment },
    /// Who the sender is, and which levels it knows. The first frame over each link.
    Introduction(Introduction, #[serde(skip)] Levels),
    /// The sender does not accept the receiver as a member.
    Stranger(Stranger),
    /// The sender's copy of the directory, in the form of [`Directory::encode`].
    Cluster(Bytes),
    /// The cluster uses this level, which the receiver's program does not know. So it cannot take
    /// part.
    OutOfLevel(Level),
    /// Like `AskSession`, with the user who asks. If the session belongs to another user, the
    /// answer comes at once, and no connection is asked to end.
    AskSessionAs { shard: ShardId, client_id: ByteString, claim: Claim },
    /// Like `SessionIs`, for the connections of this user.
    SessionIsTo { shard: ShardId, client_id: ByteString, user: Owner, last: Option<Attachment> },
    /// Publishes of QoS 1 and 2 that may need no entry, numbered from `first`, for the leader of their
    /// topics' shard.
    Pass {
        shard: ShardId,
        gateway: GatewayId,
        wall: WallTime,
        /// All publishes below have been answered.
        answered: u64,
        first: u64,
        publishes: Vec<Passing>,
    },
    /// The answers: whether anybody got the message, or `None` if it needs an entry.
    Passed {
        shard: ShardId,
        gateway: GatewayId,
        answers: Vec<(u64, Option<bool>)>,
        provided: Option<Provided>,
    },
    /// Messages of QoS 1 and 2 for the clean sessions of a gateway, outside its hub's queue, from the
    /// leader of this term.
    PassPush {
        shard: ShardId,
        term: u64,
        wall: WallTime,
        /// The gateways that they come from. Each has the answers to all its publishes below this
        /// number.
        from: Vec<(GatewayId, u64)>,
        messages: Vec<Passed>,
    },
    /// Does the receiver take the sender for the shard's leader in this term? Then it has got every
    /// `PassPush` up to this number.
    Follows { shard: ShardId, term: u64, upto: u64 },
    /// It does. `hears`: as a gateway; `votes`: as a replica.
    Following { shard: ShardId, term: u64, upto: u64, hears: bool, votes: bool },
    /// A position of a gateway's hub's queue, with a message that may have come in a `PassPush`.
    HubPushAgain {
        shard: ShardId,
        gateway: GatewayId,
        wall: WallTime,
        position: Position,
        message: Rc<Message>,
        passage: Passage,
    },
    /// Like `Follows`, for the only node that hears these publishes of `gateway`. If it follows, it answers
    /// that gateway itself, and the leader when there is time.
    Vouch { shard: ShardId, term: u64, upto: u64, gateway: GatewayId, numbers: Vec<u64> },
    /// It cannot answer these.
    NotVouched { shard: ShardId, term: u64, gateway: GatewayId, numbers: Vec<u64> },
    /// The sender still leads these shards, and perhaps the group of the directory: the heartbeats of all
    /// whose followers have everything.
    StillLeads { shards: ShardSet, meta: bool },
    /// The identity of the sender's cluster, if it is known. Sent to every program of level 3,
    /// whichever level the cluster uses.
    Identity(Option<ClusterId>),
    /// The state of the sender's disk has changed.
    Disk(DiskStatus),
    /// The sender's links, and the groups that it leads.
    Status(Status),
}

/// A message that needs no entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Passed {
    /// Its place in the frame's list of gateways.
    pub(super) from: u16,
    /// Its number among the publishes of that gateway.
    pub(super) number: u64,
    #[serde(deserialize_with = "Message::read_shared")]
    pub(super) message: Rc<Message>,
}

/// The condition under which an answer holds: the receiver takes the sender for the leader in this term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Provided {
    pub(super) term: u64,
    /// And it is a replica that has voted for no later one.
    pub(super) votes: bool,
}

/// A publish that may need no entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Passing {
    pub(super) session: Attachment,
    #[serde(deserialize_with = "Message::read_shared")]
    pub(super) message: Rc<Message>,
}

/// The place of a QoS 0 message among those that leaders of a shard hand out, ordered by term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) term: u64,
    pub(super) number: u64,
}

/// A position of a hub's queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct HubItem {
    /// `None` if the message was dropped.
    pub(super) message: Option<Rc<Message>>,
    /// The SUBSCRIBE that a retained message is for. `None` if it is for everybody.
    pub(super) tag: Option<u64>,
}

/// A session that gets a QoS 0 message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct VolatileTarget {
    /// For this connection only. On a later one it could overtake newer messages.
    pub(super) session: Attachment,
    pub(super) retain: bool,
    pub(super) subscription_ids: Vec<u32>,
}

/// A frame for a member.
#[derive(Debug)]
pub(super) struct Addressed {
    pub(super) to: NodeId,
    pub(super) frame: Frame,
}

/// Bytes of another member that are not a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BadFrame;

/// Describes the frame in `bytes` in a few words. `None` for frames that are sent all the time, and
/// for bytes that cannot be read.
pub fn told(bytes: &[u8]) -> Option<String> {
    Some(match Frame::decode(Level::NEWEST, bytes).ok()? {
        Frame::Raft { message, .. } => return raft::told(&message),
        Frame::Request { op, .. } => format!("Request: {}", variant(&op)),
        Frame::Answer { verdict, .. } => format!("Answer: {}", variant(&verdict)),
        Frame::Feed { .. } => "Feed".to_owned(),
        Frame::FeedStart { .. } => "FeedStart".to_owned(),
        Frame::Push { items, .. } if !items.is_empty() => {
            let items: Vec<String> = items.iter().map(variant).collect();
            format!("Push: {}", items.join(", "))
        }
        Frame::HubPush { items, .. } => format!("HubPush of {}", items.len()),
        Frame::HubPushAgain { .. } => "HubPushAgain".to_owned(),
        Frame::Pass { publishes, .. } => format!("Pass of {}", publishes.len()),
        Frame::PassPush { messages, .. } => format!("PassPush of {}", messages.len()),
        Frame::Passed { answers, .. } => format!("Passed: {}", answers.len()),
        Frame::Vouch { numbers, .. } => format!("Vouch for {}", numbers.len()),
        Frame::Forward { op, .. } => format!("Forward: {}", variant(&op)),
        Frame::Confirmed { .. } => "Confirmed".to_owned(),
        _ => return None,
    })
}

/// The name of a variant, without its content.
fn variant(value: &impl fmt::Debug) -> String {
    let text = format!("{value:?}");
    text.chars().take_while(|letter| letter.is_alphanumeric()).collect()
}

impl Frame {
    /// The frame that tells others about `directory`.
    pub(super) fn of_directory(directory: &Directory) -> Frame {
        match directory.level() {
            Level::FIRST => Frame::Directory(Box::new(directory.clone())),
            _ => Frame::Cluster(directory.encode()),
        }
    }

    /// The level that a program needs to read this frame.
    fn level(&self) -> Level {
        match self {
            Frame::Request { op, .. } => op.level(),
            Frame::Change { change, .. } => change.level(),
            Frame::Changed { result: Err(Refusal::ReplicaCount(_)), .. } => Level::THIRD,
            Frame::Forward { op, .. } => op.level(),
            Frame::Answer { verdict: Verdict::NotOwner { .. }, .. }
            | Frame::Cluster(_)
            | Frame::OutOfLevel(_)
            | Frame::AskSessionAs { .. }
            | Frame::SessionIsTo { .. }
            | Frame::Pass { .. }
            | Frame::Passed { .. }
            | Frame::PassPush { .. }
            | Frame::Follows { .. }
            | Frame::Following { .. }
            | Frame::HubPushAgain { .. }
            | Frame::Vouch { .. }
            | Frame::NotVouched { .. }
            | Frame::StillLeads { .. } => Level::OWNED_SESSIONS,
            Frame::Identity(_) | Frame::Disk(_) | Frame::Status(_) => Level::THIRD,
            _ => Level::FIRST,
        }
    }

    /// The shard whose leader the frame is for, if there is one.
    pub(super) fn shard(&self) -> Option<ShardId> {
        match self {
            Frame::Request { shard, .. }
            | Frame::Feed { shard, .. }
            | Frame::HubFeed { shard, .. }
            | Frame::Volatile { shard, .. }
            | Frame::Holds { shard, .. }
            | Frame::AskSession { shard, .. }
            | Frame::AskSessionAs { shard, .. }
            | Frame::Returned { shard, .. }
            | Frame::Recalled { shard, .. }
            | Frame::Renew { shard, .. }
            | Frame::Pass { shard, .. }
            | Frame::Following { shard, .. }
            | Frame::NotVouched { shard, .. } => Some(*shard),
            Frame::Forward { to, .. } => Some(*to),
            Frame::Confirmed { from, .. } => Some(*from),
            Frame::Yielded { session } => Some(session.incarnation.shard()),
            _ => None,
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        let version = VERSIONS.of(self.level());
        match self {
            Frame::Introduction(_, levels) if *levels != Levels::default() => {
                format::encode(version, &(self, levels))
            }
            _ => format::encode(version, self),
        }
    }

    /// Decodes `bytes`, as a program would whose newest level is `program`.
    pub(super) fn decode(program: Level, bytes: &[u8]) -> Result<Frame, BadFrame> {
        let (version, body) = bytes.split_first().ok_or(BadFrame)?;
        if !VERSIONS.are_read_by(program, *version) {
            return Err(BadFrame);
        }
        match postcard::take_from_bytes(body) {
            Ok((frame, [])) => Ok(frame),
            // Such programs ignore the rest.
            Ok((frame @ Frame::Introduction(..), _)) if program == Level::FIRST => Ok(frame),
            Ok((Frame::Introduction(as_whom, _), levels)) => {
                format::exactly(levels).map(|levels| Frame::Introduction(as_whom, levels)).ok_or(BadFrame)
            }
            _ => Err(BadFrame),
        }
    }
}

#[cfg(test)]
mod tests;
