//! Queues that the leaders of shards push to this gateway.

use super::conn::Conn;
use super::feed::Feed;
use super::gateway::Gateway;
pub use super::stretch::Pushed;
use crate::base::ids::{ConnId, Position, ShardId};
use crate::shard::{Attachment, ShardSet};

/// A request for the queue of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The session.
    pub session: Attachment,
    /// The position to begin with; `None` if nothing has come yet.
    pub next: Option<Position>,
}

impl Gateway {
    /// Notes that a shard has, or will have, a queue for this session. False if that is known, or
    /// the session is not connected here.
    pub fn await_feed(&mut self, session: Attachment, shard: ShardId) -> bool {
        let Some(link) = self.link_of_session(session) else { return false };
        link.feeds.get_mut(shard).is_none() && link.feeds.await_one(shard)
    }

    /// The leader of a shard has said where the queue of a session begins.
    pub fn open_feed(&mut self, session: Attachment, shard: ShardId, base: Position, sent: Position) {
        let parts = self.shared.parts;
        let Some(link) = self.link_of_session(session) else { return };
        if link.feeds.get_mut(shard).is_none() {
            link.feeds.add(Feed::mirrored(parts, shard, base, sent));
        }
    }

    /// The leader of a shard has pushed the queue from `first` on. Nothing from `end` on is sent
    /// before more progress is on disk.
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

    /// The feeds that sessions here have from a shard, or wait for, to ask its new leader for them.
    pub fn feeds_from(&self, shard: ShardId) -> Vec<Wanted> {
        let links = self.attached.values().filter_map(|id| self.conns.get(id)).filter_map(Conn::link);
        let wanted = links.filter_map(|link| {
            let session = link.session;
            match link.feeds.iter().find(|feed| feed.shard == shard) {
                Some(feed) => {
                    let mirror = feed.mirror.as_ref()?;
                    Some(Wanted { session, next: Some(mirror.next()) })
                }
                None => link.feeds.awaits(shard).then_some(Wanted { session, next: None }),
            }
        });
        wanted.collect()
    }

    /// Whether a connection has or waits for a queue of this shard.
    pub fn is_fed(&self, id: ConnId, shard: ShardId) -> bool {
        let link = self.conns.get(&id).and_then(Conn::link);
        link.is_some_and(|link| link.feeds.awaits(shard) || link.feeds.iter().any(|feed| feed.shard == shard))
    }

    fn link_of_session(&mut self, session: Attachment) -> Option<&mut super::link::Link> {
        let id = self.attached.get(&session.incarnation)?;
        self.conns.get_mut(id)?.link_mut().filter(|link| link.session == session)
    }

    /// Sends as much of the pushed queues as the windows allow.
    pub fn pump_mirrors(&mut self) {
        while let Some(id) = self.shared.ready.pop() {
            let Some(mut client) = self.client(id) else { continue };
            client.pump_paced();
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
