//! Checks that each refused CONNECT, and each connection that the broker closes, has a cause that matches its
//! reason code.

use super::conditions::FaultIndex;
use super::exchanges::{self, ConnectionExchanges, RequestExchange};
use super::full_queues;
use super::occupancy;
use super::period::Period;
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::checkers::messages::UnstablePeriods;
use crate::model::availability::LEASE;
use crate::model::{Conn, ConnectionClose, RecordIndex, garbled_at};
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::membership::ShardMap;
use broker_core::time::{Duration, Instant};
use broker_core::{Availability, TopicName};
use sim::history::{ClosedBy, Connect, EventKind, Packet, QoS, Version};
use sim::scenario::{Architecture, FaultKind};

/// A single node closes connections after its log has made no progress for this long.
const LOG_STALL: Duration = Duration::from_secs(10);

/// A Maximum Packet Size below this value may be too small for a CONNACK or a SUBACK.
const RESPONSE_BYTES_MAX: u32 = 64;

/// A node that is out of memory disconnects a client only if it buffers at least this many bytes for that
/// client.
const SHED_BYTES_MIN: u64 = 64 << 10;

/// An upper bound on the memory of a buffered message that is not encoded yet, beside its topic and payload.
const HELD_MESSAGE_BYTES: u64 = 256;

/// A reason code, the cause that it requires, and the test for that cause.
type ReasonCodeRule = (u8, &'static str, fn(&ConnectionEnd<'_, '_, '_>) -> bool);

/// The error reason codes of CONNACK, each with the cause that justifies it.
const REFUSALS: [ReasonCodeRule; 9] = [
    (0x85, "an invalid client identifier or keep alive", |end| end.has_invalid_identity()),
    (0x87, "an unauthorized will topic, another user's session, or an AUTH timeout", |end| {
        end.has_denied_will() || end.has_foreign_session() || end.has_late_auth()
    }),
    (0x88, "a lost quorum, a stalled disk, a fenced node or constant takeovers", |end| end.cannot_attach()),
    (0x89, "a CONNECT that timed out during a fault, or a new session under memory pressure", |end| {
        end.has_timed_out()
            || end.is_overtaken_throughout()
            || (end.cx.is_short_of_memory(end.conn.node, end.period) && end.may_need_new_session())
    }),
    (0x8B, "a node that is shutting down", |end| end.cx.is_stopping(end.conn.node, end.decision())),
    (0x90, "a will topic beyond the topic limits, or with a forbidden character", |end| {
        end.connect.will.as_ref().is_some_and(|will| end.cx.refuses_topic(end.conn, &will.topic))
    }),
    (0x95, "a packet beyond a Maximum Packet Size", |end| end.exceeds_packet_size()),
    (0x97, "a full disk, or as many connections or sessions as the limit", |end| {
        end.cx.may_refuse_for_space(end.conn.node, end.period)
            || occupancy::connections_are_full(end.cx, end.conn, end.period)
            || occupancy::sessions_are_full(end.cx, end.conn, end.period)
            || end.exceeds_early_bytes()
    }),
    (0x9C, "a node that is being drained", |end| end.may_be_drained()),
];

/// The reason codes that MQTT 3.1.1 reports as Server Unavailable.
const UNAVAILABLE_IN_V311: [u8; 5] = [0x88, 0x89, 0x8B, 0x97, 0x9C];

