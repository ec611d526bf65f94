//! The ways in which a remote broker weakens the guarantees of a bridge that still forwards messages.

use super::config::{BridgeConfig, Rule};
use crate::base::time::{Duration, Instant};
use crate::codec::QoS;
use crate::codec::packet::ConnAck;
use crate::topic::TopicFilter;
use std::collections::BTreeMap;

/// How long the loss of the remote session is reported.
const SESSION_LOSS_PERIOD: Duration = Duration::from_secs(300);

/// The warnings about the remote broker. They never contain text that it sent.
#[derive(Debug, Default)]
pub(super) struct BridgeWarnings {
    /// The warnings that last as long as the connection.
    lasting: Vec<String>,
    /// The lower QoS granted to each filter. A later connection may not repeat the subscription.
    grants: BTreeMap<TopicFilter, u8>,
    session_lost_until: Option<Instant>,
}

impl BridgeWarnings {
    /// `had_session` tells whether the remote broker should have had the bridge's session.
    pub(super) fn on_connack(
        &mut self,
        config: &BridgeConfig,
        connack: &ConnAck,
        had_session: bool,
        now: Instant,
    ) {
        self.lasting.clear();
        let highest = |rules: &[Rule]| rules.iter().map(|rule| rule.qos).max().unwrap_or(QoS::AtMostOnce);
        let qos_max = connack.properties.qos_max.unwrap_or(QoS::ExactlyOnce);
        if qos_max < highest(&config.outgoing) {
            self.lasting.push(format!(
                "the remote broker supports only QoS {0}; set the bridge's `qos` to {0} to accept that",
                qos_max as u8
            ));
        }
        let needs_session = !config.clean_start
            && (highest(&config.incoming) > QoS::AtMostOnce
                || highest(&config.outgoing).min(qos_max) == QoS::ExactlyOnce);
        if let Some(seconds) = connack.properties.session_expiry_s
            && needs_session
            && seconds < config.session_expiry_s
        {
            self.lasting.push(format!(
                "the remote broker keeps the session for only {seconds} s, so a longer outage loses messages; \
                 set the bridge's `session_expiry_s` to {seconds} to accept that"
            ));
        }
        if needs_session && had_session && !connack.session_present {
            self.session_lost_until = Some(now + SESSION_LOSS_PERIOD);
        }
    }

    /// Records the reason code of a SUBACK.
    pub(super) fn on_grant(&mut self, rule: &Rule, code: u8) {
        if code < rule.qos as u8 {
            self.grants.insert(rule.filter().clone(), code);
        } else {
            self.grants.remove(rule.filter());
        }
    }

    pub(super) fn on_retain_cleared(&mut self) {
        let warning =
            "the remote broker retains no messages; set the bridge's `retain` to false to accept that";
        if !self.lasting.iter().any(|known| known == warning) {
            self.lasting.push(warning.to_owned());
        }
    }

    /// Ends the warnings that have lapsed.
    pub(super) fn expire(&mut self, now: Instant) {
        self.session_lost_until.take_if(|until| *until <= now);
    }

    pub(super) fn to_vec(&self) -> Vec<String> {
        let session_lost = "the remote broker had lost the session, and with it any messages of the outage; \
                            make it keep sessions, or set the bridge's `clean_start` to accept that";
        let grants = self.grants.iter().map(|(filter, qos)| {
            format!(
                "the remote broker grants only QoS {qos} for {filter}; set that filter's `qos` to {qos} to \
                 accept that"
            )
        });
        let session_lost = self.session_lost_until.map(|_| session_lost.to_owned());
        self.lasting.iter().cloned().chain(grants).chain(session_lost).collect()
    }
}
