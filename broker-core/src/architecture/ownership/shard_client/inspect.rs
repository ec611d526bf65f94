//! Lists the outstanding work of the shard client, for the simulator's state monitor.

use super::ShardClient;
use super::multi_shard_ack::ShardRequestKind;
use super::stream::{RequestContext, RequestStream, RetainedRecipient};
use crate::architecture::inspect::StreamView;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{QueuePos, ShardId, Term};
use crate::gateway::Gateway;
use crate::shard::{FencingToken, GatewayId};
use crate::topic::TopicFilter;
use std::collections::BTreeSet;

impl RequestStream {
    /// Checks that the gateway learns the clean-session queue position `from`, at which a subscription
    /// starts, before it consumes that position. Otherwise the subscriber has missed messages.
    pub(super) fn audit_clean_position(&self, shard: ShardId, from: QueuePos) -> Result<(), String> {
        self.clean_next.filter(|next| *next > from).map_or(Ok(()), |next| {
            Err(format!(
                "consumes the clean-session queue of shard {shard} before a subscription is answered; the subscription starts \
                 at position {from}, but the gateway is at position {next}"
            ))
        })
    }

    /// Checks for leaked tags, which map retained messages to a subscriber. Each must belong to a
    /// subscription that is unanswered, has a cursor, or whose start position in the queue is not yet
    /// reached. No other is ever removed.
    pub(super) fn audit_tags(&self, shard: ShardId) -> Result<(), String> {
        if self.tags.is_empty() {
            return Ok(());
        }
        let unanswered =
            self.requests.on_commits().flat_map(RequestContext::parts).filter_map(|part| match part {
                ShardRequestKind::CleanSubscribe { tag, .. } => Some(*tag),
                _ => None,
            });
        let unanswered = unanswered.chain(self.deferred.iter().map(|subscription| subscription.tag));
        let pending: BTreeSet<u64> = unanswered
            .chain(self.tags_end.iter().map(|(_, tag)| *tag))
            .chain(self.cursors.keys().copied())
            .collect_btree();
        self.tags.iter().find(|(tag, _)| !pending.contains(tag)).map_or(Ok(()), |(_, RetainedRecipient { conn, .. })| {
            Err(format!(
                "keeps the retained-message tag of an answered subscription; it belongs to connection {conn} in \
                 shard {shard}"
            ))
        })
    }
}

impl ShardClient {
    /// See
    /// [`NodeInspector::outstanding_work`](crate::architecture::inspect::NodeInspector::outstanding_work).
    pub(crate) fn outstanding_work(&self, gateway: &Gateway) -> Vec<String> {
        let mut work = Vec::new();
        for (shard, stream) in self.streams.iter().enumerate() {
            if stream.requests.on_commits().next().is_some() {
                let (number, generation) = (stream.requests.answered(), stream.gateway.generation);
                work.push(format!("unanswered request {generation}.{number} to shard {shard}"));
            }
            let leaked = stream.cursors.values().filter(|conn| !gateway.has(**conn));
            work.extend(leaked.map(|conn| format!("a retained cursor of the closed connection {conn}")));
            let waiting = stream.beginning.keys().chain(stream.ending.keys()).chain(&stream.tags_end);
            work.extend(waiting.map(|(position, number)| {
                format!("subscription change {number}, which waits for position {position} of shard {shard}")
            }));
        }
        work.extend(self.multi_acks.ids().map(|number| format!("the incomplete acknowledgement {number}")));
        work.extend(self.arriving.keys().map(|(_, conn)| match gateway.is_attaching(*conn) {
            true => format!("the session query of connection {conn}"),
            false => format!("the pending attach of the closed connection {conn}"),
        }));
        for (conn, client) in &self.clients {
            if !gateway.has(*conn) {
                work.push(format!("the routing state of the closed connection {conn}"));
            }
            if let Some(held) = client.held.front() {
                let (count, shard) = (client.held.len(), held.shard);
                work.push(format!(
                    "{count} publishes of connection {conn} that are held back for shard {shard}"
                ));
            }
        }
        let stale = self.conns.values().filter(|conn| !self.clients.contains_key(conn));
        work.extend(stale.map(|conn| format!("the session index entry of the closed connection {conn}")));
        work
    }

