//! Turns SUBSCRIBE and UNSUBSCRIBE into requests to every affected shard. The client receives one
//! acknowledgement when all of them have answered.

use super::ShardClient;
use super::multi_shard_ack::{MultiShardAck, ShardRequestKind};
use super::stream::RequestContext;
use super::stream::deferred::DeferredSubscription;
use crate::architecture::effects;
use crate::architecture::ownership::peer::frame::Frames;
use crate::auth::Permissions;
use crate::base::ids::{ConnId, ShardId};
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::gateway::Gateway;
use crate::membership::FilterShards;
use crate::replication::{CommitProof, Receipt};
use crate::shard::{ApplyResult, FencingToken, Op, ReadRules, ShardSet};
use crate::topic::TopicFilter;

impl ShardClient {
    /// Sends the session's read permissions to its shard.
    pub(super) fn on_read_rules(
        &mut self,
        conn: ConnId,
        session: FencingToken,
        permissions: &Permissions,
        is_joining: bool,
        gateway: &Gateway,
    ) {
        // A session that has no queue at any shard has no subscription that needs read permissions, unless it is
        // subscribing right now.
        let may_be_member =
            is_joining || self.placement.all().any(|shard| gateway.conns.has_shard_queue(conn, shard));
        if may_be_member {
            let op = Op::SetReadRules { session, rules: ReadRules::of(permissions), is_joining };
            self.request(session.session_id.shard(), op, RequestContext::Silent, gateway.now());
        }
    }

    pub(super) fn on_subscribe(
        &mut self,
        session: FencingToken,
        durable: bool,
        receipt: Receipt,
        subscription_id: Option<u32>,
        filters: Vec<Result<(TopicFilter, SubscriptionOptions), ReasonCode>>,
        gateway: &mut Gateway,
    ) {
        let (conn, now) = (receipt.conn(), gateway.now());
        let mut multi_ack = MultiShardAck::filters(receipt, session, filters.len());
        let (mut for_shard, mut places) = (Vec::new(), Vec::new());
        let mut clean_filters = Vec::new();
        if let Some(mut client) = gateway.client(conn) {
            client.raise_suback_barrier(filters.iter().flatten().map(|(filter, _)| filter));
        }
        for (place, filter) in filters.into_iter().enumerate() {
            match filter {
                Err(reason) => multi_ack.settle(place, reason),
                Ok((filter, options)) if durable || filter.share().is_some() => {
                    multi_ack.add_feed_shards(place, self.shards_of(&filter));
                    places.push(place);
                    for_shard.push((filter, options));
                }
                Ok((filter, options)) => match gateway.prepare_clean(conn, &filter, options, subscription_id)
                {
                    Err(reason) => multi_ack.settle(place, reason),
                    Ok(new) => {
                        multi_ack.settle(place, effects::granted(options.qos));
                        clean_filters.push((filter, options, new));
                    }
                },
            }
        }
        gateway.add_uncommitted(conn);
        // SUBACK waits for every shard of every filter, or a publish after it could miss the subscriber.
        let clean_parts: usize = clean_filters.iter().map(|(filter, ..)| self.shards_of(filter).len()).sum();
        multi_ack.expect(clean_parts + usize::from(!for_shard.is_empty()));
        let multi_ack = self.multi_acks.open(multi_ack);
        marker!(SubscribeAcrossShards, if clean_parts > 1);
        if !for_shard.is_empty() {
            let topic_shard = self.resubscription_shard(conn, &for_shard);
            let op = Op::Subscribe { session, subscription_id, filters: for_shard };
            let (shard, part) = match topic_shard {
                Some(shard) => (shard, ShardRequestKind::Resubscribe(places, Box::new(op.clone()))),
                None => (session.session_id.shard(), ShardRequestKind::Shard(places)),
            };
            self.request(shard, op, RequestContext::Part { multi_ack, part }, now);
        }
        for (filter, options, new) in clean_filters {
            // Hold back live QoS 0 messages: they bypass the gateway's queue, and must not overtake the
            // retained messages in it.
            self.shards_of(&filter)
                .into_iter()
                .for_each(|shard| gateway.conns.raise_retained_barrier(conn, shard));
            self.subscribe_clean_session(conn, multi_ack, &filter, options, subscription_id, new, now);
        }
        let committed = self.at_once();
        self.finish_multi_ack(multi_ack, committed, gateway);
    }

