//! The facts about a message's origin that its gateway passes to its shard, from feature level 5 on.
//!
//! Like the [audience](super::audience), whose values they avoid, the marks are stored as the message's
//! Subscription Identifiers. A client can neither forge nor see them.
//!
//! | identifier | content |
//! |---|---|
//! | first | the flags below |
//! | second, if any | [`ResendReason::Echo`]'s `unconfirmed_s` |

use super::{Message, is_node};
use crate::base::time::Instant;
use crate::codec::packet::{PublishProperties, QoS};

const UPGRADED: u32 = 1 << 2;
const POSSIBLE_COPY: u32 = 1 << 3;
const COPY: u32 = 1 << 4;
const ECHO: u32 = 1 << 5;
const ORIGIN_TIME: u32 = 1 << 6;
/// The further identifiers are the [decision of a router](super::next_hops).
pub(super) const ROUTED: u32 = 1 << 7;
const REPEATS_FIRST: u32 = 1 << 8;
const REPEATS_LATER: u32 = 1 << 9;
const NO_REASON_CODE: u32 = 1 << 10;
const CLEAN_SUBSCRIBER: u32 = 1 << 11;
const NEVER_RESENT: u32 = 1 << 12;

/// The largest Subscription Identifier that a packet can carry.
const IDENTIFIER_MAX: u32 = (1 << 28) - 1;

/// Why a retained message from a bridge [counts as old](super::copy_detector).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResendReason {
    /// It may be a copy that was delayed or, if it is empty, a deletion that has lost its RETAIN flag. Only
    /// the activity records treat it as one.
    Possibly,
    /// It is a copy of the other broker's retained message.
    Copy,
    /// It is a copy on a topic that this site also forwards to the other broker.
    Echo {
        /// For how long this site's messages may not have reached the other broker. `None` if unknown.
        unconfirmed_s: Option<u32>,
    },
}

impl ResendReason {
    /// An echo from a broker that had this site's messages up to `confirmed_at`.
    pub(crate) fn echo(confirmed_at: Option<Instant>, now: Instant) -> Self {
        // Round up, so that a write just after that time counts as unconfirmed.
        let seconds = confirmed_at.map(|at| now.saturating_since(at).as_secs() + 1);
        ResendReason::Echo { unconfirmed_s: seconds.and_then(|seconds| seconds.try_into().ok()) }
    }

    pub(crate) fn of(properties: &PublishProperties) -> Option<Self> {
        let (flags, rest) = properties.subscription_ids.split_first()?;
        match () {
            () if flags & ECHO != 0 => Some(ResendReason::Echo { unconfirmed_s: rest.first().copied() }),
            () if flags & COPY != 0 => Some(ResendReason::Copy),
            () => (flags & POSSIBLE_COPY != 0).then_some(ResendReason::Possibly),
        }
    }

    /// Marks a message that has no marks yet.
    pub(crate) fn mark(self, properties: &mut PublishProperties) {
        properties.subscription_ids = match self {
            ResendReason::Possibly => vec![POSSIBLE_COPY],
            ResendReason::Copy => vec![COPY],
            ResendReason::Echo { unconfirmed_s: None } => vec![ECHO],
            ResendReason::Echo { unconfirmed_s: Some(seconds) } => {
                vec![ECHO, seconds.clamp(1, IDENTIFIER_MAX)]
            }
        };
    }
}

/// A retained message that has the payload of its predecessor, during a bridge's burst of copies. It is probably
/// the copy that follows the topic's backlog. Only recording subscriptions treat it as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepeatedRetained {
    /// It repeats the first message of its topic, which is itself marked as [`ResendReason`].
    OfFirst,
    OfLater,
}

impl RepeatedRetained {
    /// Marks a message that has no marks yet.
    pub(crate) fn mark(self, properties: &mut PublishProperties) {
        properties.subscription_ids = vec![match self {
            RepeatedRetained::OfFirst => REPEATS_FIRST,
            RepeatedRetained::OfLater => REPEATS_LATER,
        }];
    }
}

impl Message {
    /// Whether this message is marked as a [`RepeatedRetained`].
    pub(crate) fn is_repetition(&self) -> bool {
        self.has_flag(REPEATS_FIRST | REPEATS_LATER)
    }

    /// Whether a bridge has sent this message only as a copy of `current`, the retained message of its topic.
    pub(crate) fn duplicates(&self, current: &Message) -> bool {
        // A fetch has one copy. If the first message was not stored, it has already counted as that copy.
        let is_marked =
            self.has_flag(COPY | ECHO | REPEATS_LATER) || (self.has_flag(REPEATS_FIRST) && current.is_copy());
        is_marked && self.payload == current.payload
    }

    /// Whether a shard must treat this retained message as a copy of an old one.
    pub(crate) fn is_copy(&self) -> bool {
        self.has_flag(COPY | ECHO)
    }

    /// Whether the message was published with QoS 0, so that its publisher cannot learn of a refusal.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.has_flag(UPGRADED)
    }

    pub(crate) fn mark_upgraded(&mut self) {
        self.set_flag(UPGRADED);
    }

    /// Whether this retained message has the [arrival time of another site](super::origin_time).
    pub(crate) fn has_origin_time(&self) -> bool {
        self.has_flag(ORIGIN_TIME)
    }

    pub(crate) fn mark_origin_time(&mut self) {
        self.set_flag(ORIGIN_TIME);
    }

    /// Whether the acknowledgement of this retained message can tell its publisher of a refusal.
    pub(crate) fn gets_reason_code(&self) -> bool {
        self.qos > QoS::AtMostOnce && !is_node(&self.publisher) && !self.has_flag(UPGRADED | NO_REASON_CODE)
    }

    pub(crate) fn mark_no_reason_code(&mut self) {
        self.set_flag(NO_REASON_CODE);
    }

    /// Whether a clean session of a standalone node subscribed to the message. Its shard does not know these.
    pub(crate) fn has_clean_subscriber(&self) -> bool {
        self.has_flag(CLEAN_SUBSCRIBER)
    }

    pub(crate) fn mark_clean_subscriber(&mut self) {
        self.set_flag(CLEAN_SUBSCRIBER);
    }

    /// Whether the refusals of the publisher's connection are final, because its session ends with it.
    pub(crate) fn is_never_resent(&self) -> bool {
        self.has_flag(NEVER_RESENT)
    }

    pub(crate) fn mark_never_resent(&mut self) {
        self.set_flag(NEVER_RESENT);
    }

    pub(super) fn set_flag(&mut self, flag: u32) {
        match self.properties.subscription_ids.first_mut() {
            Some(flags) => *flags |= flag,
            None => self.properties.subscription_ids.push(flag),
        }
    }

    pub(super) fn has_flag(&self, mask: u32) -> bool {
        self.properties.subscription_ids.first().is_some_and(|flags| flags & mask != 0)
    }
}
