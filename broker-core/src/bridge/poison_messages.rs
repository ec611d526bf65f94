//! Identifies a message that makes the remote broker close the connection, or that it never acknowledges.
//!
//! MQTT 3 has no other way to refuse a message, but a bad network and an overloaded broker look the same.
//! So a message is rejected only after an experiment:
//!
//! 1. Two connections end while the same message is unacknowledged. Messages now go one at a time.
//! 2. Each connection first stays idle, for longer than the last one survived its message. A connection that
//!    ends while it is idle proves the network at fault, and ends the experiment.
//! 3. A connection that ends on a message is a *strike* against that message.
//! 4. After enough strikes, a later message goes first as a *control*. If the remote broker accepts the
//!    control, and then ends the same connection on the suspect, the strikes are counted once more.
//!
//! Without an accepted control the suspect stays queued, because the remote broker may refuse all messages.

use crate::base::time::{Duration, Instant};
use crate::codec::packet::Publish;
use crate::ids::PacketId;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The number of connections that must end on a message (strikes) before it is rejected, both before and
/// after the remote broker accepts another message. False suspicions raise the number temporarily.
const STRIKES_MIN: u32 = 4;
const STRIKES_MAX: u32 = 15;

/// The number of consecutive connections that end on a message, after which reconnects back off again.
const FAST_RETRIES_MAX: u32 = 20;

/// A missing acknowledgement counts as this many closed connections (strikes) against a message. It is
/// stronger evidence, because the connection still works.
const STRIKES_PER_STALL: u32 = 4;

/// How long a false suspicion raises the number of failures required to reject a message, and how long a
/// topic's rejections are remembered.
const CAUTION_PERIOD: Duration = Duration::from_secs(600);

/// A connection idles before it sends a suspected message. Each failure of that message lengthens the idle
/// time by this step, up to five steps.
const IDLE_STEP: Duration = Duration::from_millis(200);

/// Maximum number of messages that are sent one at a time, if none of them ends the connection.
const TRIALS_MAX: usize = 20;

/// The time after which a later message of similar size may overtake a suspected message on the same topic.
const ORDER_PERIOD: Duration = Duration::from_secs(20);

/// How long messages on a topic with repeated rejections are dead-lettered without being sent. For an equal
/// period afterwards, one failed attempt suffices to reject a message.
const QUARANTINE_PERIOD: Duration = Duration::from_secs(60);
const REJECTED_TOPICS_MAX: usize = 1_000;

/// Tracks which outgoing messages are suspected of making the remote broker close the connection. The state
/// survives reconnects, but not a restart.
#[derive(Debug, Default)]
pub(super) struct PoisonMessageTracker {
    /// The messages that were unacknowledged when the last connection ended.
    last_unacknowledged: BTreeSet<PacketId>,
    trials_left: usize,
    suspects: BTreeMap<PacketId, SuspectMessage>,
    rejected_topics: BTreeMap<ByteString, RejectedTopic>,
    /// The failures (strikes) required for a rejection beyond [`STRIKES_MIN`], and when that increase ends.
    extra_strikes: Option<(u32, Instant)>,
    strikes_since_acceptance: u32,
    /// The time from sending the last suspected message until its connection ended.
    last_time_to_close: Duration,
    /// Until when the connection stays idle, to rule out a network fault before a message is tested. `None`
    /// while no message waits to be tested.
    idle_until: Option<Instant>,
    /// Whether the remote broker has accepted the last message on the current connection.
    is_control_accepted: bool,
}

#[derive(Debug)]
struct SuspectMessage {
    topic: ByteString,
    bytes: usize,
    strikes: u32,
    first_strike_at: Instant,
    last_strike_at: Instant,
    /// Whether this message has ended a connection right after another message was accepted on it.
    is_confirmed: bool,
    is_rejected: bool,
    /// Whether a later retained message on the same topic has overtaken this message.
    is_superseded: bool,
}

