//! Checks that the reason which the broker records for each dropped message is true.

use super::backlog::QueueSize;
use super::conditions::FaultIndex;
use super::connections::refuses_in_partition;
use super::period::Period;
use super::{budget, exchanges, occupancy};
use crate::checkers::Violation;
use crate::model::bridges::BridgeHistory;
use crate::model::{Conn, Model, Publication, RecordIndex, SubscribedFilter};
use broker_core::auth::Action;
use broker_core::event::{DropReason, Event};
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::message::is_node;
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, MessageId, Packet, QoS};
use sim::scenario::BrokerOption;
use std::collections::{BTreeMap, BTreeSet};

/// The first recorded drop whose cause did not hold at that time.
pub(in crate::checkers) fn first_unjustified_drop(model: &Model<'_>) -> Option<Violation> {
    let is_in_transit = |event: &Event| matches!(event, Event::Dropped { reason: DropReason::InTransit, .. });
    if model.drops.is_empty() && !model.history.events().any(|(.., event)| is_in_transit(event)) {
        return None;
    }
    let (cx, bridges) = (FaultIndex::new(model), BridgeHistory::of(model));
    // Check only the first `DroppedMessage` event for each message, client and reason: a node that replays
    // its log repeats the event much later.
    let mut judged = BTreeSet::new();
    model.history.records.iter().enumerate().find_map(|(index, record)| {
        let EventKind::Broker { node, event: Event::Dropped { client_id, payload, reason, .. } } =
            &record.kind
        else {
            return None;
        };
        let (message, client_id) = (model.published.get(&MessageId::parse(payload)?)?, client_id.as_deref());
        if !judged.insert((client_id, message.tag, *reason)) {
            return None;
        }
        model.cases.judged("drop reasons");
        let period = Period::new(model.at(message.first().index), record.at);
        let drop = DroppedMessage { cx: &cx, message, node: *node, index, period };
        let (whose, why) = match client_id {
            Some(peer) if is_node(peer) => ("another node".to_owned(), drop.of_peer(*reason)?),
            Some(group) if group.starts_with("$share/") => (group.to_owned(), drop.of_group(group, *reason)?),
            Some(session) if bridges.as_ref().is_some_and(|bridges| bridges.is_session(session)) => {
                (format!("the bridge '{session}'"), drop.of_bridge(*reason)?)
            }
            None if *reason == DropReason::NotAuthorized
                && bridges.as_ref().is_some_and(|bridges| bridges.may_be_forbidden(message)) =>
            {
                return None;
            }
            Some(client_id) => (format!("'{client_id}'"), drop.of_session(client_id, *reason)?),
            None => ("an unnamed receiver".to_owned(), drop.of_publish(*reason)?),
        };
        let what = format!("{} was dropped for {whose} with the reason {reason:?}, but {why}", message.tag);
        Some(Violation::at(model, index, what).about(message.tag).after([message.first().index]))
    })
}

/// A message that the broker recorded as dropped. Each method returns why the history contradicts the
/// recorded reason, or `None` if it does not.
struct DroppedMessage<'c, 'm, 'a> {
    cx: &'c FaultIndex<'m, 'a>,
    message: &'m Publication<'a>,
    node: NodeId,
    index: RecordIndex,
    /// From the first transmission of the message to the record of its drop.
    period: Period,
}

