//! Delivery from session queues that shard leaders push to this gateway.

use super::delivery_cursor::Feed;
pub use super::queue_slice::Pushed;
use crate::base::ids::{ConnId, Position, ShardId};
use crate::gateway::connection::Conn;
use crate::gateway::state::Gateway;
use crate::shard::{Attachment, ShardSet};

/// A request to a shard leader to push a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushRequest {
    /// The session.
    pub session: Attachment,
    /// The next position needed, or `None` if the queue's start position is not known yet.
    pub next: Option<Position>,
}

impl Gateway {
    /// Records that a shard has, or will have, a queue for this session. Returns false if that was
    /// already known or the session is not connected to this node.
    pub fn await_feed(&mut self, session: Attachment, shard: ShardId) -> bool {
        let Some(link) = self.link_of_session(session) else { return false };
        link.feeds.get_mut(shard).is_none() && link.feeds.expect_feed(shard)
    }

    /// Starts delivery from a session's queue at the position that the shard leader has reported.
    pub fn open_feed(&mut self, session: Attachment, shard: ShardId, base: Position, sent: Position) {
        let parts = self.shared.parts;
        let Some(link) = self.link_of_session(session) else { return };
        if link.feeds.get_mut(shard).is_none() {
            link.feeds.add(Feed::mirrored(parts, shard, base, sent));
        }
    }

    /// Caches queue items that a shard leader has pushed, starting at position `first`. Positions
    /// from `end` on may be sent only after more delivery progress is durable.
    pub fn push_feed(
        &mut self,
        session: Attachment,
        shard: ShardId,
        first: Position,
        end: Position,
        items: Vec<Pushed>,
    ) {
        let Some(&id) = self.attached.get(&session.incarnation) else { return };
        let Some(mut client) = self.client(id) else { return };
        let Some(link) = client.conn.link_mut().filter(|link| link.session == session) else { return };
        let feed = link.feeds.get_mut(shard);
        if let Some(mirror) = feed.and_then(|feed| feed.mirror.as_mut()) {
            mirror.push(first, end, items);
            client.note_ready();
        }
    }

    /// Lists the open and expected feeds from `shard`, so that they can be requested from its new
    /// leader.
    pub fn feeds_from(&self, shard: ShardId) -> Vec<PushRequest> {
        let links = self.attached.values().filter_map(|id| self.conns.get(id)).filter_map(Conn::link);
        let wanted = links.filter_map(|link| {
            let session = link.session;
            match link.feeds.iter().find(|feed| feed.shard == shard) {
                Some(feed) => {
                    let mirror = feed.mirror.as_ref()?;
                    Some(PushRequest { session, next: Some(mirror.next()) })
                }
                None => link.feeds.awaits(shard).then_some(PushRequest { session, next: None }),
            }
        });
        wanted.collect()
    }

    /// Whether a connection has or expects a feed from this shard.
    pub fn is_fed(&self, id: ConnId, shard: ShardId) -> bool {
        let link = self.conns.get(&id).and_then(Conn::link);
        link.is_some_and(|link| link.feeds.awaits(shard) || link.feeds.iter().any(|feed| feed.shard == shard))
    }

    fn link_of_session(
        &mut self,
        session: Attachment,
    ) -> Option<&mut crate::gateway::connected_client::ConnectedClient> {
        let id = self.attached.get(&session.incarnation)?;
        self.conns.get_mut(id)?.link_mut().filter(|link| link.session == session)
    }

    /// Delivers queued messages to all ready connections, as far as flow control allows.
    pub fn pump_mirrors(&mut self) {
        while let Some(id) = self.shared.ready.pop() {
            let Some(mut client) = self.client(id) else { continue };
            client.pump_qos0_backlog();
            client.pump_local();
            let shards = match client.conn.link_mut() {
                Some(link) => link.feeds.iter().map(|feed| feed.shard).collect(),
                None => ShardSet::default(),
            };
            let mut result = Ok(());
            for shard in shards.iter() {
                let Some(feed) = client.conn.link_mut().and_then(|link| link.feeds.get_mut(shard)) else {
                    break;
                };
                let Some(mut mirror) = feed.mirror.take() else { continue };
                result = client.pump_feed(shard, &mirror);
                let Some(feed) = client.conn.link_mut().and_then(|link| link.feeds.get_mut(shard)) else {
                    break;
                };
                mirror.forget_below(feed.window.next());
                feed.mirror = Some(mirror);
                if result.is_err() {
                    break;
                }
            }
            client.conn.ready = false;
            if let Err(refusal) = result {
                self.refuse(id, refusal);
            }
        }
    }
}