/// The messages rejected on one topic, since the remote broker last accepted one of at least their size.
#[derive(Debug)]
struct RejectedTopic {
    rejections: u32,
    /// The size of the smallest rejected payload.
    bytes: usize,
    last_at: Instant,
}

/// The decision of [`PoisonMessageTracker::next`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum IsolationStep {
    /// Send the waiting message with this index.
    Send(usize),
    /// Send nothing until then, not even QoS 0.
    IdleUntil(Instant),
    /// Only suspected messages are waiting. The next retry is due at this time.
    RetryAt(Instant),
}

impl PoisonMessageTracker {
    /// Whether messages are sent one at a time, to find the one that the remote broker does not accept.
    pub(super) fn is_active(&self) -> bool {
        self.trials_left > 0 || !self.suspects.is_empty()
    }

    /// Whether a message is being tested. QoS 0 messages must not be sent then, because one of them could end
    /// the connection instead.
    pub(super) fn is_in_trial(&self) -> bool {
        self.is_active() && self.idle_until.is_some()
    }

    /// Whether the next connection should skip the backoff.
    pub(super) fn is_collecting_strikes(&self) -> bool {
        !self.suspects.is_empty() && self.strikes_since_acceptance <= FAST_RETRIES_MAX
    }

    /// The topic of a message that has failed repeatedly.
    pub(super) fn suspected_topic(&self) -> Option<&ByteString> {
        self.suspects
            .values()
            .find(|suspect| suspect.strikes > 1 || suspect.is_confirmed)
            .map(|suspect| &suspect.topic)
    }

    pub(super) fn on_connected(&mut self) {
        (self.idle_until, self.is_control_accepted) = (None, false);
    }

    /// Whether `publish` must be dead-lettered without being sent again.
    pub(super) fn take_rejection(&mut self, id: PacketId, publish: &Publish, now: Instant) -> bool {
        if let Some(suspect) = self.suspects.get(&id) {
            let is_same = suspect.topic == publish.topic && suspect.bytes == publish.payload.len();
            if is_same && !suspect.is_rejected {
                return false;
            }
            self.suspects.remove(&id);
            if is_same {
                return true;
            }
        }
        self.repeated_rejection(publish, now).is_some_and(|topic| now < topic.last_at + QUARANTINE_PERIOD)
    }

    /// Ends the quarantine of a topic, because an operator has resent one of its messages.
    pub(super) fn forget_rejections(&mut self, topic: &ByteString) {
        self.rejected_topics.remove(topic);
    }

    /// Whether `publish` must lose its RETAIN flag, so that it does not replace a newer value.
    pub(super) fn is_superseded(&self, publish: &Publish) -> bool {
        self.suspect(publish).is_some_and(|suspect| suspect.is_superseded)
    }

    /// Chooses among the `waiting` messages, which must not be empty. No message may be in flight.
    pub(super) fn next(
        &mut self,
        waiting: &VecDeque<Publish>,
        retry_delay: Duration,
        now: Instant,
    ) -> IsolationStep {
        let index = match self.choose(waiting, retry_delay, now) {
            IsolationStep::Send(index) => index,
            wait => {
                (self.idle_until, self.is_control_accepted) = (None, false);
                return wait;
            }
        };
        let strikes = self.suspect(&waiting[index]).map_or(0, |suspect| suspect.strikes);
        let idle = (IDLE_STEP * (1 + strikes.min(4))).max(self.last_time_to_close * 3);
        match *self.idle_until.get_or_insert(now + idle) {
            until if now < until => IsolationStep::IdleUntil(until),
            _ => IsolationStep::Send(index),
        }
    }

    /// Whether a suspected message has failed so often that a later message, possibly beyond those `waiting`,
    /// must be sent to test whether the remote broker accepts any.
    pub(super) fn needs_more_messages(&self, waiting: &VecDeque<Publish>, now: Instant) -> bool {
        let first = waiting.iter().find_map(|publish| self.suspect(publish));
        first.is_some_and(|suspect| suspect.strikes >= self.required_strikes(now))
    }