    /// See [`NodeInspector::gateway_at`](crate::architecture::inspect::NodeInspector::gateway_at).
    pub(crate) fn gateway_at(&self, shard: ShardId) -> Option<(GatewayId, Vec<&TopicFilter>)> {
        let filters = self.clients.values().flat_map(|client| &client.clean_filters);
        let local = filters.filter(|filter| self.placement.filter_shards(filter).contains(shard));
        Some((self.streams.get(usize::from(shard.0))?.gateway, local.collect()))
    }

    /// See
    /// [`NodeInspector::answered_requests`](crate::architecture::inspect::NodeInspector::answered_requests).
    pub(crate) fn answered_requests(&self, shard: ShardId) -> Option<u64> {
        let requests = &self.streams.get(usize::from(shard.0))?.requests;
        requests.on_commits().next().is_none().then(|| requests.answered() - 1)
    }

    /// See [`NodeInspector::stream_view`](crate::architecture::inspect::NodeInspector::stream_view).
    /// `announced_term` is the highest term that a leader has announced to this node.
    pub(crate) fn stream_view(
        &self,
        shard: ShardId,
        announced_term: Term,
        gateway: &Gateway,
    ) -> Option<StreamView> {
        let stream = self.streams.get(usize::from(shard.0))?;
        let (leader, term) = stream.requests.leadership();
        Some(StreamView {
            gateway: stream.gateway,
            leader: leader.map(|leader| (leader, Term(term))),
            announced_term,
            in_flight: stream.requests.in_flight().collect(),
            is_answered: stream.requests.on_commits().next().is_none(),
            clean_next: stream.clean_next.filter(|_| stream.unanswered_subscriptions == 0),
            fencing_tokens: self.fencing_tokens_at(shard),
            queues: gateway.conns.queue_views(shard),
            yielding: leader.map(|leader| self.yields.awaited_by(leader)).unwrap_or_default(),
        })
    }

    /// See
    /// [`NodeInspector::fencing_tokens_at`](crate::architecture::inspect::NodeInspector::fencing_tokens_at).
    pub(crate) fn fencing_tokens_at(&self, shard: ShardId) -> Vec<FencingToken> {
        let sessions = self.clients.values().map(|client| client.session);
        sessions.filter(|session| session.session_id.shard() == shard).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{GatewayId, QueuePos, RequestStream, RetainedRecipient, ShardId};
    use crate::base::ids::ConnId;
    use crate::codec::packet::QoS;

    #[test]
    fn the_tag_of_an_answered_subscription_must_be_scheduled_for_removal() {
        let mut stream = RequestStream::new(GatewayId::default());
        let tag = RetainedRecipient {
            conn: ConnId(1),
            qos: QoS::AtMostOnce,
            no_local: false,
            subscription_id: None,
        };
        stream.tags.insert(7, tag);
        assert!(stream.audit_tags(ShardId(0)).is_err());
        stream.tags_end.insert((QueuePos(3), 7));
        assert_eq!(stream.audit_tags(ShardId(0)), Ok(()));
    }

    #[test]
    fn a_subscription_must_not_start_at_a_consumed_position() {
        let mut stream = RequestStream::new(GatewayId::default());
        assert_eq!(stream.audit_clean_position(ShardId(0), QueuePos(0)), Ok(()));
        stream.clean_next = Some(QueuePos(5));
        assert_eq!(stream.audit_clean_position(ShardId(0), QueuePos(5)), Ok(()));
        assert!(stream.audit_clean_position(ShardId(0), QueuePos(4)).is_err());
    }
}
