//! Searches a run for the effects of features.

use broker_core::event::{DropReason, Event};
use broker_core::ids::NodeId;
use chaos_checkers::model::{Conn, Model, Publication, SubscribedFilter};
use sim::history::{
    AdminEvent, ArchiveAnswer, ArchiveEvent, ArchivedReading, ConnAck, EventKind, Packet, Publish, QoS,
    RowChange, Will,
};
use sim::scenario::{BrokerOption, FaultKind};
use std::collections::BTreeMap;

/// A run, with the coverage points that it reached.
pub(super) struct RunEvidence<'a> {
    pub(super) model: &'a Model<'a>,
    coverage_points: &'a BTreeMap<&'static str, u32>,
    events: Vec<&'a Event>,
    /// Each delivered message, with the connection that received it.
    deliveries: Vec<(&'a Publication<'a>, &'a Conn<'a>)>,
}

impl<'a> RunEvidence<'a> {
    pub(super) fn new(model: &'a Model<'a>, coverage_points: &'a BTreeMap<&'static str, u32>) -> Self {
        let nodes = model.scenario.topology.nodes.iter().map(|spec| spec.node);
        let cluster: Vec<NodeId> = nodes.filter(|node| model.scenario.site_of(*node) == 0).collect();
        let events = model.history.events().filter(|(_, node, _)| cluster.contains(node));
        let deliveries = model.deliveries.iter().flatten();
        let deliveries =
            deliveries.filter_map(|it| Some((model.published.get(&it.tag?)?, &model.conns[&it.conn])));
        RunEvidence {
            model,
            coverage_points,
            events: events.map(|(.., event)| event).collect(),
            deliveries: deliveries.collect(),
        }
    }

    pub(super) fn reached(&self, coverage_point: &str) -> bool {
        self.coverage_points.contains_key(coverage_point)
    }

    pub(super) fn record(&self, test: impl Fn(&EventKind) -> bool) -> bool {
        self.model.history.records.iter().any(|record| test(&record.kind))
    }

    pub(super) fn event(&self, test: impl Fn(&Event) -> bool) -> bool {
        self.events.iter().any(|event| test(event))
    }

    pub(super) fn admin(&self, test: fn(&AdminEvent) -> bool) -> bool {
        self.record(|kind| matches!(kind, EventKind::Admin(event) if test(event)))
    }

    fn archive(&self, test: impl Fn(&ArchiveEvent) -> bool) -> bool {
        self.record(|kind| matches!(kind, EventKind::Archive(event) if test(event)))
    }

    /// Whether a command for the archive succeeded with an answer that passes the `test`.
    pub(super) fn archive_answered(&self, test: fn(&ArchiveAnswer) -> bool) -> bool {
        self.archive(
            |event| matches!(event, ArchiveEvent::Answered { result: Ok(answer), .. } if test(answer)),
        )
    }

    /// Whether a store of the archive gained or lost a reading that passes the `test`, in the `wanted` way.
    pub(super) fn stored(&self, wanted: RowChange, test: fn(&ArchivedReading) -> bool) -> bool {
        self.archive(|event| match event {
            ArchiveEvent::Stored { change, readings, .. } => *change == wanted && readings.iter().any(test),
            _ => false,
        })
    }

    /// Whether a node reported a limit whose name contains `name`.
    pub(super) fn limit(&self, name: &str) -> bool {
        self.event(|event| matches!(event, Event::LimitReached { limit, .. } if limit.contains(name)))
    }

    pub(super) fn dropped(&self, wanted: DropReason) -> bool {
        self.event(|event| match event {
            Event::Dropped { reason, .. } | Event::BacklogDropped { reason, .. } => *reason == wanted,
            _ => false,
        })
    }

    /// Whether a node refused or closed a connection with this reason code.
    pub(super) fn closed(&self, wanted: u8) -> bool {
        self.event(|event| match event {
            Event::Refused { code, .. } | Event::Disconnected { code, .. } => *code == wanted,
            _ => false,
        })
    }

    pub(super) fn received(&self, test: fn(&Packet) -> bool) -> bool {
        self.record(|kind| matches!(kind, EventKind::Received { packet, .. } if test(packet)))
    }

    pub(super) fn connack(&self, test: fn(&ConnAck) -> bool) -> bool {
        self.model.conns.values().filter_map(|conn| conn.connack).any(|(.., connack)| test(connack))
    }