/// The reason codes of the broker's DISCONNECT, each with the cause that justifies it.
const DISCONNECTS: [ReasonCodeRule; 11] = [
    (0x8E, "another CONNECT with the client identifier", |end| end.has_rival()),
    (0x82, "a protocol violation by the client", |end| end.has_violated_protocol()),
    (0x83, "a partition under a policy that refuses requests", |end| {
        refuses_in_partition(end.cx, end.period)
    }),
    (0x89, "a lost quorum, a stalled disk, or a publish queued behind a refused publish", |end| {
        end.may_lose_lease() || end.has_stalled_log() || end.must_resend()
    }),
    (0x8B, "a node that is shutting down", |end| end.cx.is_stopping(end.conn.node, end.decision())),
    (0x8D, "a client that was silent for 1.5 times its keep alive", |end| end.was_silent()),
    (0x90, "a publish beyond the topic limits, or with a forbidden character", |end| {
        end.exchanges
            .unanswered_publishes()
            .any(|(_, publish)| end.cx.refuses_topic(end.conn, &publish.topic))
    }),
    (0x93, "more publishes in flight than Receive Maximum", |end| {
        let receive_max = end.cx.limit(|limits| limits.receive_max);
        end.conn.is_v5() && end.exchanges.in_flight_max as u64 > receive_max
    }),
    (0x95, "a packet beyond a Maximum Packet Size", |end| end.exceeds_packet_size()),
    (
        0x97,
        "an MQTT 3.1.1 publish that cannot be stored, or a large backlog at a node without memory",
        |end| end.has_unrefusable_publish() || end.may_be_shed(),
    ),
    (0x9C, "a node that is being drained", |end| end.may_be_drained()),
];

/// The first CONNACK with an error reason code that nothing in the run justifies.
pub(super) fn first_unjustified_refusal(cx: &FaultIndex<'_, '_>) -> Option<Violation> {
    cx.model.conns.values().find_map(|conn| {
        let (index, _, connack) = conn.connack.filter(|(_, _, connack)| connack.reason != 0)?;
        let (end, code) = (ConnectionEnd::new(cx, conn, index)?, connack.reason);
        let is_summary = code == 0x88 && !conn.is_v5();
        let mut rules = REFUSALS.iter().filter(|rule| match is_summary {
            true => UNAVAILABLE_IN_V311.contains(&rule.0) && end.may_have_code(rule.0),
            false => rule.0 == code,
        });
        let is_justified = rules.any(|(_, _, holds)| holds(&end));
        (!is_justified)
            .then(|| end.violation(&format!("was refused with 0x{code:02X}"), &missing(&REFUSALS, code)))
    })
}

/// The first connection that the broker closed although nothing in the run justifies that.
pub(super) fn first_unjustified_close(cx: &FaultIndex<'_, '_>) -> Option<Violation> {
    let conns = cx.model.conns.values().filter(|conn| conn.connack.is_none() || conn.accepted().is_some());
    conns.filter(|conn| conn.left.is_none()).find_map(|conn| {
        if let Some((index, disconnect)) = conn.dismissed {
            let (end, code) = (ConnectionEnd::new(cx, conn, index)?, disconnect.reason);
            let is_justified = DISCONNECTS.iter().any(|(known, _, holds)| *known == code && holds(&end))
                || cx.model.faults.may_close(conn, cx.model.at(index), Some(code));
            return (!is_justified).then(|| {
                end.violation(&format!("was disconnected with 0x{code:02X}"), &missing(&DISCONNECTS, code))
            });
        }
        let (index, at, by) = conn.closed?;
        // The simulator knows of a close even if the client has not seen it.
        let is_by_node = match cx.model.faults.socket(conn) {
            Some(socket) => socket.closed_at.is_some_and(|closed_at| closed_at <= at),
            None => by != ClosedBy::Client,
        };
        let index = is_by_node.then_some(index)?;
        let end = ConnectionEnd::new(cx, conn, index)?;
        let refusals = REFUSALS.iter().filter(|_| conn.connack.is_none());
        let is_justified = (!cx.is_simulated && end.may_be_interrupted())
            || cx.model.faults.may_close(conn, at, None)
            || DISCONNECTS
                .iter()
                .chain(refusals)
                .any(|(code, _, holds)| end.may_have_code(*code) && holds(&end));
        let why = match end.report {
            Some(ConnectionClose { code, .. }) => {
                format!("and its node reported 0x{code:02X}, {}", missing(&DISCONNECTS, code))
            }
            None => {
                "but no fault, takeover, limit, timeout or protocol violation explains the close".to_owned()
            }
        };
        (!is_justified).then(|| end.violation("was closed without a reason code", &why))
    })
}