    /// The only shard of `filters`, if they probably repeat subscriptions that the session has there.
    fn resubscription_shard(
        &self,
        conn: ConnId,
        filters: &[(TopicFilter, SubscriptionOptions)],
    ) -> Option<ShardId> {
        let client = self.clients.get(&conn)?;
        let mut shards = filters.iter().map(|(filter, _)| match self.placement.filter_shards(filter) {
            FilterShards::One(shard) if filter.share().is_none() => Some(shard),
            _ => None,
        });
        let shard = shards.next()??;
        let is_resumed = shard != client.session.session_id.shard() && client.resumed_shards.contains(shard);
        (is_resumed && shards.all(|other| other == Some(shard))).then_some(shard)
    }

    pub(super) fn on_unsubscribe(
        &mut self,
        session: FencingToken,
        durable: bool,
        receipt: Receipt,
        filters: Vec<Result<TopicFilter, ReasonCode>>,
        gateway: &mut Gateway,
    ) {
        let (conn, now) = (receipt.conn(), gateway.now());
        let mut multi_ack = MultiShardAck::filters(receipt, session, filters.len());
        let (mut for_shard, mut places) = (Vec::new(), Vec::new());
        let mut removed_filters = Vec::new();
        for (place, filter) in filters.into_iter().enumerate() {
            match filter {
                Err(reason) => multi_ack.settle(place, reason),
                Ok(filter) if durable || filter.share().is_some() => {
                    places.push(place);
                    for_shard.push(filter);
                }
                Ok(filter) => {
                    let existed = self
                        .clients
                        .get_mut(&conn)
                        .is_some_and(|client| client.clean_filters.remove(&filter));
                    multi_ack.settle(place, effects::unsubscribed(existed));
                    if existed {
                        removed_filters.push(filter);
                    }
                }
            }
        }
        gateway.add_uncommitted(conn);
        let clean_parts: usize = removed_filters.iter().map(|filter| self.shards_of(filter).len()).sum();
        multi_ack.expect(clean_parts + usize::from(!for_shard.is_empty()));
        multi_ack.set_ending_filters(removed_filters.clone());
        let multi_ack = self.multi_acks.open(multi_ack);
        removed_filters.iter().for_each(|filter| self.begin_clean_unsubscribe(multi_ack, filter, now));
        if !for_shard.is_empty() {
            let op = Op::Unsubscribe { session, filters: for_shard };
            let on_commit = RequestContext::Part { multi_ack, part: ShardRequestKind::Shard(places) };
            self.request(session.session_id.shard(), op, on_commit, now);
        }
        let committed = self.at_once();
        self.finish_multi_ack(multi_ack, committed, gateway);
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "the fields of one answer, and the context for handling it"
    )]
    pub(super) fn on_part(
        &mut self,
        number: u64,
        part: ShardRequestKind,
        committed: CommitProof,
        verdict: ApplyResult,
        shard: ShardId,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        let (part, verdict) = match (part, verdict) {
            (ShardRequestKind::CleanSubscribe { filter, tag }, ApplyResult::CleanBusy { tail, retained }) => {
                let subscription = DeferredSubscription { multi_ack: number, filter, tag, retained };
                return self.defer_clean_subscription(shard, subscription, tail, gateway.now());
            }
            (ShardRequestKind::CleanSubscribe { filter, tag }, ApplyResult::CursorOpened { from }) => {
                self.on_cursor_opened(shard, tag, filter.clone(), from, gateway);
                (ShardRequestKind::CleanSubscribe { filter, tag }, ApplyResult::Hearing { from })
            }
            other => other,
        };
        let Some(multi_ack) = self.multi_acks.get_mut(number) else {
            // The acknowledgement was abandoned, but this shard has applied the subscription.
            if let (ShardRequestKind::CleanSubscribe { tag, .. }, ApplyResult::Hearing { from }) =
                (part, verdict)
            {
                self.stream(shard).consume_clean_queue(shard, from, tag, out);
                self.advance_clean_subscriptions(shard, gateway);
            }
            return;
        };
        let (conn, session) = (multi_ack.conn(), multi_ack.session());
        match (part, verdict) {
            (ShardRequestKind::Release, ApplyResult::Released { known }) => multi_ack.released(known),
            (ShardRequestKind::Resubscribe(places, op), ApplyResult::Fenced)
                if self.clients.contains_key(&conn) =>
            {
                self.clients.entry(conn).and_modify(|client| client.resumed_shards = ShardSet::default());
                let on_commit =
                    RequestContext::Part { multi_ack: number, part: ShardRequestKind::Shard(places) };
                return self.request(session.session_id.shard(), *op, on_commit, gateway.now());
            }
            (
                ShardRequestKind::Shard(places) | ShardRequestKind::Resubscribe(places, _),
                ApplyResult::Subscribed(answers),
            ) if places.len() == answers.len() => {
                for (place, answer) in places.into_iter().zip(answers) {
                    multi_ack.settle(place, answer.map_or_else(|reason| reason, effects::granted));
                }
            }
            (ShardRequestKind::Shard(places), ApplyResult::Unsubscribed(existed))
                if places.len() == existed.len() =>
            {
                for (place, existed) in places.into_iter().zip(existed) {
                    multi_ack.settle(place, effects::unsubscribed(existed));
                }
            }
            (ShardRequestKind::CleanSubscribe { filter, tag }, ApplyResult::Hearing { from }) => {
                self.on_clean_subscribed(conn, shard, filter, (from, tag), gateway, out);
            }
            (ShardRequestKind::CleanPosition, ApplyResult::Hearing { from }) => {
                marker!(UnsubscribeDraining);
                *self.stream(shard).ending.entry((from, number)).or_default() += 1;
                self.advance_clean_subscriptions(shard, gateway);
                return;
            }
            // Another connection has taken the session over.
            _ => {
                self.multi_acks.abandon(number);
                self.evict(session, gateway);
                return;
            }
        }
        if let Some(multi_ack) = self.multi_acks.get_mut(number) {
            multi_ack.answered();
        }
        if let Some((session, shards)) = self.finish_multi_ack(number, committed, gateway) {
            self.feed(session, shards, gateway, out);
        }
    }

    /// Sends the SUBACK, UNSUBACK or PUBCOMP with ID `multi_ack`, if all shards have answered. Returns
    /// the session and the shards that now have a queue for it.
    pub(super) fn finish_multi_ack(
        &mut self,
        multi_ack: u64,
        committed: CommitProof,
        gateway: &mut Gateway,
    ) -> Option<(FencingToken, ShardSet)> {
        let done = self.multi_acks.take_complete(multi_ack, committed)?;
        let conn = done.receipt.conn();
        if let (Some(id), Some(client)) = (done.released, self.clients.get_mut(&conn)) {
            client.released(id);
            self.send_held_publishes(conn, gateway.now());
        }
        if !done.feeds.is_empty()
            && let Some(client) = self.clients.get_mut(&conn)
        {
            client.is_ephemeral = false;
        }
        for filter in &done.ends {
            gateway.unsubscribe_clean(conn, filter);
        }
        gateway.remove_uncommitted(conn);
        gateway.confirm(done.receipt, done.committed, done.answer);
        Some((done.session, done.feeds))
    }
}
