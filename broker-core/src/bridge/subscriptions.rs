//! The subscriptions of a bridge at the remote broker.

use super::config::{BridgeConfig, BridgeProtocol, Rule};
use super::relay::RelayEndpoints;
use super::remote::{RemoteConnection, describe};
use crate::base::time::{Duration, Instant};
use crate::codec::packet::{RetainHandling, SubAck, Subscribe, SubscribeProperties};
use crate::codec::{Packet, QoS, Version};
use crate::ids::PacketId;
use crate::message::copy_detector::RetainedCopyDetector;
use std::collections::{BTreeMap, BTreeSet};

/// The bridge's knowledge of its session at the remote broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RemoteSession {
    New,
    /// The session exists, but may lack subscriptions: an earlier connection may have ended before its
    /// SUBSCRIBE, or have had other rules.
    Present,
    /// The session certainly has all subscriptions.
    Subscribed,
}

/// The subscriptions of one connection that are not granted yet, by the numbers of their rules.
#[derive(Debug, Default)]
pub(super) struct PendingSubscriptions {
    /// The rules for topics that are bridged both ways. They subscribe after the outgoing queue has drained,
    /// or they would fetch stale retained messages that queued ones are about to replace.
    after_backlog: BTreeSet<u16>,
    /// The rules that fetch the retained messages even if their subscriptions exist.
    refetching: BTreeSet<u16>,
    /// Whether each SUBSCRIBE fetches the retained messages.
    always_fetches: bool,
    /// Recognizes the fetched messages.
    pub(super) copies: RetainedCopyDetector,
    unanswered: BTreeSet<u16>,
    refused: BTreeMap<u16, String>,
    pub(super) retry_at: Option<Instant>,
    /// When a PINGRESP first arrived while a SUBSCRIBE was unanswered, since the last SUBACK.
    unanswered_since: Option<Instant>,
}

impl PendingSubscriptions {
    /// Sends the subscriptions that need not wait until the outgoing queue has drained.
    pub(super) fn start(
        config: &BridgeConfig,
        session: RemoteSession,
        is_quorate: bool,
        remote: &mut RemoteConnection,
        now: Instant,
    ) -> Self {
        let is_v3 = config.protocol.version() == Version::V3;
        let always_fetches = is_v3 || session == RemoteSession::New;
        let mut subscriptions = PendingSubscriptions { always_fetches, ..PendingSubscriptions::default() };
        for (number, rule) in (1..).zip(&config.incoming) {
            let is_two_way = rule.is_two_way(&config.outgoing);
            // The remote broker queues no retained QoS 0 messages, so they must be fetched again. That also
            // duplicates the retained messages of higher QoS, which is unacceptable with QoS 2 or between
            // Quorate sites, and echoes the bridge's own messages on topics that are bridged both ways.
            let refetches = match rule.qos {
                QoS::AtMostOnce => true,
                QoS::AtLeastOnce => !is_two_way && !is_quorate,
                QoS::ExactlyOnce => false,
            };
            // In MQTT 3, each SUBSCRIBE fetches the retained messages.
            if refetches {
                subscriptions.refetching.insert(number);
            } else if is_v3 && session == RemoteSession::Subscribed {
                continue;
            }
            // A new session subscribes before the outgoing queue is sent. Subscribing afterwards would fetch
            // the retained messages that the bridge has just forwarded.
            let is_repeated =
                session != RemoteSession::New || config.clean_start || config.protocol == BridgeProtocol::V31;
            if is_two_way && is_repeated && (refetches || is_v3 || config.clean_start) {
                marker!(BridgeSubscriptionDeferred);
                subscriptions.after_backlog.insert(number);
            } else {
                subscriptions.request(number, rule, remote, now);
            }
        }
        subscriptions
    }

    /// Sends the subscriptions that have waited for the outgoing queue to drain.
    pub(super) fn request_deferred(&mut self, rules: &[Rule], remote: &mut RemoteConnection, now: Instant) {
        while let Some(number) = self.after_backlog.pop_first() {
            self.request(number, &rules[usize::from(number) - 1], remote, now);
        }
    }

    /// Repeats the refused subscriptions, if that is due.
    pub(super) fn retry(&mut self, rules: &[Rule], remote: &mut RemoteConnection, now: Instant) {
        if self.retry_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        for (number, rule) in (1..).zip(rules) {
            if self.refused.contains_key(&number) && !self.unanswered.contains(&number) {
                self.request(number, rule, remote, now);
            }
        }
    }

    pub(super) fn on_suback(&mut self, ack: SubAck, ends: &mut RelayEndpoints<'_>) {
        let (rules, now, retry_delay) = (&ends.config.incoming, ends.now, ends.config.backoff_max);
        let Some(number) = self.unanswered.take(&ack.id.get()) else { return };
        self.unanswered_since = None;
        self.copies.on_answer(now);
        let rule = &rules[usize::from(number) - 1];
        ack.reasons.iter().for_each(|reason| ends.warnings.on_grant(rule, reason.code()));
        self.refused.remove(&number);
        if let Some(reason) = ack.reasons.into_iter().find(|reason| reason.is_error()) {
            let (filter, reason) = (rule.filter(), describe(reason, ack.properties.reason_string));
            self.refused
                .insert(number, format!("the remote broker refuses the subscription to {filter}: {reason}"));
            self.retry_at.get_or_insert(now + retry_delay);
        }
    }

    /// Handles a PINGRESP. Requests that have been unanswered for `timeout` count as refused.
    pub(super) fn on_pong(&mut self, rules: &[Rule], timeout: Duration, now: Instant) {
        if self.unanswered.is_empty() || now < *self.unanswered_since.get_or_insert(now) + timeout {
            return;
        }
        for number in std::mem::take(&mut self.unanswered) {
            let filter = rules[usize::from(number) - 1].filter();
            self.refused
                .insert(number, format!("the remote broker does not answer the subscription to {filter}"));
        }
        (self.unanswered_since, self.retry_at) = (None, Some(now));
    }

    pub(super) fn awaits_suback(&self) -> bool {
        !self.unanswered.is_empty()
    }

    pub(super) fn are_answered(&self) -> bool {
        self.after_backlog.is_empty() && self.unanswered.is_empty()
    }

    pub(super) fn refusal(&self) -> Option<&String> {
        self.refused.values().next()
    }

    /// Each filter gets a packet of its own, because some brokers limit the filters of a SUBSCRIBE.
    fn request(&mut self, number: u16, rule: &Rule, remote: &mut RemoteConnection, now: Instant) {
        let mut filter = rule.subscription();
        if self.refetching.contains(&number) {
            filter.options.retain_handling = RetainHandling::Always;
        }
        if (self.always_fetches || self.refetching.contains(&number)) && rule.filter().share().is_none() {
            self.copies.expect(rule.filter(), now);
        }
        let id = PacketId::new(number).expect("rules are numbered from 1");
        remote.send(&Packet::Subscribe(Subscribe {
            id,
            properties: SubscribeProperties::default(),
            filters: vec![filter],
        }));
        self.unanswered.insert(number);
    }
}