fn missing(rules: &[ReasonCodeRule], code: u8) -> String {
    match rules.iter().find(|(known, ..)| *known == code) {
        Some((_, cause, _)) => format!("which requires {cause}; the history shows none that justifies it"),
        None => "for which no cause is known".to_owned(),
    }
}

/// Whether the nodes refuse requests during a partition, and may have been partitioned in `period`.
pub(super) fn refuses_in_partition(cx: &FaultIndex<'_, '_>, period: Period) -> bool {
    let Architecture::Federated(federation) = cx.model.scenario.architecture else { return false };
    let policy = federation.partition_policy;
    [policy.register, policy.publish, policy.subscribe, policy.unsubscribe].contains(&Availability::Refuse)
        && cx.is_disrupted(period)
}

/// The end of a connection that the broker refused or closed.
struct ConnectionEnd<'c, 'm, 'a> {
    cx: &'c FaultIndex<'m, 'a>,
    conn: &'m Conn<'a>,
    connect: &'a Connect,
    exchanges: ConnectionExchanges<'a>,
    /// The history record in which the client observed the refusal or the close.
    index: RecordIndex,
    /// The period in which the cause must have held. It ends with the broker's decision.
    period: Period,
    /// The node's own report of the refusal or the close.
    report: Option<ConnectionClose>,
}

impl<'c, 'm, 'a> ConnectionEnd<'c, 'm, 'a> {
    /// `None` if the client sent no CONNECT, or sent malformed bytes. Both justify any refusal or close.
    fn new(cx: &'c FaultIndex<'m, 'a>, conn: &'m Conn<'a>, index: RecordIndex) -> Option<Self> {
        let (_, _, connect) = conn.connect?;
        if !is_judged!(cx.model, "connections", garbled_at(cx.model, conn).is_some() => "the client sent garbage")
        {
            return None;
        }
        let (faults, seen_at) = (&cx.model.faults, cx.model.at(index));
        let report = faults.reported_close(conn.id).filter(|report| report.at <= seen_at);
        let period = match report.map(|report| report.at).or_else(|| faults.socket(conn)?.closed_at) {
            Some(decided_at) => Period::ending(decided_at.min(seen_at), cx.transit),
            None => estimate_decision(cx, conn, seen_at),
        };
        Some(ConnectionEnd {
            cx,
            conn,
            connect,
            exchanges: ConnectionExchanges::of(cx.model, conn),
            index,
            period,
            report,
        })
    }

    /// Whether the broker can have had this reason code, given that the client has not seen the code.
    fn may_have_code(&self, code: u8) -> bool {
        self.report.is_none_or(|report| report.code == code)
    }

    /// The moment of the broker's decision, or else the period in which it can lie.
    fn decision(&self) -> Period {
        self.report.map_or(self.period, |report| Period::new(report.at, report.at))
    }

    fn violation(&self, observed: &str, expected: &str) -> Violation {
        let (conn, client_id) = (self.conn, self.conn.client_id().unwrap_or_default());
        let what =
            format!("connection {} of '{client_id}' at node {} {observed}, {expected}", conn.id, conn.node);
        Violation::at(self.cx.model, self.index, what).after(conn.connect.map(|(index, ..)| index))
    }

    fn lifetime(&self) -> Period {
        Period::new(self.conn.opened_at, self.period.until)
    }

    /// The period in which the broker can have closed the connection, extended back to the client's oldest
    /// unacknowledged QoS 1 or 2 publish.
    fn since_request(&self) -> Period {
        let mut requests =
            self.exchanges.unanswered_publishes().filter(|(_, publish)| publish.qos != QoS::AtMostOnce);
        let from = requests.next().map_or(self.period.from, |(index, _)| self.cx.model.at(index));
        Period::new(from.min(self.period.from), self.period.until)
    }

    fn has_unanswered_publish(&self) -> bool {
        self.exchanges.unanswered_publishes().any(|(_, publish)| publish.qos != QoS::AtMostOnce)
    }

