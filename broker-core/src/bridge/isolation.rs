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

/// The strikes before and after a control, unless earlier suspects have proved innocent.
const STRIKES_MIN: u32 = 4;
const STRIKES_MAX: u32 = 15;

/// The number of failed trials in a row after which the backoff applies again.
const FAST_RETRIES_MAX: u32 = 20;

/// The strikes for a missing acknowledgement. It is stronger evidence, because the connection still works.
const STRIKES_PER_STALL: u32 = 4;

/// How long an innocent suspect raises the required strikes, and a rejection counts against its topic.
const CAUTION_PERIOD: Duration = Duration::from_secs(600);

/// The idle time grows by this step with each strike, up to five steps.
const IDLE_STEP: Duration = Duration::from_millis(200);

/// The number of messages that go one at a time, if none of them is struck.
const TRIALS_MAX: usize = 20;

/// The time after which a later message of similar size may overtake a suspect on the same topic.
const ORDER_PERIOD: Duration = Duration::from_secs(20);

/// How long a topic with repeated rejections is not tried again. For as long afterwards, one strike suffices.
const QUARANTINE_PERIOD: Duration = Duration::from_secs(60);
const REJECTED_TOPICS_MAX: usize = 1_000;

/// The evidence about a bridge's outgoing messages. It outlives the connections, but not the process.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// The messages that were unacknowledged when the last connection ended.
    last_unacknowledged: BTreeSet<PacketId>,
    trials_left: usize,
    suspects: BTreeMap<PacketId, Suspect>,
    rejected_topics: BTreeMap<ByteString, RejectedTopic>,
    /// The strikes that are required in addition to [`STRIKES_MIN`], and the time at which they lapse.
    extra_strikes: Option<(u32, Instant)>,
    strikes_since_acceptance: u32,
    /// The time from the last struck message to the end of its connection.
    last_time_to_close: Duration,
    /// The end of the current connection's idle time. `None` while no message waits for its trial.
    idle_until: Option<Instant>,
    /// Whether the remote broker has accepted the last message on the current connection.
    is_control_accepted: bool,
}

#[derive(Debug)]
struct Suspect {
    topic: ByteString,
    bytes: usize,
    strikes: u32,
    first_strike_at: Instant,
    last_strike_at: Instant,
    /// Whether a strike has directly followed an accepted control.
    is_confirmed: bool,
    is_rejected: bool,
    /// Whether a later retained message on the topic has overtaken the suspect.
    is_superseded: bool,
}

/// The rejections on a topic since the remote broker last accepted such a message.
#[derive(Debug)]
struct RejectedTopic {
    rejections: u32,
    /// The smallest rejected payload.
    bytes: usize,
    last_at: Instant,
}

/// The decision of [`Isolation::next`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Send the waiting message with this index.
    Send(usize),
    /// Send nothing until then, not even QoS 0.
    IdleUntil(Instant),
    /// Only suspects wait, and the first is retried then.
    RetryAt(Instant),
}

impl Isolation {
    /// Whether messages go one at a time.
    pub(super) fn is_active(&self) -> bool {
        self.trials_left > 0 || !self.suspects.is_empty()
    }

    /// Whether a QoS 0 message would spoil a trial, because it could end the connection itself.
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

    /// Whether `publish` must be dead-lettered without a further trial.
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
    pub(super) fn next(&mut self, waiting: &VecDeque<Publish>, retry_delay: Duration, now: Instant) -> Next {
        let index = match self.choose(waiting, retry_delay, now) {
            Next::Send(index) => index,
            wait => {
                (self.idle_until, self.is_control_accepted) = (None, false);
                return wait;
            }
        };
        let strikes = self.suspect(&waiting[index]).map_or(0, |suspect| suspect.strikes);
        let idle = (IDLE_STEP * (1 + strikes.min(4))).max(self.last_time_to_close * 3);
        match *self.idle_until.get_or_insert(now + idle) {
            until if now < until => Next::IdleUntil(until),
            _ => Next::Send(index),
        }
    }

    /// Whether the suspects need a control from beyond the `waiting` messages.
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
        // The messages of a topic get their first strikes in the order of the queue.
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

    /// Forgets the suspects that have left the queue in another way.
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

    /// Records that a connection has ended for a reason other than a message, which voids the strikes.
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
        let suspect = self.suspects.entry(id).or_insert_with(|| Suspect {
            // The copy keeps the payload's buffer from staying allocated.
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
            // The strikes so far may come from an outage that has just ended.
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
    fn choose(&self, waiting: &VecDeque<Publish>, retry_delay: Duration, now: Instant) -> Next {
        let required = self.required_strikes(now);
        let last_strike_at = self.suspects.values().map(|suspect| suspect.last_strike_at).max();
        // The first suspect of each topic, and the topics on which an untried message waits behind one.
        let (mut heads, mut blocked) = (Vec::<(usize, &Suspect)>::new(), BTreeSet::new());
        // The possible controls on the topic of a suspect, each with the time of its last strike.
        let mut controls = Vec::new();
        for (index, publish) in waiting.iter().enumerate() {
            let head = heads.iter().map(|(_, head)| *head).find(|head| head.topic == publish.topic);
            match (self.suspect(publish), head) {
                (None, None) => return Next::Send(index),
                (Some(suspect), None) if self.is_control_accepted || suspect.strikes < required => {
                    return Next::Send(index);
                }
                (Some(suspect), None) => heads.push((index, suspect)),
                // Overtaking directly after a strike makes it unlikely that an outage ends in between.
                (_, Some(head)) if Some(head.last_strike_at) != last_strike_at => {}
                (Some(suspect), Some(_)) => controls.push((Some(suspect.last_strike_at), index)),
                // A control overtakes only suspects, so that the other messages of a topic stay in order.
                (None, Some(head)) => {
                    if blocked.insert(&head.topic) && head.yields_to(publish, now) {
                        controls.push((None, index));
                    }
                }
            }
        }
        let oldest_head = heads.iter().min_by_key(|(_, head)| head.last_strike_at);
        match (controls.into_iter().min(), last_strike_at) {
            (Some((_, index)), _) => Next::Send(index),
            (None, Some(at)) if now < at + retry_delay => Next::RetryAt(at + retry_delay),
            _ => Next::Send(oldest_head.map_or(0, |(index, _)| *index)),
        }
    }

    fn suspect(&self, publish: &Publish) -> Option<&Suspect> {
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

impl Suspect {
    /// Whether `later`, on the same topic, may be the control. If the suspect then proves innocent, the two
    /// have swapped places.
    fn yields_to(&self, later: &Publish, now: Instant) -> bool {
        later.payload.len() < self.bytes / 2 || now >= self.first_strike_at + ORDER_PERIOD
    }
}