impl<'m, 'a> DroppedMessage<'_, 'm, 'a> {
    /// Checks the `reason` for a drop that names no client: the message reached no session, or no clean
    /// session of one gateway. Returns the contradiction, if any.
    fn of_publish(&self, reason: DropReason) -> Option<String> {
        let (cx, message) = (self.cx, self.message);
        let mut senders = message.sent.iter().map(|sending| cx.model.conns[&sending.conn].client);
        let indexes = (message.first().index, self.index);
        match reason {
            DropReason::NotAuthorized => unless(
                senders.any(|client| cx.denies_publish(client, message.topic.as_str(), self.period))
                    || self.has_denied_group(),
                "the access rules allowed the publish at that time",
            ),
            DropReason::RetainedFull => unless(
                message.retain && occupancy::retained_store_is_full(cx, message.topic.as_str(), indexes),
                "the retained messages in the history do not justify that",
            ),
            DropReason::DiskFull => unless(
                cx.lacks_disk_space_for(self.node, self.period)
                    || (message.retain && cx.is_out_of_memory(self.node, self.period)),
                "no lack of disk space or memory justifies that",
            ),
            DropReason::Partition => {
                unless(refuses_in_partition(cx, self.period), "no partition policy applied at that time")
            }
            DropReason::InTransit => unless(
                cx.model.faults.is_cluster() && (!cx.is_stable(self.period) || self.has_later_connection()),
                "no leader, link or node had failed, and its publisher had not reconnected",
            ),
            DropReason::QueueFull => {
                Some("the queue limits apply to each session, and not to a gateway".to_owned())
            }
            DropReason::Expired => self.has_not_expired(),
            DropReason::SlowConsumer | DropReason::SessionEnded | DropReason::PacketTooLarge => {
                Some("that drop reason applies only to a single session".to_owned())
            }
        }
    }

    /// Whether the publisher had opened another connection by the time of the drop.
    fn has_later_connection(&self) -> bool {
        let model = self.cx.model;
        let later = model.conns[&self.message.first().conn].opened + 1..self.index;
        let conns = self.message.client_id.and_then(|client_id| model.by_client_id.get(client_id));
        conns.into_iter().flatten().any(|id| later.contains(&model.conns[id].opened))
    }

    /// Checks the `reason` why a federated node did not forward the message to a peer. Returns the
    /// contradiction, if any.
    fn of_peer(&self, reason: DropReason) -> Option<String> {
        let cx = self.cx;
        match reason {
            // A disruption can overflow the queue, because each new link resends all retained messages.
            DropReason::QueueFull | DropReason::SlowConsumer if cx.is_disrupted(self.period) => None,
            DropReason::QueueFull => self.fits_budget(cx.backlogs().sent_by(self.period.until), None),
            DropReason::SlowConsumer => self.fits_send_buffer(cx.backlogs().sent_by(self.period.until)),
            DropReason::SessionEnded | DropReason::Partition => {
                unless(cx.is_disrupted(self.period), "no fault of a node or link explains that")
            }
            DropReason::Expired => self.has_not_expired(),
            DropReason::NotAuthorized
            | DropReason::PacketTooLarge
            | DropReason::RetainedFull
            | DropReason::InTransit
            | DropReason::DiskFull => {
                Some("that drop reason does not apply to forwarding between nodes".to_owned())
            }
        }
    }

    /// Checks the `reason` why the message was dropped from the local or remote queue of a bridge. Returns
    /// the contradiction, if any.
    fn of_bridge(&self, reason: DropReason) -> Option<String> {
        let sent = || self.cx.backlogs().sent_by(self.period.until);
        match reason {
            DropReason::QueueFull => self.fits_budget(sent(), None),
            DropReason::SlowConsumer => self.fits_send_buffer(sent()),
            DropReason::Expired => self.has_not_expired(),
            // The remote broker discards messages above the packet limit of the bridge's site.
            DropReason::PacketTooLarge => {
                let mut nodes = self.cx.model.scenario.topology.nodes.iter();
                let is_large = nodes.any(|spec| self.packet_bytes() > spec.limits.packet_bytes_max.into());
                unless(is_large, "the message is within the packet limit of every node")
            }
            DropReason::NotAuthorized => {
                unless(!self.cx.model.scenario.acl.is_empty(), "there are no access rules")
            }
            DropReason::SessionEnded
            | DropReason::RetainedFull
            | DropReason::Partition
            | DropReason::InTransit
            | DropReason::DiskFull => {
                Some("that drop reason does not apply to the sessions of a bridge".to_owned())
            }
        }
    }

    /// Checks the `reason` why the message was dropped from the queue of the shared subscription `group`.
    /// Returns the contradiction, if any.
    fn of_group(&self, group: &str, reason: DropReason) -> Option<String> {
        let (model, sent) = (self.cx.model, self.message.first().index);
        match reason {
            DropReason::QueueFull => {
                self.fits_budget(self.cx.backlogs().of(group, self.period)?, Some(group))
            }
            DropReason::SessionEnded => {
                let stays = model.sessions().any(|(lifetime, subs, _)| {
                    let mut subs = subs.iter().filter(|sub| sub.options.filter == group);
                    lifetime.may_end.is_none()
                        && subs.any(|sub| model.surely(lifetime.no, sub, sent, self.index).is_some())
                });
                unless(
                    !stays || model.faults.forgetful().is_some(),
                    "the shared subscription still had a member",
                )
            }
            DropReason::Expired => self.has_not_expired(),
            DropReason::SlowConsumer
            | DropReason::NotAuthorized
            | DropReason::PacketTooLarge
            | DropReason::RetainedFull
            | DropReason::Partition
            | DropReason::InTransit
            | DropReason::DiskFull => {
                Some("that drop reason does not apply to a shared subscription".to_owned())
            }
        }
    }

    /// Checks the `reason` why the message was dropped for the session of `client_id`. Returns the
    /// contradiction, if any.
    fn of_session(&self, client_id: &str, reason: DropReason) -> Option<String> {
        let (cx, model) = (self.cx, self.cx.model);
        let conns = model.by_client_id.get(client_id)?.iter().map(|id| &model.conns[id]);
        let mut conns = conns.filter(|conn| conn.opened < self.index);
        // The backlog of a `$SYS` subscriber is unknown, because the history does not list the `$SYS`
        // messages queued for it.
        let reads_reports = || self.all_subs(client_id).any(|sub| sub.options.filter.contains("$SYS"));
        let backlog = || cx.backlogs().of(client_id, self.period).filter(|_| !reads_reports());
        match reason {
            DropReason::QueueFull => {
                let period = self.overflow_period(client_id);
                let total = cx.backlogs().of(client_id, period).filter(|_| !reads_reports())?;
                let dropped = DroppedMessage { period, ..*self };
                dropped.fits_budget(dropped.backlog_in_shard(client_id).unwrap_or(total), Some(client_id))
            }
            DropReason::SlowConsumer => {
                let is_reliable = |sub: &SubscribedFilter<'_>| sub.options.qos != QoS::AtMostOnce;
                let mut subs =
                    self.subs(client_id).filter(|it| it.perhaps(self.message.first().index, self.index));
                if self.message.qos != QoS::AtMostOnce && subs.all(is_reliable) {
                    return Some("the message had to be delivered with QoS 1 or 2".to_owned());
                }
                self.fits_send_buffer(backlog()?)
            }
            DropReason::SessionEnded => unless(
                conns.any(|conn| self.may_end_session(conn)) || self.may_be_deleted(client_id),
                "no clean start, expiry or deletion can have ended the session since the message was sent",
            ),
            DropReason::NotAuthorized => {
                // Shards keep the access rules of a shared subscription's member while it is offline, so any
                // earlier rule can explain the drop.
                let is_member = self.subs(client_id).any(SubscribedFilter::is_shared);
                let recently = cx.with_stale_news(
                    Period::new(self.period.until, self.period.until),
                    Duration::from_secs(1),
                );
                let period = Period::new(
                    if is_member { Instant::ZERO } else { recently.from.max(self.period.from) },
                    self.period.until,
                );
                unless(
                    conns.any(|conn| {
                        cx.denies(conn.client, period, |rules| {
                            rules.allows(Action::Subscribe, &self.message.topic)
                        })
                    }),
                    "the access rules allowed the client to read the topic at that time",
                )
            }
            DropReason::PacketTooLarge => {
                let bytes = self.packet_bytes() + self.subscription_id_bytes(client_id);
                let mut limits = conns.filter_map(|conn| conn.connect?.2.packet_bytes_max);
                unless(
                    limits.any(|max| bytes > max.into()),
                    &format!("the PUBLISH has at most {bytes} bytes, within the client's limit"),
                )
            }
            DropReason::Expired => self.has_not_expired(),
            DropReason::RetainedFull
            | DropReason::Partition
            | DropReason::InTransit
            | DropReason::DiskFull => {
                Some("that drop reason applies to a whole publish, not to one session".to_owned())
            }
        }
    }

    /// The period in which a full queue of `client_id` can have dropped the message. A persistent session takes
    /// or drops a message before the publisher's acknowledgement, unless a later message can displace it, or it
    /// comes from the retained store or a group's queue.
    fn overflow_period(&self, client_id: &str) -> Period {
        let (model, message) = (self.cx.model, self.message);
        let mut conns = model.by_client_id.get(client_id).into_iter().flatten();
        let site = |conn: &ConnId| model.scenario.site_of(model.conns[conn].node);
        let is_decided_once = model.faults.has_single_session_store()
            && conns.clone().all(|conn| site(conn) == site(&message.first().conn))
            && !model.scenario.has_option(BrokerOption::DropOldest)
            && (message.sent.len() == 1
                || (message.qos == QoS::ExactlyOnce && model.sent_in_one_session(message)))
            && message.will_of.is_none()
            && !message.retain
            && conns.all(|conn| model.conns[conn].expiry_s().0 > 0)
            && !self.subs(client_id).any(SubscribedFilter::is_shared);
        let decided = message.acknowledged.filter(|_| is_decided_once).unwrap_or(self.index);
        Period::new(self.period.from, model.at(decided.min(self.index)))
    }

    /// The backlog of `client_id` in the message's shard, if the limits apply to that part alone. A gateway
    /// adds up the parts for a clean session, and so does the disk budget.
    fn backlog_in_shard(&self, client_id: &str) -> Option<QueueSize> {
        let (cx, model) = (self.cx, self.cx.model);
        let (client_id, conns) = model.by_client_id.get_key_value(client_id)?;
        let mut nodes = model.scenario.topology.nodes.iter();
        let is_separate = conns.iter().all(|conn| model.conns[conn].expiry_s().0 > 0)
            && nodes.all(|spec| !model.scenario.backlog_options(spec).policy.is_unlimited);
        let shard = cx.topic_shard(self.message.topic.as_str()).filter(|_| is_separate)?;
        cx.backlogs().in_shard(client_id, shard, self.period)
    }

    /// The subscriptions of `client_id` that match the message.
    fn subs(&self, client_id: &str) -> impl Iterator<Item = &'m SubscribedFilter<'a>> {
        self.all_subs(client_id).filter(|sub| sub.matches(&self.message.topic))
    }

    fn all_subs(&self, client_id: &str) -> impl Iterator<Item = &'m SubscribedFilter<'a>> {
        let model = self.cx.model;
        let lifetimes = model.lifetimes.iter().filter(move |lifetime| lifetime.client_id == client_id);
        lifetimes.flat_map(|lifetime| model.subs_of(lifetime.no))
    }

    /// An upper bound on the size of the Subscription Identifiers in a delivery to `client_id`. Each
    /// matching filter contributes one, even if several filters have the same. [MQTT-3.3.4-4]
    fn subscription_id_bytes(&self, client_id: &str) -> u64 {
        let mut largest: BTreeMap<&str, u32> = BTreeMap::new();
        for sub in self.subs(client_id) {
            let Some(id) = sub.id else { continue };
            let entry = largest.entry(&sub.options.filter).or_default();
            *entry = id.max(*entry);
        }
        // The property identifier, and a variable byte integer with seven bits a byte.
        largest.values().map(|id| u64::from(2 + id.checked_ilog2().unwrap_or(0) / 7)).sum()
    }

    /// Whether a member of a matching shared subscription ever lacked the right to the message.
    fn has_denied_group(&self) -> bool {
        let (model, topic) = (self.cx.model, &self.message.topic);
        model.sessions().any(|(lifetime, subs, _)| {
            subs.iter().any(|sub| sub.is_shared() && sub.matches(topic))
                && !model.may_always_read(lifetime.client_id, topic)
        })
    }

    /// Whether the operator can have deleted the session of `client_id` after the message was queued in it.
    fn may_be_deleted(&self, client_id: &str) -> bool {
        let faults = &self.cx.model.faults;
        faults.deletions(Some(client_id), self.period.until).any(|deletion| {
            let known_at = faults.decided_at(deletion).and_then(|at| faults.caught_up_at(at));
            known_at.is_none_or(|at| at >= self.period.from)
        })
    }

    /// Whether `conn` can have ended the session after the message was queued in it.
    fn may_end_session(&self, conn: &Conn<'a>) -> bool {
        let (cx, model, faults) = (self.cx, self.cx.model, &self.cx.model.faults);
        if occupancy::is_superseded(cx, conn, self.period.from) {
            return false;
        }
        let is_exact = !cx.is_federated() && faults.forgetful().is_none();
        let started_at =
            conn.accepted().and_then(|index| faults.caught_up_at(model.at(index))).filter(|_| is_exact);
        let is_clean_start = conn.connect.is_some_and(|(_, _, connect)| connect.clean_start);
        let is_resumed_later = model
            .lifetime_of
            .get(&conn.id)
            .is_some_and(|lifetime| model.lifetime(*lifetime).conns.last() != Some(&conn.id));
        let (shortest_s, _) = conn.expiry_s();
        let expires_at = conn.alive_at + Duration::from_secs(shortest_s.into());
        let may_expire = shortest_s != u32::MAX
            && expires_at
                <= self.period.until
                    + faults.clock_skew_between(conn.alive_at, self.period.until)
                    + Duration::from_secs(1);
        (is_clean_start && started_at.is_none_or(|at| at >= self.period.from))
            || (may_expire && !(is_exact && is_resumed_later))
    }

    fn has_not_expired(&self) -> Option<String> {
        let Some(expiry_s) = self.message.expiry_s else {
            return Some("the message has no expiry interval".to_owned());
        };
        let lasted = self.period.length();
        let faults = &self.cx.model.faults;
        // Federated nodes and bridges forward the remaining interval in whole seconds.
        let is_forwarded = self.cx.is_federated() || self.cx.model.scenario.bridge_count() > 0;
        let is_exact = faults.has_exact_timing() && !is_forwarded;
        let margin = Duration::from_millis(if is_exact { 250 } else { 1_000 });
        let slack = faults.clock_skew_between(self.period.from, self.period.until) + margin;
        let downtime = faults.corrected_downtime(self.period.from, self.period.until);
        let is_early = lasted + downtime + slack < Duration::from_secs(expiry_s.into());
        is_early.then(|| format!("only {:.1} s of its {expiry_s} s expiry had passed", lasted.as_secs_f64()))
    }

    /// Refutes `QueueFull` if `load`, which includes the dropped message, is within the queue limits.
    fn fits_queue(&self, load: QueueSize) -> Option<String> {
        let fits = load.messages <= self.cx.limit(|limits| limits.queue_messages_max)
            && load.bytes <= self.cx.limit(|limits| limits.queue_bytes_max);
        fits.then(|| {
            format!("the queue limits allow all {} messages that can have been outstanding", load.messages)
        })
    }

    /// Like [`Self::fits_queue`], for a queue that a [budget](budget::may_stop) can stop earlier.
    fn fits_budget(&self, load: QueueSize, name: Option<&str>) -> Option<String> {
        self.fits_queue(load).filter(|_| !budget::may_stop(self.cx, name, self.period))
    }

    /// Describes why the drop reason `SlowConsumer` is false, if `load` is below a quarter of the send
    /// buffer. Only above that size does a backlog of QoS 0 messages persist.
    fn fits_send_buffer(&self, load: QueueSize) -> Option<String> {
        let bytes = load.wire_bytes();
        let fits = bytes < self.cx.limit(|limits| limits.outbox_bytes_max) / 4;
        fits.then(|| format!("at most {bytes} bytes can have waited for the client"))
    }

    fn packet_bytes(&self) -> u64 {
        match &self.cx.model.record(self.message.first().index).kind {
            EventKind::Sent { packet: Packet::Publish(publish), .. } => exchanges::packet_bytes(publish),
            EventKind::Sent { packet: Packet::Connect(connect), .. } => {
                connect.will_message().as_ref().map_or(0, exchanges::packet_bytes)
            }
            _ => 0,
        }
    }
}

fn unless(is_justified: bool, why: &str) -> Option<String> {
    (!is_justified).then(|| why.to_owned())
}
