//! Generates schedules that aim at the packets which the client used in a run without faults.

use crate::history::{Event, Record, Timeouts};
use crate::schedule::{Fault, FaultKind, Side, Step};
use broker_core::codec::{Packet, PacketType, QoS};
use sans_io_sim::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The ways to break a connection, repeated by their weight.
const BREAKS: [FaultKind; 8] = [
    FaultKind::CutBefore,
    FaultKind::CutBefore,
    FaultKind::CutBefore,
    FaultKind::CutAfter,
    FaultKind::CutAfter,
    FaultKind::CutAfter,
    FaultKind::CutWithin,
    FaultKind::HalfOpen,
];

/// The ways in which a connection attempt can fail.
const FAILED_ATTEMPTS: [Fault; 7] = [
    Fault::new(FaultKind::Refuse, Step::CONNECT),
    Fault::new(FaultKind::Ignore, Step::CONNECT),
    Fault::new(FaultKind::Redirect, Step::CONNECT),
    Fault::new(FaultKind::CutBefore, Step::CONNECT),
    Fault::new(FaultKind::CutAfter, Step::CONNECT),
    Fault::new(FaultKind::CutBefore, Step::CONNACK),
    Fault::new(FaultKind::CutAfter, Step::CONNACK),
];

/// The faults that need an unbroken connection to show their effect. They end a schedule.
const FINAL_KINDS: [FaultKind; 5] =
    [FaultKind::Split, FaultKind::ReceiveMaximum, FaultKind::Merge, FaultKind::KeepAlive, FaultKind::Delay];

/// The traffic of a client without faults.
#[derive(Debug, Default)]
pub(crate) struct TrafficProfile {
    /// The number of packets of each step.
    counts: BTreeMap<Step, u64>,
    /// The highest protocol level.
    pub(crate) level: u8,
    /// The longest keep-alive.
    pub(crate) keep_alive: Duration,
    /// The limits that a message would have exceeded.
    message_limits: BTreeSet<FaultKind>,
    /// The limits that a will would have exceeded. A broker with such a limit refuses the CONNECT.
    will_limits: BTreeSet<FaultKind>,
}

impl TrafficProfile {
    pub(crate) fn of(history: &[Record]) -> Self {
        let mut profile = TrafficProfile::default();
        for record in history {
            if let Event::Sent { by, packet, level, .. } = &record.event {
                *profile.counts.entry(Step(*by, packet.packet_type())).or_default() += 1;
                profile.level = profile.level.max(*level);
                match packet {
                    Packet::Publish(publish) if *by == Side::Client => {
                        let alias = publish.properties.topic_alias.map(|_| FaultKind::TopicAliasMaximum);
                        profile
                            .message_limits
                            .extend(exceeded_limits(publish.qos, publish.retain).chain(alias));
                        profile.message_limits.insert(FaultKind::MaximumPacketSize);
                    }
                    Packet::Connect(connect) => {
                        profile.keep_alive =
                            profile.keep_alive.max(Duration::from_secs(connect.keep_alive_s.into()));
                        if let Some(will) = &connect.will {
                            profile.will_limits.extend(exceeded_limits(will.qos, will.retain));
                        }
                    }
                    _ => {}
                }
            }
        }
        // Several subscriptions at the start do not recur, so a fault that waited for more would never begin.
        let connections = profile.counts.get(&Step::CONNECT).copied().unwrap_or(1);
        for step in [Step(Side::Client, PacketType::Subscribe), Step(Side::Broker, PacketType::SubAck)] {
            profile.counts.entry(step).and_modify(|count| *count = connections.min(*count));
        }
        profile
    }

    /// One schedule for each limit that affects the client's messages. The limits are not combined, because
    /// a client that obeys one of them may publish nothing.
    pub(crate) fn limit_schedules(&self) -> Vec<Vec<Fault>> {
        let kinds = self.message_limits.difference(&self.will_limits).filter(|_| self.level == 5);
        kinds.map(|kind| vec![Fault::new(*kind, Step::CONNACK)]).collect()
    }

    /// Aims no fault at pings for which a run would not wait.
    pub(crate) fn omit_late_pings(&mut self, timing: Timeouts) {
        if self.keep_alive >= timing.timeout + timing.patience {
            self.counts.retain(|step, _| !matches!(step.1, PacketType::PingReq | PacketType::PingResp));
        }
    }

