//! Sends responses such as PUBACK and SUBACK to clients, once the entries they depend on are
//! committed.

use crate::api::{Output, TimerKind};
use crate::base::ids::{ConnId, PacketId, Position, ShardId};
use crate::codec::ReasonCode;
use crate::codec::packet::{Ack, AckProperties, Packet, QoS, SubAck, SubscriptionOptions, UnsubAck};
use crate::event::Event;
use crate::gateway::client::Client;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::hub::{DeliveryPath, HubSubscription};
use crate::gateway::outbound::deliver::{DeliveryOptions, Live};
use crate::gateway::state::Gateway;
use crate::message::{Message, is_node, is_second_hop};
use crate::replication::{Committed, Receipt, ResponseKind};
use crate::shard::session::Subscription;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use std::rc::Rc;

/// The reason codes of a response.
#[derive(Debug)]
pub enum Answer {
    /// One reason code.
    Reason(ReasonCode),
    /// One reason code for each topic filter.
    Reasons(Vec<ReasonCode>),
}

impl Gateway {
    /// Sends the response that `receipt` stands for. Does nothing if the connection is already
    /// closed.
    pub fn confirm(&mut self, receipt: Receipt, committed: Committed, answer: Answer) {
        let id = receipt.conn();
        if let Some(since) = receipt.since() {
            self.shared.latency.acknowledged.add(self.shared.now.saturating_since(since));
        }
        let result = match (receipt.spend(committed), answer) {
            (ResponseKind::Close, _) => return self.close_after_disconnect(id),
            (ResponseKind::ConnAck, Answer::Reason(reason)) => {
                self.set_will_in_doubt(id, false);
                Err(ConnRefusal::connect(reason, "the attach was refused"))
            }
            (owed, answer) => match self.client(id) {
                Some(mut client) => client.send_answer(&owed, answer),
                None => Ok(()),
            },
        };
        self.send_initial_statistics(id);
        if let Err(refusal) = result {
            self.refuse(id, refusal);
        }
    }

    /// Closes a connection once the detach that its DISCONNECT caused is committed.
    fn close_after_disconnect(&mut self, id: ConnId) {
        self.flush_outbox(id);
        if self.conns.remove(&id).is_some() {
            self.shared.timers.clear(TimerKind::KeepAlive(id));
            self.shared.timers.clear(TimerKind::Rate(id));
            self.shared.out.push(Output::CloseClient { conn: id });
        }
    }

    /// Adds a clean session's subscription on a single-shard node, effective immediately. Returns
    /// the granted QoS and whether the subscription is new.
    pub fn hub_subscribe(
        &mut self,
        id: ConnId,
        filter: &TopicFilter,
        options: SubscriptionOptions,
        subscription_id: Option<u32>,
    ) -> Result<(QoS, bool), ReasonCode> {
        let new = self.hub_prepare(id, filter, options, subscription_id)?;
        self.hub_hear(id, filter, ShardId(0), DeliveryPath::Passing);
        Ok((options.qos, new))
    }

    /// Activates a clean session's subscription for messages from `shard` that arrive by the path
    /// `way`.
    pub fn hub_hear(&mut self, id: ConnId, filter: &TopicFilter, shard: ShardId, way: DeliveryPath) {
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else { return };
        if let Some(heard) = link.subscriptions.get_mut(filter)
            && heard.begin(shard, way)
        {
            self.hub.subscribe(id, filter, *heard);
        }
    }

    /// Adds a clean session's subscription or updates its options. Returns whether it is new. A new
    /// subscription matches no messages until [`Gateway::hub_hear`] activates it.
    pub fn hub_prepare(
        &mut self,
        id: ConnId,
        filter: &TopicFilter,
        options: SubscriptionOptions,
        subscription_id: Option<u32>,
    ) -> Result<bool, ReasonCode> {
        let subscriptions_max = self.limits.subscriptions_max as usize;
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else {
            return Err(ReasonCode::UnspecifiedError);
        };
        let known = link.subscriptions.get(filter).copied();
        let new = known.is_none();
        if new && link.subscriptions.len() >= subscriptions_max && !is_node(&link.client_id) {
            let client_id = Some(link.client_id.clone());
            self.event(Event::LimitReached { limit: "subscriptions_max", client_id });
            return Err(ReasonCode::QuotaExceeded);
        }
        let subscription = Subscription { options, id: subscription_id };
        let heard = known.map_or_else(
            || HubSubscription::new(subscription),
            |known| HubSubscription { subscription, ..known },
        );
        link.subscriptions.insert(filter.clone(), heard);
        self.hub.subscribe(id, filter, heard);
        Ok(new)
    }

