//! The subscriptions of a bridge at the remote broker.

use super::config::Rule;
use super::remote::{RemoteConnection, describe};
use crate::base::time::{Duration, Instant};
use crate::codec::packet::{RetainHandling, SubAck, Subscribe, SubscribeProperties};
use crate::codec::{Packet, QoS, Version};
use crate::ids::PacketId;
use std::collections::{BTreeMap, BTreeSet};

/// The subscriptions of one connection that are not granted yet, by the numbers of their rules.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    are_requested: bool,
    unanswered: BTreeSet<u16>,
    refused: BTreeMap<u16, String>,
    pub(super) retry_at: Option<Instant>,
}

impl Subscriptions {
    /// Subscribes once per connection. Unless the subscriptions `are_known_to_exist`, Session Present proves
    /// nothing: an earlier connection may have ended before its SUBSCRIBE, or have had other rules.
    pub(super) fn request_all(
        &mut self,
        rules: &[Rule],
        are_known_to_exist: bool,
        remote: &mut RemoteConnection,
    ) {
        if std::mem::replace(&mut self.are_requested, true) {
            return;
        }
        // In MQTT 3, each SUBSCRIBE fetches the retained messages again.
        let may_skip = are_known_to_exist && remote.version == Version::V3;
        let needed = (1..).zip(rules).filter(|(_, rule)| !may_skip || rule.qos == QoS::AtMostOnce);
        needed.for_each(|(number, rule)| self.request(number, rule, remote));
    }

    /// Repeats the refused subscriptions, if that is due.
    pub(super) fn retry(&mut self, rules: &[Rule], remote: &mut RemoteConnection, now: Instant) {
        if self.retry_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        for (number, rule) in (1..).zip(rules) {
            if self.refused.contains_key(&number) && !self.unanswered.contains(&number) {
                self.request(number, rule, remote);
            }
        }
    }

    pub(super) fn on_suback(&mut self, ack: SubAck, rules: &[Rule], now: Instant, retry_delay: Duration) {
        let Some(number) = self.unanswered.take(&ack.id.get()) else { return };
        self.refused.remove(&number);
        if let Some(reason) = ack.reasons.into_iter().find(|reason| reason.is_error()) {
            let (filter, reason) =
                (rules[usize::from(number) - 1].filter(), describe(reason, ack.properties.reason_string));
            self.refused
                .insert(number, format!("the remote broker refuses the subscription to {filter}: {reason}"));
            self.retry_at.get_or_insert(now + retry_delay);
        }
    }

    pub(super) fn are_answered(&self) -> bool {
        self.are_requested && self.unanswered.is_empty()
    }

    pub(super) fn refusal(&self) -> Option<&String> {
        self.refused.values().next()
    }

    /// Each filter gets a packet of its own, because some brokers limit the filters of a SUBSCRIBE.
    fn request(&mut self, number: u16, rule: &Rule, remote: &mut RemoteConnection) {
        let mut filter = rule.subscription();
        if rule.qos == QoS::AtMostOnce {
            // The remote broker queues nothing for this rule, so retained messages may have been missed.
            filter.options.retain_handling = RetainHandling::Always;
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
