//! Deadlines in shard time: session expiry, delayed wills and retained message expiry.

use super::{PeerOp, ShardState};
use crate::base::ids::{Incarnation, Offset};
use crate::base::time::{Duration, WallTime};
use crate::event::SessionEnd;
use crate::shard::session::SessionRecord;
use crate::shard::verdict::Effect;
use crate::topic::TopicName;
use std::rc::Rc;

/// The maximum age of the last entry on a node's disk while an expiry depends on the disconnect
/// time. After a crash, the time of the crash is known to within this interval.
pub(crate) const ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// How long a shard keeps the tombstone of an ended session of another shard. An older request
/// could only arrive later if its gateway had been silent for longer than any lease, in which case
/// the gateway has been dropped.
pub(crate) const TOMBSTONE_TTL: Duration = Duration::from_secs(60);

/// An action scheduled for a deadline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    /// Publish a will. Sorts before `Session`, so that the will goes first when the deadlines are
    /// equal.
    Will(Incarnation),
    /// Expire a session.
    Session(Incarnation),
    /// Expire a retained message.
    Retained(TopicName, Offset),
    /// Remove the tombstone of an ended session of another shard.
    Forget(Incarnation),
}

impl ShardState {
    /// The next deadline, in shard time.
    pub fn next_due(&self) -> Option<WallTime> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Connected sessions whose expiry or will delay starts at disconnect. For these, the time of a
    /// node crash matters.
    pub fn timed_sessions(&self) -> impl ExactSizeIterator<Item = Incarnation> {
        self.timed.iter().copied()
    }

    pub(super) fn process_deadlines(&mut self, effects: &mut Vec<Effect>) {
        while let Some((at, _)) = self.due.first() {
            if *at > self.time {
                return;
            }
            match self.due.pop_first().expect("just seen").1 {
                Due::Will(session) => self.send_will(session, effects),
                Due::Session(session) => self.end_session(session, SessionEnd::Expired, effects),
                Due::Retained(topic, offset) => {
                    if self.retained.get(&topic) == Some(&offset) {
                        self.remove_retained(&topic);
                    }
                }
                Due::Forget(session) => {
                    self.retired.remove(&session);
                }
            }
        }
    }

    pub(super) fn index_due(&mut self, record: &SessionRecord) {
        if let Some(at) = record.will_due {
            self.due.insert((at, Due::Will(record.incarnation)));
        }
        if let Some(at) = record.expires_at {
            self.due.insert((at, Due::Session(record.incarnation)));
        }
    }

    pub(super) fn cancel_deadlines(&mut self, session: Incarnation) {
        let Some(record) = self.sessions.get_mut(&session) else { return };
        let (will_due, expires_at) = (record.will_due.take(), record.expires_at.take());
        if let Some(at) = will_due {
            self.due.remove(&(at, Due::Will(session)));
        }
        if let Some(at) = expires_at {
            self.due.remove(&(at, Due::Session(session)));
        }
    }

    /// Removes the will and sends it to its topic's shard in the same entry, so that it is
    /// published exactly once. \[MQTT-3.1.2-8, -10\]
    pub(super) fn send_will(&mut self, session: Incarnation, effects: &mut Vec<Effect>) {
        let Some(record) = self.sessions.get_mut(&session) else { return };
        record.will_due = None;
        let Some(will) = record.will.take() else { return };
        let client_id = record.client_id.clone();
        effects.push(Effect::WillSent { client_id });
        let shard = self.placement.topic_shard(&will.message.topic);
        let (message, expiry_s) = (Rc::new(will.message), will.expiry_s);
        self.tell(shard, PeerOp::Publish { message, expiry_s }, effects);
    }
}