    /// Removes a subscription of a clean session. Returns whether it existed.
    pub fn hub_unsubscribe(&mut self, id: ConnId, filter: &TopicFilter) -> bool {
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else { return false };
        let existed = link.subscriptions.remove(filter).is_some();
        if existed {
            self.hub.unsubscribe(id, filter);
        }
        existed
    }

    /// Delivers a retained message for a clean session's new subscription. \[MQTT-3.3.1-8\]
    pub fn deliver_retained(
        &mut self,
        id: ConnId,
        message: &Rc<Message>,
        qos: QoS,
        subscription_id: Option<u32>,
    ) {
        let Some(mut client) = self.client(id) else { return };
        let client_id = client.conn.client_id();
        if client_id.is_some_and(|client_id| is_second_hop(client_id, &message.publisher)) {
            return;
        }
        let wish =
            DeliveryOptions { qos: message.qos.min(qos), retain: true, ids: subscription_id.as_slice() };
        client.deliver(&mut Live::kept(message), wish);
    }
}

impl Client<'_> {
    fn send_answer(&mut self, owed: &ResponseKind, answer: Answer) -> Result<(), ConnRefusal> {
        let (reason, reasons) = match answer {
            Answer::Reason(reason) => (reason, Vec::new()),
            Answer::Reasons(reasons) => (ReasonCode::Success, reasons),
        };
        match *owed {
            ResponseKind::PubAck(id) => {
                self.answered();
                let properties = self.explain(&[reason]);
                self.send(Packet::PubAck(Ack { id, reason, properties }))
            }
            ResponseKind::PubRec(id) => {
                if reason.is_error() {
                    self.refused(id);
                }
                let properties = self.explain(&[reason]);
                self.send(Packet::PubRec(Ack { id, reason, properties }))
            }
            ResponseKind::PubComp(id) => {
                // An unknown packet identifier was never counted as in flight.
                if reason == ReasonCode::Success {
                    self.answered();
                }
                self.send(Packet::PubComp(Ack::new(id, reason)))
            }
            ResponseKind::PubRel(shard, position) => self.release(shard, position),
            ResponseKind::Next(shard) => {
                if let Some(feed) = self.conn.link_mut().and_then(|link| link.feeds.get_mut(shard))
                    && let Some(mirror) = &mut feed.mirror
                {
                    mirror.drop_below(feed.dropped);
                }
                self.note_ready();
                Ok(())
            }
            ResponseKind::Span(_) => {
                self.note_ready();
                Ok(())
            }
            ResponseKind::SubAck(id) => {
                let properties = self.explain(&reasons);
                self.send(Packet::SubAck(SubAck { id, properties, reasons }))
            }
            ResponseKind::UnsubAck(id) => {
                let properties = self.explain(&reasons);
                self.send(Packet::UnsubAck(UnsubAck { id, properties, reasons }))
            }
            ResponseKind::ConnAck | ResponseKind::Close => {
                unreachable!("these answer no packet of an open connection")
            }
        }
    }

    /// Builds the Reason String for a failure, unless the client has disabled problem information.
    /// \[MQTT-3.1.2-29\]
    fn explain(&self, reasons: &[ReasonCode]) -> AckProperties {
        let Some(at) = reasons.iter().position(|reason| reason.is_error()) else {
            return AckProperties::default();
        };
        let ConnState::Open(link) = &self.conn.state else { return AckProperties::default() };
        let text = match reasons {
            _ if !link.limits.problem_information => None,
            [only] => Some(ByteString::from_static(only.words())),
            _ => Some(ByteString::from(format!("filter {}: {}", at + 1, reasons[at].words()))),
        };
        AckProperties { reason_string: text, ..AckProperties::default() }
    }

    fn answered(&mut self) {
        if let Some(link) = self.conn.link_mut() {
            link.unanswered = link.unanswered.saturating_sub(1);
        }
    }

    /// Ends the exchange of a refused QoS 2 publish and frees its packet identifier.
    /// \[MQTT-4.3.3-9\]
    fn refused(&mut self, id: PacketId) {
        if let Some(link) = self.conn.link_mut() {
            link.unanswered = link.unanswered.saturating_sub(1);
            link.inbound.remove(&id);
        }
    }

    /// Sends PUBREL for a message whose PUBREC is now durable.
    fn release(&mut self, shard: ShardId, position: Position) -> Result<(), ConnRefusal> {
        let feed = self.conn.link_mut().and_then(|link| link.feeds.get_mut(shard));
        let packet = feed.and_then(|feed| feed.window.on_received_committed(position));
        match packet {
            Some(packet) => self.send(Packet::PubRel(Ack::new(packet, ReasonCode::Success))),
            None => Ok(()),
        }
    }
}