    pub(super) fn delivered_packet(&self, test: fn(&Publish) -> bool) -> bool {
        self.model.deliveries.iter().flatten().any(|delivery| test(delivery.publish))
    }

    pub(super) fn delivered(&self, test: impl Fn(&Publication<'_>, &Conn<'_>) -> bool) -> bool {
        self.deliveries.iter().any(|(message, conn)| test(message, conn))
    }

    pub(super) fn delivered_will(&self, test: fn(&Will) -> bool) -> bool {
        let will = |message: &Publication<'_>| self.model.conns[&message.will_of?].connect?.2.will.as_ref();
        self.delivered(|message, _| will(message).is_some_and(test))
    }

    /// Whether a session received a PUBLISH for which all its subscriptions pass the `test`.
    pub(super) fn delivered_for(&self, test: fn(&SubscribedFilter<'_>, &Publish) -> bool) -> bool {
        self.model.sessions().any(|(_, subs, deliveries)| {
            !subs.is_empty() && deliveries.iter().any(|it| subs.iter().all(|sub| test(sub, it.publish)))
        })
    }

    /// Whether a message of the site `from` was delivered at another site.
    pub(super) fn crossed_bridge(&self, from: usize) -> bool {
        let site = |conn: &Conn<'_>| self.model.scenario.site_of(conn.node);
        self.model.scenario.bridge_count() > 0
            && self.delivered(|message, conn| site(conn) != from && site(self.sender(message)) == from)
    }

    fn sender(&self, message: &Publication<'_>) -> &Conn<'_> {
        &self.model.conns[&message.first().conn]
    }

    /// Whether a message was delivered that its publisher had sent before its CONNACK.
    pub(super) fn pipelined(&self) -> bool {
        self.delivered(|message, _| {
            message.will_of.is_none()
                && self.sender(message).accepted().is_none_or(|it| message.first().index < it)
        })
    }

    /// Whether a resumed connection received a queued message, published, and disconnected.
    pub(super) fn woke_and_slept(&self) -> bool {
        let published = |conn: &Conn<'_>| {
            self.model.published.values().any(|it| it.first().conn == conn.id && it.acknowledged.is_some())
        };
        self.delivered(|message, conn| {
            conn.left.is_some() && self.was_queued(message, conn) && published(conn)
        })
    }

    pub(super) fn queued_qos0(&self) -> bool {
        self.model.scenario.annotates_messages()
            && self
                .delivered(|message, conn| message.qos == QoS::AtMostOnce && self.was_queued(message, conn))
    }

    /// Whether `message` was published well before `conn` resumed its session.
    pub(super) fn was_queued(&self, message: &Publication<'_>, conn: &Conn<'_>) -> bool {
        let age = conn.opened_at.saturating_since(self.model.at(message.first().index));
        conn.resumed() && !message.retain && message.will_of.is_none() && age.as_millis() > 500
    }

    /// Whether a client had as many unacknowledged deliveries as its node allows.
    pub(super) fn filled_window(&self) -> bool {
        let window = self.model.scenario.topology.nodes[0].limits.inflight_max;
        self.model.conns.values().any(|conn| {
            let mut open = 0_u16;
            conn.indexes.iter().any(|index| {
                match &self.model.record(*index).kind {
                    EventKind::Received { packet: Packet::Publish(it), .. } if it.qos != QoS::AtMostOnce => {
                        open += 1;
                    }
                    EventKind::Sent { packet: Packet::PubAck(_) | Packet::PubComp(_), .. } => {
                        open = open.saturating_sub(1);
                    }
                    _ => {}
                }
                open >= window
            })
        })
    }

    /// Whether a node's successive member lists, the older one first, pass the `test`.
    pub(super) fn members_changed(&self, test: fn(&[NodeId], &[NodeId]) -> bool) -> bool {
        let mut lists = BTreeMap::new();
        self.model.history.records.iter().any(|record| match &record.kind {
            EventKind::Cluster { node, members, .. } if !members.is_empty() => {
                lists.insert(node, members).is_some_and(|older| test(older, members))
            }
            _ => false,
        })
    }

    /// Whether a shard dropped a gateway that had not restarted within the 10 s of its lease.
    pub(super) fn lease_expired(&self) -> bool {
        self.model.history.events().any(|(at, _, event)| {
            let Event::GatewayDropped { node, .. } = event else { return false };
            let starts = self.model.faults.ups.iter().filter(|(_, started)| started == node);
            starts
                .map(|(index, _)| self.model.at(*index))
                .all(|up| up > at || at.saturating_since(up).as_secs() >= 10)
        })
    }

    /// Whether a drained node sent a client elsewhere, or gave up a replica.
    pub(super) fn drained(&self) -> bool {
        self.model.faults.windows.iter().any(|window| {
            let FaultKind::Drain { node: drained } = *window.kind else { return false };
            self.model.history.events().any(|(at, node, event)| {
                let is_effect =
                    matches!(event, Event::Disconnected { code: 0x9C, .. } | Event::ReplicaGivenUp { .. });
                node == drained && at >= window.from && is_effect
            })
        })
    }

    /// Whether a replica was added or removed after a request for another replica count.
    pub(super) fn changed_replica_count(&self) -> bool {
        let mut windows = self.model.faults.windows.iter();
        windows.find(|it| matches!(it.kind, FaultKind::SetReplicas { .. })).is_some_and(|window| {
            self.model.history.events().any(|(at, _, event)| {
                at >= window.from
                    && matches!(event, Event::ReplicaBegun { .. } | Event::ReplicaGivenUp { .. })
            })
        })
    }

    /// Whether a message was delivered whose shard was selected by only a part of its topic.
    pub(super) fn used_shard_key(&self) -> bool {
        let levels = usize::from(self.model.scenario.founding_key().levels);
        levels > 0
            && self.model.scenario.shards() > 1
            && self.delivered(|message, _| message.topic.as_str().split('/').count() > levels)
    }

    /// Whether a client was refused the session of another user.
    pub(super) fn refused_other_user(&self) -> bool {
        let mut refused = self
            .model
            .conns
            .values()
            .filter(|conn| conn.connack.is_some_and(|(.., it)| matches!(it.reason, 0x85 | 0x87)));
        refused
            .any(|conn| self.model.scenario.is_stranger(conn.client) && !self.model.refuses_client_id(conn))
    }

    pub(super) fn refused_prefix(&self) -> bool {
        let mut conns = self.model.conns.values().filter(|conn| self.model.refuses_client_id(conn));
        conns.any(|conn| conn.connack.is_some_and(|(.., it)| it.reason == 0x85))
    }

    pub(super) fn refused_character(&self) -> bool {
        self.model.published.values().any(|message| {
            let conn = self.sender(message);
            let codes = [
                message.refused.map(|it| it.1),
                conn.connack.map(|it| it.2.reason),
                conn.dismissed.map(|it| it.1.reason),
            ];
            codes.contains(&Some(0x90)) && self.model.refuses_characters(conn, message.topic.as_str())
        })
    }

    pub(super) fn speaks_mqtt31(&self, conn: &Conn<'_>) -> bool {
        !conn.is_v5()
            && self
                .model
                .scenario
                .faults
                .iter()
                .any(|it| it.kind == FaultKind::Mqtt31 { client: conn.client })
    }

    /// Whether a session received a message although the access rules deny all its granted filters.
    pub(super) fn delivered_for_wide_filter(&self) -> bool {
        self.model.sessions().any(|(_, subs, deliveries)| {
            let mut granted = subs.iter().filter(|sub| sub.granted().is_some()).peekable();
            !deliveries.is_empty() && granted.peek().is_some() && granted.all(|sub| self.model.is_wide(sub))
        })
    }

    /// Whether a full queue has refused a publish.
    pub(super) fn refused_for_full_queue(&self) -> bool {
        self.event(|event| matches!(event, Event::PublishRefused { .. }))
    }

    /// Whether the full queue of a durable session dropped a message after its acknowledgement.
    pub(super) fn dropped_oldest(&self) -> bool {
        let model = self.model;
        model.scenario.has_option(BrokerOption::DropOldest)
            && model.drops.iter().any(|((client_id, tag), drops)| {
                let (index, reason) = drops[0];
                let message = model.published.get(tag).filter(|it| !it.retain && it.sent.len() == 1);
                let conns = client_id.and_then(|it| model.by_client_id.get(it));
                reason == DropReason::QueueFull
                    && conns.is_some_and(|conns| conns.iter().all(|it| model.conns[it].expiry_s().0 > 0))
                    && message.and_then(|it| it.acknowledged).is_some_and(|it| it < index)
            })
    }
}