    /// Records that no message waits or is in flight.
    pub(super) fn on_drained(&mut self) {
        if self.idle_until.take().is_some() {
            self.trials_left = 0;
        }
    }

    /// Records that the remote broker has acknowledged a message, or has refused it with a reason.
    pub(super) fn on_answered(&mut self, id: PacketId, publish: &Publish, now: Instant) {
        self.last_unacknowledged.remove(&id);
        self.trials_left = self.trials_left.saturating_sub(1);
        (self.strikes_since_acceptance, self.is_control_accepted) = (0, true);
        let innocent = self.suspects.remove(&id);
        // A topic's messages first fail in queue order, so this time shows which ones were overtaken.
        let struck_at = innocent.as_ref().map_or(now, |innocent| innocent.first_strike_at);
        for suspect in self.suspects.values_mut().filter(|suspect| suspect.topic == publish.topic) {
            suspect.is_superseded |= publish.retain && suspect.first_strike_at < struck_at;
        }
        if let Some(innocent) = innocent {
            let required = self.required_strikes(now).saturating_add(innocent.strikes).min(STRIKES_MAX);
            self.extra_strikes = Some((required - STRIKES_MIN, now + CAUTION_PERIOD));
        }
        if self.rejected_topics.get(&publish.topic).is_some_and(|topic| publish.payload.len() >= topic.bytes)
        {
            self.rejected_topics.remove(&publish.topic);
        }
    }

    /// Forgets the suspected messages that are no longer queued.
    pub(super) fn retain_suspects(&mut self, is_queued: impl Fn(PacketId) -> bool) {
        self.suspects.retain(|id, _| is_queued(*id));
    }

    /// Records that the remote broker may have ended the connection because of a message. `sent` holds the
    /// unacknowledged messages, each with the time at which it was sent.
    pub(super) fn on_closed(&mut self, sent: &[(&Publish, Instant)], is_stall: bool, now: Instant) {
        match sent {
            _ if !self.is_active() => {
                let ids: BTreeSet<PacketId> = sent.iter().filter_map(|(publish, _)| publish.id).collect();
                if is_stall || !ids.is_disjoint(&self.last_unacknowledged) {
                    (self.trials_left, self.last_time_to_close) = (ids.len().min(TRIALS_MAX), Duration::ZERO);
                }
                self.last_unacknowledged = ids;
            }
            [(publish, _)] if is_stall => self.strike(publish, STRIKES_PER_STALL, now),
            [(publish, sent_at)] => {
                self.last_time_to_close = now.saturating_since(*sent_at);
                self.strike(publish, 1, now);
            }
            _ => self.on_network_failure(),
        }
    }

    /// Records that a connection has ended for a reason other than a message, which clears all suspicions
    /// except those that have already led to a rejection.
    pub(super) fn on_network_failure(&mut self) {
        self.suspects.retain(|_, suspect| suspect.is_rejected);
        self.last_unacknowledged.clear();
        self.trials_left = 0;
    }

    fn strike(&mut self, publish: &Publish, strikes: u32, now: Instant) {
        let Some(id) = publish.id else { return };
        let required = self.required_strikes(now);
        let is_repeated = self.repeated_rejection(publish, now).is_some();
        let bytes = publish.payload.len();
        let suspect = self.suspects.entry(id).or_insert_with(|| SuspectMessage {
            // Copy the topic, because a slice would keep the whole packet buffer alive.
            topic: ByteString::from(&*publish.topic),
            bytes,
            strikes: 0,
            first_strike_at: now,
            last_strike_at: now,
            is_confirmed: false,
            is_rejected: false,
            is_superseded: false,
        });
        if self.is_control_accepted && !suspect.is_confirmed && suspect.strikes >= required {
            // Restart the count: the earlier failures may be due to an outage that has just ended.
            (suspect.is_confirmed, suspect.strikes) = (true, 0);
        }
        (suspect.strikes, suspect.last_strike_at) = (suspect.strikes.saturating_add(strikes), now);
        suspect.is_rejected = is_repeated || (suspect.is_confirmed && suspect.strikes >= required);
        self.strikes_since_acceptance = self.strikes_since_acceptance.saturating_add(1);
        if suspect.is_rejected {
            self.rejected_topics.retain(|_, topic| now < topic.last_at + CAUTION_PERIOD);
            if self.rejected_topics.len() >= REJECTED_TOPICS_MAX {
                self.rejected_topics.pop_first();
            }
            let first = RejectedTopic { rejections: 0, bytes, last_at: now };
            let topic = self.rejected_topics.entry(suspect.topic.clone()).or_insert(first);
            (topic.rejections, topic.bytes, topic.last_at) =
                (topic.rejections.saturating_add(1), topic.bytes.min(bytes), now);
        }
    }

