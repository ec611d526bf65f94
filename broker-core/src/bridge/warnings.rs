//! The ways in which a remote broker weakens the guarantees of a bridge that still forwards messages.

use super::config::{BridgeConfig, Rule};
use crate::base::time::{Duration, Instant};
use crate::codec::QoS;
use crate::codec::packet::ConnAck;

/// How long the loss of the remote session is reported.
const SESSION_LOSS_PERIOD: Duration = Duration::from_secs(300);

/// The warnings about one connection. They quote no text of the remote broker.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    lasting: Vec<String>,
    session_lost_until: Option<Instant>,
}

impl Warnings {
    /// `had_session` tells whether the remote broker should have had the bridge's session.
    pub(super) fn new(config: &BridgeConfig, connack: &ConnAck, had_session: bool, now: Instant) -> Self {
        let mut warnings = Warnings::default();
        let highest = |rules: &[Rule]| rules.iter().map(|rule| rule.qos).max().unwrap_or(QoS::AtMostOnce);
        let qos_max = connack.properties.qos_max.unwrap_or(QoS::ExactlyOnce);
        if qos_max < highest(&config.outgoing) {
            warnings.add(format!(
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
            warnings.add(format!(
                "the remote broker keeps the session for only {seconds} s, so a longer outage loses messages; \
                 set the bridge's `session_expiry_s` to {seconds} to accept that"
            ));
        }
        if needs_session && had_session && !connack.session_present {
            warnings.session_lost_until = Some(now + SESSION_LOSS_PERIOD);
        }
        warnings
    }

    pub(super) fn on_lower_grant(&mut self, rule: &Rule, granted: u8) {
        self.add(format!(
            "the remote broker grants only QoS {granted} for {}; set that filter's `qos` to {granted} to accept that",
            rule.filter()
        ));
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
        self.lasting.iter().cloned().chain(self.session_lost_until.map(|_| session_lost.to_owned())).collect()
    }

    fn add(&mut self, warning: String) {
        if !self.lasting.contains(&warning) {
            self.lasting.push(warning);
        }
    }
}