    /// A schedule with one fault of `kind`, which begins once the client is at work.
    pub(crate) fn single_fault(&self, kind: FaultKind) -> Vec<Fault> {
        let suback = Step(Side::Broker, PacketType::SubAck);
        vec![match self.steps(3).into_iter().find(|step| step.1 == PacketType::Publish) {
            Some(at) => Fault { kind, at, nth: 3 },
            None if self.counts.contains_key(&suback) => Fault::new(kind, suback),
            None => Fault::new(kind, Step::CONNACK),
        }]
    }

    /// Schedules that kill a logger at a delivery and at its acknowledgement. The later kills hit the backlog
    /// of the earlier ones, when a logger has the most unstored messages.
    pub(crate) fn kill_schedules(&self) -> Vec<Vec<Fault>> {
        let steps = [Step(Side::Client, PacketType::PubAck), Step(Side::Broker, PacketType::Publish)];
        let kills = |at| [5, 3, 1, 7].map(|nth| Fault { kind: FaultKind::Kill, at, nth }).to_vec();
        steps.into_iter().filter(|step| self.counts.contains_key(step)).map(kills).collect()
    }

    /// The steps that occurred at least `times` times, without those that begin and end a connection.
    fn steps(&self, times: u64) -> Vec<Step> {
        let is_target = |step: &Step| !matches!(step.1, PacketType::Connect | PacketType::Disconnect);
        self.counts
            .iter()
            .filter(|(_, count)| **count >= times)
            .map(|(step, _)| *step)
            .filter(is_target)
            .collect()
    }

    /// The schedule of `seed`: one or two broken connections, each followed by up to three failed attempts
    /// to reconnect. The first break and the final fault rotate, so that consecutive seeds cover them all.
    pub(crate) fn schedule(&self, seed: u64, may_lose_session: bool) -> Vec<Fault> {
        let mut rng = Rng::from_seed(seed).fork("client schedule");
        let rotate = |len: usize| (seed % len as u64) as usize;
        let is_possible = |kind: FaultKind| self.level == 5 || !kind.needs_version_5();
        let (all, recurring) = (self.steps(1), self.steps(2));
        let from_broker: Vec<Step> =
            recurring.iter().copied().filter(|step| step.0 == Side::Broker).collect();
        let failures: Vec<Fault> = FAILED_ATTEMPTS.into_iter().filter(|it| is_possible(it.kind)).collect();

        let mut targets = vec![if all.is_empty() { Step::CONNACK } else { all[rotate(all.len())] }];
        if !recurring.is_empty() && rng.chance(2, 3) {
            targets.push(*rng.pick(&recurring));
        }
        let mut schedule = Vec::new();
        for (index, at) in targets.iter().copied().enumerate() {
            let mut fault = Fault::new(*rng.pick(&BREAKS), at);
            if recurring.contains(&at) {
                fault.nth = rng.between(1, 4) as u16;
                // While the broker's packets are delayed, several messages get in flight.
                if !from_broker.is_empty() && rng.chance(1, 2) {
                    schedule.push(Fault::new(FaultKind::Delay, *rng.pick(&from_broker)));
                }
            }
            schedule.push(fault);
            for _ in 0..*rng.pick(&[0, 0, 0, 1, 1, 1, 1, 3]) {
                schedule.push(*rng.pick(&failures));
            }
            // Only a connection that stays up shows whether the client subscribes again.
            let is_due = index + 1 == targets.len() && seed % 7 == 1;
            if (rng.chance(1, 8) || is_due) && may_lose_session {
                schedule.push(Fault::new(FaultKind::LoseSession, Step::CONNECT));
            }
        }
        let kinds: Vec<FaultKind> = FINAL_KINDS.into_iter().filter(|kind| is_possible(*kind)).collect();
        let kind = kinds[rotate(kinds.len())];
        let steps = [&from_broker[..], &[Step::CONNACK]].concat();
        schedule.push(Fault::new(kind, kind.fixed_step().unwrap_or(*rng.pick(&steps))));
        schedule
    }
}

/// The faults whose limits forbid a message with `qos` and `retain`.
fn exceeded_limits(qos: QoS, retain: bool) -> impl Iterator<Item = FaultKind> {
    (qos > QoS::AtMostOnce)
        .then_some(FaultKind::MaximumQos)
        .into_iter()
        .chain(retain.then_some(FaultKind::RetainUnavailable))
}
