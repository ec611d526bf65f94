//! Chooses the node, the protocol version and the delay of the next connection attempt.
//!
//! A broker without MQTT 5.0 may close the connection without a reason, but so does a proxy whose broker is down. So
//! the recorder falls back only if the broker answers a probe, and then closes the next connection too.

use broker_core::codec::Version;
use std::time::Duration;

const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(3);
/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// After this many connections that were closed without CONNACK, the broker may lack MQTT 5.0.
const UNANSWERED_MAX: u32 = 3;

/// How a connection attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectOutcome {
    /// The node was unreachable, timed out, or refused the login.
    Failed,
    /// The node closed the connection without CONNACK, or sent something else.
    Unanswered,
    UnsupportedVersion,
    /// The broker has answered the probe.
    Probed,
    /// The connection was accepted, and lasted this long.
    Lasted(Duration),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    V5,
    /// An MQTT 3.1.1 connection without the recorder's session, which only tests whether the broker is up.
    Probe,
    V5AfterProbe,
    V3,
}

#[derive(Debug)]
pub(crate) struct FailoverState {
    node: usize,
    attempt: Attempt,
    failures: usize,
    unanswered: u32,
    supports_v5: bool,
}

impl FailoverState {
    /// `supports_v5` says that the broker has accepted MQTT 5.0 before.
    pub(crate) fn new(supports_v5: bool) -> Self {
        FailoverState { node: 0, attempt: Attempt::V5, failures: 0, unanswered: 0, supports_v5 }
    }

    /// The index of the node to try.
    pub(crate) fn node(&self, nodes: usize) -> usize {
        self.node % nodes
    }

    pub(crate) fn version(&self) -> Version {
        match self.attempt {
            Attempt::V5 | Attempt::V5AfterProbe => Version::V5,
            Attempt::Probe | Attempt::V3 => Version::V3,
        }
    }

    pub(crate) fn is_probing(&self) -> bool {
        self.attempt == Attempt::Probe
    }

    /// Moves on to the next attempt, and returns the delay before it. The delay doubles with each round.
    pub(crate) fn advance(&mut self, outcome: ConnectOutcome, nodes: usize) -> Duration {
        self.unanswered = if outcome == ConnectOutcome::Unanswered { self.unanswered + 1 } else { 0 };
        // An overloaded node or a proxy also closes connections, and MQTT 3.1.1 has no arrival times.
        let may_lack_v5 = !self.supports_v5 && self.unanswered >= UNANSWERED_MAX;
        let next = match (self.attempt, outcome) {
            (Attempt::V5 | Attempt::V5AfterProbe, ConnectOutcome::UnsupportedVersion)
            | (Attempt::V5AfterProbe, ConnectOutcome::Unanswered) => Some(Attempt::V3),
            (Attempt::V5, _) if may_lack_v5 => Some(Attempt::Probe),
            (Attempt::Probe, ConnectOutcome::Probed) => Some(Attempt::V5AfterProbe),
            _ => None,
        };
        if let Some(next) = next {
            self.attempt = next;
            return Duration::ZERO;
        }
        if let ConnectOutcome::Lasted(time) = outcome {
            self.supports_v5 = self.version() == Version::V5;
            if time >= STABLE_AFTER {
                self.failures = 0;
            }
        }
        (self.node, self.attempt) = ((self.node + 1) % nodes, Attempt::V5);
        self.failures += 1;
        (DELAY_MIN * (1 << (self.failures / nodes).min(8))).min(DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::{Attempt, ConnectOutcome, DELAY_MAX, DELAY_MIN, FailoverState, STABLE_AFTER, UNANSWERED_MAX};

    #[test]
    fn nodes_take_turns_and_only_a_stable_connection_resets_the_backoff() {
        let mut failover = FailoverState::new(false);
        for attempt in 0..30 {
            assert_eq!(failover.node(3), attempt % 3);
            failover.advance(ConnectOutcome::Failed, 3);
        }
        assert_eq!(failover.advance(ConnectOutcome::Lasted(DELAY_MIN), 3), DELAY_MAX);
        assert_eq!(failover.advance(ConnectOutcome::Lasted(STABLE_AFTER), 3), DELAY_MIN);
    }

    #[test]
    fn closed_connections_downgrade_only_an_unknown_broker_that_is_up() {
        use ConnectOutcome::{Probed, Unanswered};
        let attempt_after = |supports_v5, outcomes: &[ConnectOutcome]| {
            let mut failover = FailoverState::new(supports_v5);
            for outcome in [Unanswered; UNANSWERED_MAX as usize].iter().chain(outcomes) {
                failover.advance(*outcome, 1);
            }
            failover.attempt
        };
        assert_eq!(attempt_after(true, &[]), Attempt::V5);
        assert_eq!(attempt_after(false, &[]), Attempt::Probe);
        assert_eq!(attempt_after(false, &[Unanswered, Unanswered]), Attempt::Probe);
        assert_eq!(attempt_after(false, &[Probed]), Attempt::V5AfterProbe);
        assert_eq!(attempt_after(false, &[Probed, Unanswered]), Attempt::V3);
    }
}
