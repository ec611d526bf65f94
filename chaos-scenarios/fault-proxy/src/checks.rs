//! The catalogue of outcomes, protocol invariants and advice, and the results of one run.

use std::collections::HashMap;
use std::time::Duration;

/// An invariant or a piece of advice. `Debug` gives its name in reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Check {
    KeepWorking,
    KeepRate,
    RestoreStatus,
    UniqueClientId,
    PublishEveryReading,
    StoreEveryMessage,
    StoreOnce,
    WellFormed,
    ResendUnacknowledged,
    ResendInOrder,
    DupOnResend,
    NoPublishAfterRelease,
    UnusedIdentifier,
    AnswerEveryPacket,
    AnswerInOrder,
    KeepAlive,
    ReceiveMaximum,
    TopicAlias,
    BrokerLimits,
    Reconnect,
    BackOff,
    NoticeDeadConnection,
    Resubscribe,
    FollowRedirect,
    ProtectMessages,
    AwaitAcknowledgement,
}

pub(crate) struct CheckDescription {
    pub(crate) check: Check,
    /// The clauses in MQTT 3.1.1 and 5.0. Outcomes and advice have none. Some exist only in 5.0.
    pub(crate) clauses: [&'static str; 2],
    /// The precondition of a judged case.
    pub(crate) needs: &'static str,
    /// The remedy.
    pub(crate) change: &'static str,
}

const RESUMED: &str = "QoS 1 or 2 and a persistent session";

pub(crate) const CATALOGUE: [CheckDescription; 26] = [
    CheckDescription {
        check: Check::KeepWorking,
        clauses: ["", ""],
        needs: "a fault, and work that recurs",
        change: "catch network errors, retry for ever, and subscribe and publish after each reconnect",
    },
    CheckDescription {
        check: Check::KeepRate,
        clauses: ["", ""],
        needs: "periodic messages, and a recovery",
        change: "create clients, timers and threads once, and not for each connection",
    },
    CheckDescription {
        check: Check::RestoreStatus,
        clauses: ["", ""],
        needs: "a retained will on a topic that the client also publishes",
        change: "publish the retained status after every CONNACK",
    },
    CheckDescription {
        check: Check::UniqueClientId,
        clauses: ["", ""],
        needs: "an accepted connection",
        change: "give each connection its own identifier, and stop a client before replacing it",
    },
    CheckDescription {
        check: Check::PublishEveryReading,
        clauses: ["", ""],
        needs: "two readings with a counter, in `seq` or the field of --sequence; for a one-shot program, --restart",
        change: "use one counter and QoS 1, and keep each reading until it is acknowledged",
    },
    CheckDescription {
        check: Check::StoreEveryMessage,
        clauses: ["", ""],
        needs: "--stored",
        change: "use a fixed identifier, a persistent session and QoS 1; commit before acknowledging",
    },
    CheckDescription {
        check: Check::StoreOnce,
        clauses: ["", ""],
        needs: "--stored",
        change: "register the message handler once, and not after each connection; write each buffered row once",
    },
    CheckDescription {
        check: Check::WellFormed,
        clauses: ["sections 2 and 3", "sections 2 and 3"],
        needs: "a packet",
        change: "send CONNECT first, check each field and length, and write from one thread at a time",
    },
    CheckDescription {
        check: Check::ResendUnacknowledged,
        clauses: ["MQTT-4.4.0-1", "MQTT-4.4.0-1"],
        needs: RESUMED,
        change: "keep each message until PUBACK or PUBCOMP; resend it with its original identifier",
    },
    CheckDescription {
        check: Check::ResendInOrder,
        clauses: ["MQTT-4.6.0-1", "MQTT-4.6.0-1"],
        needs: "two resent messages on one connection",
        change: "keep unacknowledged messages in the order in which they were first sent",
    },
    CheckDescription {
        check: Check::DupOnResend,
        clauses: ["MQTT-3.3.1-1", "MQTT-3.3.1-1"],
        needs: RESUMED,
        change: "set DUP in every PUBLISH that was sent before",
    },
    CheckDescription {
        check: Check::NoPublishAfterRelease,
        clauses: ["MQTT-4.3.3-1", "MQTT-4.3.3-6"],
        needs: "QoS 2 and a persistent session",
        change: "after PUBREC, resend only PUBREL, however many connection attempts fail",
    },
    CheckDescription {
        check: Check::UnusedIdentifier,
        clauses: ["MQTT-2.3.1-2", "MQTT-2.2.1-3"],
        needs: "two messages in flight",
        change: "skip the identifiers of unacknowledged messages, also after a reconnect",
    },
    CheckDescription {
        check: Check::AnswerEveryPacket,
        clauses: ["MQTT-4.5.0-2, MQTT-4.3.3-1, -2", "MQTT-4.5.0-2, MQTT-4.3.3-4, -11"],
        needs: "QoS 2, or a subscription with QoS 1 and --deliver",
        change: "answer each PUBLISH, PUBREC and PUBREL, even a repeated one or one that shares a read",
    },
    CheckDescription {
        check: Check::AnswerInOrder,
        clauses: ["MQTT-4.6.0-2, -3", "MQTT-4.6.0-2, -3"],
        needs: "a subscription with QoS 1 or 2, and --deliver",
        change: "acknowledge all deliveries, in the order of their arrival",
    },
    CheckDescription {
        check: Check::KeepAlive,
        clauses: ["MQTT-3.1.2-23", "MQTT-3.1.2-20, -21"],
        needs: "a shorter keep-alive, or a longer --timeout",
        change: "send PINGREQ when idle, also during long work, and use the Server Keep Alive of CONNACK",
    },
    CheckDescription {
        check: Check::ReceiveMaximum,
        clauses: ["", "MQTT-3.3.4-7"],
        needs: "MQTT 5, and frequent messages with QoS 1 or 2",
        change: "limit the messages in flight to the Receive Maximum of each CONNACK",
    },
    CheckDescription {
        check: Check::TopicAlias,
        clauses: ["", "MQTT-3.3.2-9, section 3.3.4"],
        needs: "MQTT 5 and a topic alias",
        change: "forget all aliases at each reconnect, and obey the Topic Alias Maximum of each CONNACK",
    },
    CheckDescription {
        check: Check::BrokerLimits,
        clauses: ["", "MQTT-3.2.2-11, -14, -15"],
        needs: "MQTT 5, and frequent messages while a limit is announced",
        change: "obey Maximum QoS, Retain Available and Maximum Packet Size of each CONNACK",
    },
    CheckDescription {
        check: Check::Reconnect,
        clauses: ["", ""],
        needs: "a broken connection",
        change: "reconnect after every lost, refused or unanswered connection",
    },
    CheckDescription {
        check: Check::BackOff,
        clauses: ["", ""],
        needs: "three failed attempts in a row",
        change: "double the delay after each failed attempt, up to a limit, and add random jitter",
    },
    CheckDescription {
        check: Check::NoticeDeadConnection,
        clauses: ["", ""],
        needs: "a shorter keep-alive, or a longer --timeout",
        change: "set a keep-alive, send PINGREQ when nothing arrives, and reconnect without PINGRESP",
    },
    CheckDescription {
        check: Check::Resubscribe,
        clauses: ["", ""],
        needs: "a subscription and a lost session",
        change: "subscribe after every CONNACK, unless the session is present and has had its SUBACK",
    },
    CheckDescription {
        check: Check::FollowRedirect,
        clauses: ["", ""],
        needs: "MQTT 5 and a redirect",
        change: "connect to the Server Reference of CONNACK, or try the other nodes in turn",
    },
    CheckDescription {
        check: Check::ProtectMessages,
        clauses: ["", ""],
        needs: "a message or a subscription",
        change: "use QoS 1 or 2, a fixed client identifier, no clean start, and (5.0) a session expiry",
    },
    CheckDescription {
        check: Check::AwaitAcknowledgement,
        clauses: ["", ""],
        needs: "QoS 1 or 2, and a program that disconnects or exits",
        change: "wait for PUBACK or PUBCOMP, and exit with an error if it does not come",
    },
];

impl Check {
    pub(crate) fn entry(self) -> &'static CheckDescription {
        &CATALOGUE[self as usize]
    }

