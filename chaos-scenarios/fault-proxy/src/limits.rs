//! Checks a client's messages against the limits in the CONNACK of one connection.

use crate::checks::{Check, Results};
use broker_core::codec::QoS;
use broker_core::codec::packet::{ConnAckProperties, Publish};
use std::collections::HashSet;
use std::num::NonZeroU16;

#[derive(Default)]
pub(crate) struct AnnouncedLimits {
    /// The history index of the CONNACK.
    connack: usize,
    pub(crate) announced: ConnAckProperties,
    /// Whether the client has evidently read the CONNACK. Until then, only aliases are judged.
    pub(crate) are_known: bool,
    /// A lower bound on the used send quota. Acknowledgements of resent PUBRELs can make it negative.
    quota_used: i64,
    aliases: HashSet<NonZeroU16>,
}

impl AnnouncedLimits {
    pub(crate) fn new(connack: usize, announced: ConnAckProperties) -> Self {
        AnnouncedLimits { connack, announced, ..AnnouncedLimits::default() }
    }

    /// Charges the PUBLISH with history index `index` to the send quota.
    pub(crate) fn acquire_quota(&mut self, index: usize, results: &mut Results) {
        self.quota_used += 1;
        let Some(max) = self.announced.receive_max else { return };
        let (used, max) = (self.quota_used, i64::from(max.get()));
        if self.are_known && used >= max {
            let violation =
                (used > max).then(|| format!("{used} messages were in flight with Receive Maximum {max}"));
            results.judge(Check::ReceiveMaximum, &[self.connack, index], violation);
        }
    }

    pub(crate) fn release_quota(&mut self) {
        self.quota_used -= 1;
    }

    /// Describes the limit that forbids `publish`, a packet of `bytes` bytes.
    pub(crate) fn exceeded_by(&self, publish: &Publish, bytes: usize) -> Option<String> {
        let ConnAckProperties { qos_max, retain_available, packet_bytes_max, .. } = self.announced;
        if let Some(max) = qos_max.filter(|max| publish.qos > *max) {
            Some(format!("QoS {} despite Maximum QoS {}", publish.qos as u8, max as u8))
        } else if publish.retain && retain_available == Some(false) {
            Some("RETAIN despite Retain Available 0".to_owned())
        } else {
            let max = packet_bytes_max.filter(|max| bytes > max.get() as usize)?;
            Some(format!("{bytes} bytes despite Maximum Packet Size {max}"))
        }
    }

    /// Judges the PUBLISH with history index `index`.
    pub(crate) fn check(&mut self, index: usize, publish: &Publish, bytes: usize, results: &mut Results) {
        self.check_alias(index, publish, results);
        let ConnAckProperties { qos_max, retain_available, packet_bytes_max, .. } = self.announced;
        // A size limit far above the client's packets is not exercised.
        let is_exercised = qos_max.is_some_and(|max| max < QoS::ExactlyOnce)
            || retain_available == Some(false)
            || packet_bytes_max.is_some_and(|max| bytes > max.get() as usize / 2);
        // The standard both demands and forbids a resend that exceeds a new limit.
        if is_exercised && self.are_known && !publish.dup {
            let violation = self.exceeded_by(publish, bytes).map(|excess| format!("a PUBLISH has {excess}"));
            results.judge(Check::BrokerLimits, &[self.connack, index], violation);
        }
    }

    fn check_alias(&mut self, index: usize, publish: &Publish, results: &mut Results) {
        let Some(alias) = publish.properties.topic_alias else { return };
        let max = self.announced.topic_alias_max.unwrap_or(0);
        if !publish.topic.is_empty() {
            self.aliases.insert(alias);
        }
        let violation = if alias.get() > max {
            Some(format!("alias {alias} exceeds Topic Alias Maximum {max}"))
        } else {
            (!self.aliases.contains(&alias))
                .then(|| format!("alias {alias} is not defined on this connection"))
        };
        results.judge(Check::TopicAlias, &[index], violation);
    }
}