    /// Whether the network or a crash can have ended the connection.
    fn may_be_interrupted(&self) -> bool {
        let (cx, conn, faults) = (self.cx, self.conn, &self.cx.model.faults);
        let lifetime = self.lifetime().since(cx.transit);
        let has_started =
            faults.ups.iter().any(|(index, node)| *node == conn.node && cx.model.at(*index) <= lifetime.from);
        let is_reset = cx.has_fault(lifetime, |kind| {
            matches!(
                kind,
                FaultKind::Reset { .. } | FaultKind::HalfOpen { .. } | FaultKind::ClientCrash { .. }
            ) && kind.client() == Some(conn.client)
        });
        is_reset
            || (!has_started && conn.connack.is_none())
            || !faults.is_up_throughout(conn.node, lifetime.from, lifetime.until + cx.transit)
    }

    /// Whether another CONNECT with the client identifier can have taken effect after this one.
    fn has_rival(&self) -> bool {
        let cx = self.cx;
        // Federated nodes that cannot reach each other find out about each other's sessions only later.
        let stability = cx.is_federated().then(|| UnstablePeriods::new(cx.model));
        let was_partitioned = |other: &Conn<'_>| {
            other.node != self.conn.node
                && stability.as_ref().is_some_and(|it| !it.holds(other.opened_at, self.period.until))
        };
        let others = cx.model.rivals(self.conn);
        let has_arrived = |other: &&Conn<'_>| match cx.model.faults.socket(other) {
            Some(socket) => socket.first_read_at().is_some_and(|at| at <= self.period.until),
            None => other.opened < self.index,
        };
        others.filter(has_arrived).any(|other| {
            let decided_at = match other.connack {
                // A CONNECT that timed out, or that a draining node redirected, may still cause a takeover:
                // its request to the session's shard may be in transit.
                Some((_, at, _)) if !other.put_off => Some(at),
                _ => cx.requests_end_at(other),
            };
            let is_in_time = !self.has_outlived(other)
                && decided_at.is_none_or(|at| {
                    at + cx.transit * u32::from(!cx.is_simulated) >= self.conn.opened_at
                        && cx.takeover_ends_at(self.conn, at).is_none_or(|end| self.period.from <= end)
                });
            was_partitioned(other) || (is_in_time && !self.has_ended_without_leader(other))
        })
    }

    /// Whether this connection's request for the session certainly came after that of `other`, which its node
    /// had closed before. Either both took the same link, or a new leader was elected in between. A leader
    /// ignores the requests of earlier terms.
    fn has_outlived(&self, other: &Conn<'_>) -> bool {
        let (cx, model, conn) = (self.cx, self.cx.model, self.conn);
        let closed_at = other.removed_at(&model.faults).filter(|at| *at < conn.opened_at);
        let (Some(closed_at), Some(shard), Some(availability)) =
            (closed_at, cx.session_shard(conn), model.availability())
        else {
            return false;
        };
        let mut terms = availability.shards.get(usize::from(shard.0)).into_iter().flat_map(|it| &it.terms);
        other.node == conn.node
            || terms.any(|term| closed_at + cx.transit < term.from && term.from < conn.opened_at)
    }

    /// Whether the CONNECT of `other` never reached the session's shard, and so cannot have caused a
    /// takeover. That holds if its node had no link to the shard's leader, and closed `other` before this
    /// connection was opened.
    fn has_ended_without_leader(&self, other: &Conn<'_>) -> bool {
        let (cx, model) = (self.cx, self.cx.model);
        let (Architecture::Ownership { shards, .. }, Some(client_id)) =
            (model.scenario.architecture, other.client_id())
        else {
            return false;
        };
        if !cx.is_simulated || other.opened > self.conn.opened || other.accepted().is_some() {
            return false;
        }
        let session_shard = ShardMap::new(shards).session_shard(client_id);
        let mut known = None;
        for (index, record) in model.history.records[..self.conn.opened].iter().enumerate() {
            if index >= other.opened && known.is_some() {
                return false;
            }
            match &record.kind {
                EventKind::Broker { node, event } if *node == other.node => match event {
                    Event::LeaderKnown { shard, leader, .. } if *shard == session_shard => {
                        known = Some(*leader);
                    }
                    Event::Disconnected { conn, .. } if *conn == other.id => return true,
                    _ => {}
                },
                EventKind::PeerDown { node, peer } if *node == other.node && known == Some(*peer) => {
                    known = None;
                }
                EventKind::NodeDown { node, .. } if *node == other.node => known = None,
                _ => {}
            }
        }
        false
    }

    fn has_violated_protocol(&self) -> bool {
        let exchanges = &self.exchanges;
        let lacks_connect =
            self.cx.model.faults.socket(self.conn).is_some_and(|it| it.first_read_at().is_none());
        exchanges.has_misplaced_packet
            || (lacks_connect && self.has_timed_out())
            || !exchanges.unsolicited.is_empty()
            || exchanges.unanswered_filters().any(|filter| exchanges::parse_filter(filter).is_none())
            || exchanges
                .unanswered_publishes()
                .any(|(_, publish)| TopicName::parse(publish.topic.clone()).is_err())
    }

    fn has_invalid_identity(&self) -> bool {
        let (cx, connect) = (self.cx, self.connect);
        let mut keep_alive_limits =
            cx.model.scenario.topology.nodes.iter().map(|node| node.limits.keep_alive_max_s);
        let exceeds_keep_alive =
            keep_alive_limits.any(|max| max > 0 && !(1..=max).contains(&connect.keep_alive_s));
        let needs_identifier = connect.client_id.is_empty() && !connect.clean_start;
        connect.client_id.len() as u64 > cx.limit(|limits| limits.client_id_bytes_max)
            || cx.model.refuses_client_id(self.conn)
            || (connect.version == Version::V311 && (exceeds_keep_alive || needs_identifier))
    }

    fn has_denied_will(&self) -> bool {
        let will = self.connect.will.as_ref();
        will.is_some_and(|will| self.cx.denies_publish(self.conn.client, &will.topic, self.lifetime()))
    }

    /// Whether the session may exist and belong to another user.
    fn has_foreign_session(&self) -> bool {
        let (scenario, own) = (self.cx.model.scenario, self.conn.client);
        self.cx.model.rivals(self.conn).any(|other| {
            other.client != own
                && (scenario.is_stranger(own) || scenario.is_stranger(other.client))
                && occupancy::may_hold_session(self.cx, other, self.lifetime())
        })
    }

    /// False if the CONNECT asks to resume a session that evidently existed before and after it. In a
    /// federation, that session may have been out of the node's reach.
    fn may_need_new_session(&self) -> bool {
        let (model, lifetime) = (self.cx.model, self.lifetime());
        let spans_connect = |pair: &[ConnId]| {
            model.conns[&pair[0]].accepted().is_some_and(|index| model.at(index) < lifetime.from)
                && model.conns[&pair[1]].opened_at > lifetime.until
        };
        let mut lifetimes =
            model.lifetimes.iter().filter(|session| Some(session.client_id) == self.conn.client_id());
        self.connect.clean_start
            || self.cx.is_federated()
            // An unanswered CONNECT may have created the session again.
            || model.rivals(self.conn).any(|other| other.unanswered())
            || !lifetimes.any(|session| session.conns.windows(2).any(spans_connect))
    }

    fn connect_timeout(&self) -> Duration {
        Duration::from_millis(self.cx.limit(|limits| limits.connect_timeout_ms))
    }

    fn has_outlasted_connect_timeout(&self) -> bool {
        self.lifetime().length() + self.cx.drift() >= self.connect_timeout()
    }

    /// Whether the handshake took longer than the connect timeout, and a fault explains that.
    fn has_timed_out(&self) -> bool {
        let (cx, lifetime, timeout) = (self.cx, self.lifetime(), self.connect_timeout());
        let must_be_served = || timeout >= LEASE && cx.is_in_majority(self.conn.node, lifetime.since(LEASE));
        self.has_outlasted_connect_timeout()
            && (timeout <= cx.transit
                || (cx.is_disrupted(lifetime) && !must_be_served())
                || cx.delayed_since(self.conn, lifetime).is_some())
    }

    /// Whether the handshake timed out while the broker waited for the client's AUTH. A client does not send that on
    /// a connection that it has abandoned.
    fn has_late_auth(&self) -> bool {
        let authenticates = |kind: &FaultKind| *kind == FaultKind::EnhancedAuth { client: self.conn.client };
        let is_abandoned =
            self.conn.kept_until < self.decision().until && self.has_outlasted_connect_timeout();
        self.cx.has_fault(self.lifetime(), authenticates) && (is_abandoned || self.has_timed_out())
    }

    /// Whether a publish could not be stored, and the client's protocol has no negative
    /// acknowledgement.
    fn has_unrefusable_publish(&self) -> bool {
        let (cx, node, period) = (self.cx, self.conn.node, self.since_request());
        !self.conn.is_v5()
            && self.has_unanswered_publish()
            && (cx.lacks_disk_space_for(node, period)
                || cx.is_out_of_memory(node, period)
                || self
                    .exchanges
                    .unanswered_publishes()
                    .any(|(_, it)| full_queues::may_refuse(cx, it, period)))
    }

    /// Whether the node was out of memory, and may have buffered enough bytes for the client to disconnect it
    /// for that reason.
    fn may_be_shed(&self) -> bool {
        let backlog = || {
            let load = self.cx.backlogs().of(self.conn.client_id()?, self.period)?;
            let unread =
                self.exchanges.unanswered_publishes().map(|(_, publish)| exchanges::packet_bytes(publish));
            Some(load.wire_bytes() + load.messages * HELD_MESSAGE_BYTES + unread.sum::<u64>())
        };
        self.cx.is_out_of_memory(self.conn.node, self.period)
            && backlog().is_none_or(|bytes| bytes >= SHED_BYTES_MIN)
    }

    /// Whether the node may have lost its lease with a shard that this connection needs. That closes all
    /// of the node's connections with a session in that shard.
    fn may_lose_lease(&self) -> bool {
        let (cx, conn, decision) = (self.cx, self.conn, self.decision());
        let is_open_later = |other: &Conn<'_>| {
            other.alive_at > decision.until
                || other.pinged_at(cx.model.history).is_some_and(|at| at > decision.until)
                || (cx.model.faults.reported_close(other.id).is_none()
                    && cx
                        .model
                        .lifetimes
                        .iter()
                        .any(|lifetime| lifetime.at_rest && lifetime.conns.last() == Some(&other.id)))
        };
        let survivors = cx.model.conns.values().filter(|other| {
            other.node == conn.node
                && other.accepted().is_some_and(|index| cx.model.at(index) < decision.from)
                && is_open_later(other)
        });
        let kept: Vec<_> = survivors.filter_map(|other| cx.session_shard(other)).collect();
        let only = cx.session_shard(conn).filter(|_| conn.put_off);
        let was_reported = |shard| {
            self.report.is_none_or(|report| {
                let later = cx.model.history.records[cx.model.index_at(report.at)..].iter();
                later.take_while(|record| record.at == report.at).any(|record| {
                    matches!(record.kind, EventKind::Broker { node, event: Event::LeaseLost { shard: lost } }
                        if (node, lost) == (conn.node, shard))
                })
            })
        };
        cx.may_lose_lease(
            conn.node,
            |shard| only.is_none_or(|only| only == shard) && !kept.contains(&shard) && was_reported(shard),
            self.period,
        )
    }

    /// A node's health never justifies a redirect, but can refute it.
    fn may_be_drained(&self) -> bool {
        let (model, node) = (self.cx.model, self.conn.node);
        let was_serving = self.report.is_some_and(|report| {
            let records = model.history.records.iter().take_while(|record| record.at <= report.at);
            let samples = records.filter_map(|record| match &record.kind {
                EventKind::Health(health) if health.node == node => Some((record.at, health)),
                _ => None,
            });
            // A sample shows the end of a turn, and a drain can end within the turn that redirects.
            samples.last().is_some_and(|(at, health)| {
                at < report.at && health.closed.is_none() && health.members.contains(&node)
            })
        });
        !was_serving && self.cx.is_draining(node, self.period)
    }

    fn cannot_attach(&self) -> bool {
        let (cx, node) = (self.cx, self.conn.node);
        self.has_timed_out()
            || self.may_lose_lease()
            || (cx.model.faults.is_cluster() && cx.has_lost_data(node, self.period.until))
            || refuses_in_partition(cx, self.lifetime())
            || (cx.is_federated() && self.has_rival())
            || self.is_overtaken_throughout()
    }

    /// Whether the handshake timed out while other connections took the session at least once a second.
    fn is_overtaken_throughout(&self) -> bool {
        let (model, lifetime) = (self.cx.model, self.lifetime());
        // A client ignores the CONNACK of a connection that it has abandoned, so the nodes' reports count too.
        let reported = model.history.records.iter().filter_map(|record| match &record.kind {
            EventKind::Broker { event: Event::Connected { client_id, .. }, .. } => {
                (Some(&**client_id) == self.conn.client_id()).then_some(record.at)
            }
            _ => None,
        });
        let seen = model.namesakes(self.conn).filter_map(|other| Some(model.at(other.accepted()?)));
        let accepted = seen.chain(reported);
        let mut times = Vec::from_iter(accepted.filter(|at| (lifetime.from..=lifetime.until).contains(at)));
        times.extend([lifetime.from, lifetime.until]);
        times.sort_unstable();
        self.has_outlasted_connect_timeout()
            && times.len() > 2
            && times.windows(2).all(|pair| pair[1] <= pair[0] + Duration::from_secs(1))
    }

    /// Whether the write-ahead log of an unreplicated node can have stalled for so long that the node closes
    /// its client connections.
    fn has_stalled_log(&self) -> bool {
        let (cx, node, period) = (self.cx, self.conn.node, self.period);
        let stall = period.since(LOG_STALL + cx.drift());
        let is_slow = |kind: &FaultKind| {
            matches!(kind, FaultKind::SlowSync { .. } | FaultKind::Pause { .. }) && kind.node() == Some(node)
        };
        (!cx.model.scenario.has_leaders() || cx.model.scenario.bridge_count() > 0)
            && period.until.saturating_since(Instant::ZERO) + cx.drift() >= LOG_STALL
            && (cx.has_fault(stall, is_slow) || cx.lacks_disk_space(node, period))
    }

    /// Whether the broker may have closed the connection to keep publishes in order: an unacknowledged
    /// publish would otherwise overtake a refused one that the client may resend.
    fn must_resend(&self) -> bool {
        let (cx, list) = (self.cx, &self.exchanges.list);
        // A client ignores responses once it has opened another connection, and a reset discards them.
        let may_miss_responses = self.conn.kept_until < cx.model.at(self.index)
            || self.conn.closed.is_some_and(|(.., by)| by != ClosedBy::Broker && cx.is_simulated);
        let blocks_all_topics = cx.is_out_of_memory(self.conn.node, self.lifetime());
        let may_be_refused = |exchange: &RequestExchange<'_>| {
            let period = Period::new(cx.model.at(exchange.sent), self.period.until);
            let is_hidden = exchange.response.is_none()
                && exchange.publish().is_some_and(|publish| publish.qos != QoS::AtMostOnce)
                && may_miss_responses;
            exchange.is_refused()
                || (is_hidden
                    && (cx.lacks_disk_space_for(self.conn.node, period)
                        || cx.is_out_of_memory(self.conn.node, period)
                        || exchange.publish().is_some_and(|it| full_queues::may_refuse(cx, it, period))
                        || refuses_in_partition(cx, period)))
        };
        list.iter().enumerate().any(|(index, exchange)| {
            let Some(refused) = exchange.publish() else { return false };
            // A full queue's refusal holds for the whole connection, and its answer may still have been pending.
            let meets_full_queue = (exchange.is_refused() || exchange.response.is_none())
                && self.conn.expiry_s().1 > 0
                && full_queues::may_refuse(
                    cx,
                    refused,
                    Period::new(cx.model.at(exchange.sent), self.period.until),
                );
            if !meets_full_queue && !may_be_refused(exchange) {
                return false;
            }
            // A client that reuses the packet identifier has received the refusal.
            let later = list[index + 1..].iter().filter_map(|later| Some((later.publish()?, later.response)));
            later.take_while(|(publish, _)| meets_full_queue || publish.id != refused.id).any(
                |(publish, response)| {
                    response.is_none()
                        && publish.qos != QoS::AtMostOnce
                        && (blocks_all_topics || publish.topic == refused.topic)
                },
            )
        })
    }

    /// Whether the broker can have received nothing for 1.5 times the keep alive.
    fn was_silent(&self) -> bool {
        let (cx, conn) = (self.cx, self.conn);
        let granted = match conn.connack {
            Some((_, _, connack)) => connack.keep_alive_s,
            // No CONNACK arrived, so derive the Server Keep Alive from the node's limit.
            None => {
                let node = cx.model.scenario.topology.nodes.iter().find(|spec| spec.node == conn.node);
                let max = node.map(|spec| spec.limits.keep_alive_max_s);
                max.filter(|max| *max > 0 && !(1..=*max).contains(&self.connect.keep_alive_s))
            }
        };
        let timeout = Duration::from_millis(1_500 * u64::from(granted.unwrap_or(self.connect.keep_alive_s)));
        let slack = cx.transit + cx.drift();
        if timeout.is_zero() || Period::new(conn.alive_at, self.period.until).length() + slack < timeout {
            return false;
        }
        let sent = cx.model.sent_on(conn).map(|(index, _)| cx.model.at(index));
        let times: Vec<Instant> =
            sent.filter(|at| *at < self.period.until).chain([self.period.until]).collect();
        let mut silences = times.windows(2).map(|pair| Period::new(pair[0], pair[1]));
        let may_be_silent = silences
            .any(|silence| silence.length() + slack >= timeout && silence.overlaps(self.period.since(slack)))
            || cx.delayed_since(conn, self.period.since(timeout)).is_some();
        let read_at = cx.model.faults.socket(conn).and_then(|it| it.last_read_before(self.period.until));
        let has_read = read_at.is_some_and(|at| at + timeout > self.period.until + cx.drift());
        (may_be_silent && !has_read)
            // The broker does not read a connection while its takeover is pending, so the keep alive can
            // expire.
            || (self.has_rival() && cx.is_disrupted(self.period.since(timeout)))
    }

    fn exceeds_packet_size(&self) -> bool {
        let limit = self.cx.limit(|limits| limits.packet_bytes_max);
        self.connect.packet_bytes_max.is_some_and(|max| max < RESPONSE_BYTES_MAX)
            || self
                .exchanges
                .unanswered_publishes()
                .any(|(_, publish)| exchanges::packet_bytes(publish) > limit)
    }

    /// Whether the client sent more before CONNACK than the broker buffers.
    fn exceeds_early_bytes(&self) -> bool {
        let sizes = self.exchanges.list.iter().map(|exchange| match exchange.request {
            Packet::Publish(publish) => exchanges::packet_bytes(publish),
            _ => 0,
        });
        sizes.sum::<u64>() > self.cx.limit(|limits| limits.packet_bytes_max)
    }
}

/// The period in which the broker can have decided on a close that the client observed at `seen_at`. Faults
/// of the connection delay the close, and so does earlier data that the client was still receiving.
fn estimate_decision(cx: &FaultIndex<'_, '_>, conn: &Conn<'_>, seen_at: Instant) -> Period {
    let mut arrivals = cx.model.received_on(conn).rev().map(|(index, _)| cx.model.at(index)).peekable();
    let mut period = Period::ending(seen_at, cx.transit);
    while period.from > conn.alive_at {
        let delayed = cx.delayed_since(conn, period).filter(|since| *since < period.from + cx.transit);
        let Some(earlier) = arrivals.next_if(|at| *at >= period.from).or(delayed) else { break };
        period.from = period.from.min(Period::ending(earlier, cx.transit).from);
    }
    Period::new(period.from.max(conn.alive_at), seen_at)
}