    /// Chooses the next message to try, regardless of the idle time.
    fn choose(&self, waiting: &VecDeque<Publish>, retry_delay: Duration, now: Instant) -> IsolationStep {
        let required = self.required_strikes(now);
        let last_strike_at = self.suspects.values().map(|suspect| suspect.last_strike_at).max();
        // The first suspected message of each topic, and the topics on which an untried message follows it.
        let (mut heads, mut blocked) = (Vec::<(usize, &SuspectMessage)>::new(), BTreeSet::new());
        // Messages that may overtake a suspected one on their topic, each with the time of its last failure.
        let mut controls = Vec::new();
        for (index, publish) in waiting.iter().enumerate() {
            let head = heads.iter().map(|(_, head)| *head).find(|head| head.topic == publish.topic);
            match (self.suspect(publish), head) {
                (None, None) => return IsolationStep::Send(index),
                (Some(suspect), None) if self.is_control_accepted || suspect.strikes < required => {
                    return IsolationStep::Send(index);
                }
                (Some(suspect), None) => heads.push((index, suspect)),
                // Only the message that failed last may be overtaken, so that an outage is unlikely to end
                // between its failure and the next message.
                (_, Some(head)) if Some(head.last_strike_at) != last_strike_at => {}
                (Some(suspect), Some(_)) => controls.push((Some(suspect.last_strike_at), index)),
                // Only suspected messages are overtaken, so that the topic's other messages stay in order.
                (None, Some(head)) => {
                    if blocked.insert(&head.topic) && head.yields_to(publish, now) {
                        controls.push((None, index));
                    }
                }
            }
        }
        let oldest_head = heads.iter().min_by_key(|(_, head)| head.last_strike_at);
        match (controls.into_iter().min(), last_strike_at) {
            (Some((_, index)), _) => IsolationStep::Send(index),
            (None, Some(at)) if now < at + retry_delay => IsolationStep::RetryAt(at + retry_delay),
            _ => IsolationStep::Send(oldest_head.map_or(0, |(index, _)| *index)),
        }
    }

    fn suspect(&self, publish: &Publish) -> Option<&SuspectMessage> {
        self.suspects.get(&publish.id?)
    }

    fn required_strikes(&self, now: Instant) -> u32 {
        STRIKES_MIN + self.extra_strikes.filter(|(_, until)| now < *until).map_or(0, |(strikes, _)| strikes)
    }

    /// The record of the topic, if the remote broker has recently twice rejected a message like `publish`.
    fn repeated_rejection(&self, publish: &Publish, now: Instant) -> Option<&RejectedTopic> {
        let topic = self.rejected_topics.get(&publish.topic)?;
        (topic.rejections >= 2
            && publish.payload.len() >= topic.bytes
            && now < topic.last_at + QUARANTINE_PERIOD * 2)
            .then_some(topic)
    }
}

impl SuspectMessage {
    /// Whether `later`, on the same topic, may overtake this suspected message to test the remote broker. If
    /// this message is accepted after all, the two arrive out of order.
    fn yields_to(&self, later: &Publish, now: Instant) -> bool {
        later.payload.len() < self.bytes / 2 || now >= self.first_strike_at + ORDER_PERIOD
    }
}
