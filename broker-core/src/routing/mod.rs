//! The architectures. Each decides where a session lives, who gets a publish, when it is
//! acknowledged, and what survives a crash.
//!
//! Each is an [`Architecture`]. [`crate::broker`] opens the right one, and does not ask again which
//! it is.

mod allowance;
pub mod centralized;
mod effects;
mod encoding;
pub mod federated;
mod gathered;
pub mod ownership;
mod snapshots;
mod ticket;

pub(crate) use gathered::{sessions, topics};

use crate::base::ids::{NodeId, ShardId, WriteId};
use crate::base::time::{Instant, WallTime};
use crate::cluster::{Change, Directory};
use crate::face::{Output, Room};
use crate::message::Message;
use crate::session::{Gateway, Intent, Led};
use crate::shard::Machine;
use crate::view::health::Health;
use crate::view::{ShardHeld, ShardView};
use bytes::Bytes;

/// The only shard of a node that stands alone.
const SHARD: ShardId = ShardId(0);

/// What a node does in its architecture. The gateway has the connections. Everything that concerns
/// more than one of them is decided here.
pub trait Architecture {
    /// The replicated state: one machine for each shard that this node holds a replica of.
    fn machines(&self) -> Vec<&Machine>;

    /// The number of this life of a cluster's member, higher at each start on the same data. 0 for
    /// a node that stands alone.
    fn life(&self) -> u64 {
        0
    }

    /// The cluster's directory, if there is one.
    fn directory(&self) -> Option<&Directory> {
        None
    }

    /// Handles a client's request.
    fn on_intent(&mut self, intent: Intent, gateway: &mut Gateway);

    /// A write, and all before it, is on disk.
    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway);

    /// A snapshot is on disk, or there was no room for it.
    fn on_snapshot(&mut self, is_stored: bool);

    /// A deadline that [`Architecture::drain`] has set is due.
    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway);

    /// There is a link to this member.
    fn on_peer_up(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let _ = (peer, gateway);
    }

    /// A frame came from a member.
    fn on_peer_frame(&mut self, peer: NodeId, frame: &Bytes, gateway: &mut Gateway) {
        let _ = (peer, frame, gateway);
    }

    /// The link to a member is lost.
    fn on_peer_down(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let _ = (peer, gateway);
    }

    /// An operator asks for a change of members.
    fn on_change(&mut self, request: u64, change: Change, gateway: &mut Gateway) {
        let _ = (request, change, gateway);
    }

    /// The wall clock shows `wall`.
    fn set_wall(&mut self, now: Instant, wall: WallTime, gateway: &Gateway);

    /// How much the log can still take.
    fn set_room(&mut self, now: Instant, room: Room, gateway: &mut Gateway);

    /// Applies what is committed, and lets connections send what they may.
    fn advance(&mut self, gateway: &mut Gateway);

    /// Goes on with what waits for the end of the turn, because it costs less for many inputs
    /// together. It may lead to new intents.
    fn advance_turn(&mut self, gateway: &mut Gateway) {
        let _ = gateway;
    }

    /// Ends the turn: hands out what must be written, and sets the next deadline.
    fn drain(&mut self, now: Instant, gateway: &mut Gateway);

    /// Inspects everything that the turn hands to the driver.
    fn release(&mut self, out: &mut Vec<Output>, gateway: &mut Gateway) {
        let _ = (out, gateway);
    }

    /// What this node holds, for its report.
    fn led(&self) -> Led;

    /// The machines of the shards that this node leads.
    fn led_machines(&self) -> Vec<&Machine> {
        self.machines()
    }

    /// All shards, as this node `own` knows them. `held` says what there is to see of the machines
    /// of those that it leads.
    fn shards(&self, own: NodeId, held: fn(&Machine) -> ShardHeld) -> Vec<ShardView> {
        let view = |machine: &Machine| ShardView {
            shard: machine.shard(),
            leader: Some(own),
            term: 0,
            held: Some(ShardHeld { behind: [(own, Some(0))].into(), ..held(machine) }),
        };
        self.led_machines().into_iter().map(view).collect()
    }

    /// The members and Raft groups, as this node `own` observes them.
    fn health(&self, own: NodeId) -> Health {
        Health::unreplicated(own, [])
    }

    /// Whether an earlier report is not complete yet.
    fn is_reporting(&self) -> bool;

    /// Publishes the node's counters.
    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway);

    /// The node must stop.
    fn stop(&mut self, now: Instant) {
        let _ = now;
    }

    /// Whether the other members no longer need this one.
    fn may_stop(&self) -> bool {
        true
    }
}
