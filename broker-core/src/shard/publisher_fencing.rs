//! Publisher fencing: prevents messages from a client's earlier connection from being applied after
//! those from its current one.

use super::entry::FencingToken;
use crate::base::shared_map::SharedMap;
use crate::base::shared_queue::SharedQueue;
use crate::base::time::{Duration, WallTime};
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The latest connection of each recent publisher whose session is on another shard. An entry is
/// kept for as long as publishes from an older connection may still arrive.
///
/// Two gateways may have publishes of the same client in flight to a shard: one for its current
/// connection, and one for the previous. If the older publishes were applied last, the client's
/// messages would be reordered, or a retained message that it has replaced would reappear.
/// \[MQTT-4.6.0-6, MQTT-3.3.1-5\]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct PublisherFencing {
    last: SharedMap<ByteString, LatestPublish>,
    /// The time at which to check each client's entry for expiry.
    expiry_queue: SharedQueue<(WallTime, ByteString)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct LatestPublish {
    session: FencingToken,
    at: WallTime,
}

impl PublisherFencing {
    /// Records a publish. Returns false if a newer connection of the client has already published
    /// to this shard.
    pub(crate) fn admit(
        &mut self,
        client_id: &ByteString,
        session: FencingToken,
        now: WallTime,
        ttl: Duration,
    ) -> bool {
        if self.expiry_queue.front().is_some_and(|(due, _)| *due <= now) {
            self.evict_expired(now, ttl);
        }
        match self.last.get_mut(client_id) {
            Some(latest) if session < latest.session => false,
            Some(latest) => {
                *latest = LatestPublish { session, at: now };
                true
            }
            None => {
                self.last.insert(client_id.clone(), LatestPublish { session, at: now });
                self.expiry_queue.push_back((now + ttl, client_id.clone()));
                true
            }
        }
    }

    /// The latest connection that was recorded for `client_id`.
    pub(crate) fn latest(&self, client_id: &ByteString) -> Option<FencingToken> {
        self.last.get(client_id).map(|latest| latest.session)
    }

    /// The fields, in snapshot order.
    pub(super) fn parts(
        &self,
    ) -> (&SharedMap<ByteString, LatestPublish>, &SharedQueue<(WallTime, ByteString)>) {
        (&self.last, &self.expiry_queue)
    }

    /// Reverses [`PublisherFencing::parts`].
    pub(super) fn from_parts(
        last: SharedMap<ByteString, LatestPublish>,
        expiry_queue: SharedQueue<(WallTime, ByteString)>,
    ) -> Self {
        PublisherFencing { last, expiry_queue }
    }

    /// Whether no publisher is recorded.
    pub(crate) fn is_empty(&self) -> bool {
        self.expiry_queue.is_empty()
    }

    /// Removes the publishers that have been idle for `ttl`.
    #[inline(never)]
    pub(crate) fn evict_expired(&mut self, now: WallTime, ttl: Duration) {
        while let Some((_, client_id)) = self.expiry_queue.pop_front_if(|(due, _)| *due <= now) {
            let Some(latest) = self.last.get(&client_id) else { continue };
            let end = latest.at + ttl;
            if end <= now {
                self.last.remove(&client_id);
            } else {
                self.expiry_queue.push_back((end, client_id));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, FencingToken, PublisherFencing, WallTime};
    use crate::base::ids::{SessionEpoch, SessionId};

    #[test]
    fn older_connection_is_fenced_after_newer_one_publishes() {
        let fencing_token = |session_id, epoch| FencingToken {
            session_id: SessionId(session_id),
            epoch: SessionEpoch(epoch),
        };
        let (mut fencing, ttl) = (PublisherFencing::default(), Duration::from_secs(60));
        let at = |seconds| WallTime::default() + Duration::from_secs(seconds);
        let mut admit = |session, seconds| fencing.admit(&"a".into(), session, at(seconds), ttl);
        assert!(admit(fencing_token(7, 1), 0));
        assert!(admit(fencing_token(7, 3), 1));
        assert!(!admit(fencing_token(7, 2), 2), "an older connection");
        assert!(admit(fencing_token(8, 1), 50), "a later session");
        assert!(!admit(fencing_token(7, 4), 105), "an older session");
        assert!(admit(fencing_token(7, 4), 110), "the record of the newer session has expired");
        assert_eq!(fencing.last.len(), 1);
        assert!(fencing.admit(&"b".into(), fencing_token(9, 1), at(300), ttl));
        assert_eq!((fencing.last.len(), fencing.expiry_queue.len()), (1, 1), "an idle publisher is evicted");
    }
}