    /// Whether this invariant is about the client's work, and not about the protocol.
    pub(crate) fn is_outcome(self) -> bool {
        (self as usize) < Check::WellFormed as usize
    }

    pub(crate) fn is_invariant(self) -> bool {
        self.is_outcome() || !self.entry().clauses[1].is_empty()
    }
}

/// A violation, or an occasion for advice.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) message: String,
    /// The remedy.
    pub(crate) change: String,
    /// The history indexes of the records that prove the finding. The last one shows it.
    pub(crate) evidence: Vec<usize>,
}

/// The results of the checks in one run.
#[derive(Debug, Default)]
pub(crate) struct Results {
    /// The number of judged cases of each exercised check.
    pub(crate) cases: HashMap<Check, u64>,
    /// The first finding of each check.
    pub(crate) findings: HashMap<Check, Finding>,
    /// The longest time from a broken connection until the client's work had resumed.
    pub(crate) outage_max: Option<Duration>,
    /// A failed recovery assumes that the client would have worked for longer than this without faults.
    pub(crate) assumed_duration: Option<Duration>,
    /// The rows of a logger that repeat a message, for any reason.
    pub(crate) duplicate_rows: u64,
}

impl Results {
    pub(crate) fn pass(&mut self, check: Check) {
        *self.cases.entry(check).or_default() += 1;
    }

    pub(crate) fn fail(&mut self, check: Check, evidence: &[usize], message: String) {
        self.fail_with(check, evidence, message, check.entry().change);
    }

    /// Fails with a more specific remedy than the catalogue's.
    pub(crate) fn fail_with(&mut self, check: Check, evidence: &[usize], message: String, change: &str) {
        self.pass(check);
        self.findings.entry(check).or_insert_with(|| Finding {
            message,
            change: change.to_owned(),
            evidence: evidence.to_vec(),
        });
    }

    /// Counts a case, which fails if there is a message.
    pub(crate) fn judge(&mut self, check: Check, evidence: &[usize], violation: Option<String>) {
        match violation {
            Some(message) => self.fail(check, evidence, message),
            None => self.pass(check),
        }
    }

    /// Removes a finding, so that the run neither fails nor passes `check`.
    pub(crate) fn withdraw(&mut self, check: Check) {
        if self.findings.remove(&check).is_some() {
            self.cases.remove(&check);
        }
    }

    /// Whether the client does not work at all, if this is a run without faults.
    pub(crate) fn is_broken(&self) -> bool {
        [Check::KeepWorking, Check::KeepAlive, Check::UniqueClientId]
            .iter()
            .any(|it| self.findings.contains_key(it))
    }

    pub(crate) fn has_violation(&self) -> bool {
        self.findings.keys().any(|check| check.is_invariant())
    }
}
