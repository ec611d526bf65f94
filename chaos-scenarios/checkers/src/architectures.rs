//! The broker architectures and their known limitations. A campaign fails if a run violates an invariant that
//! no limitation covers. It also fails if no run violates any invariant of a limitation: then the limitation
//! is wrong or untested.

use crate::checkers::Violation;
use crate::model::{Model, Publication};
use broker_core::extension::{self, Extension, Overlay};
use broker_core::time::{Duration, Instant};
use broker_core::{Availability, Federation, ForwardPolicy, PartitionPolicy, RoutingPolicy};
use sim::history::{ClientIndex, EventKind, Packet, QoS, Record};
use sim::scenario::{Architecture as Kind, BrokerOption, FaultKind, Scenario};
use std::sync::OnceLock;

/// A broker architecture.
#[derive(Clone, Copy, Debug)]
pub struct Architecture {
    /// The architecture's name on the command line and in the configuration.
    pub name: &'static str,
    /// The simulator's configuration for the architecture.
    pub kind: Kind,
    /// The architecture's known limitations.
    pub shortcomings: &'static [Shortcoming],
}

impl Architecture {
    /// The architecture of `extension`, with the limitations of its overlay and its `own`.
    pub(crate) fn of(extension: Extension, own: &[Shortcoming]) -> Self {
        let custom = |forward| federated(RoutingPolicy::Custom(extension), forward);
        let overlay = extension.routing_strategy().map(|strategy| strategy.overlay());
        let (kind, inherited): (Kind, &[Shortcoming]) = match overlay {
            None => (OWNERSHIP, &[]),
            Some(_) if extension.router_factory().is_some() => {
                (custom(ForwardPolicy::Durable), &[SHARED, RETAINED, TWICE, LATE])
            }
            Some(Overlay::SpanningTree) => {
                (custom(ForwardPolicy::Memory), &[SHARED, RETAINED, LOST, REROUTED])
            }
            Some(Overlay::MeshWithSubscriptions) => {
                (custom(ForwardPolicy::Durable), &[SHARED, RETAINED, TWICE, LATE])
            }
            Some(_) => (custom(ForwardPolicy::Durable), &[SHARED, RETAINED, TWICE]),
        };
        Architecture { name: extension.name(), kind, shortcomings: [inherited, own].concat().leak() }
    }

    /// Sets a registered placement policy in `scenario`, because [`Architecture::kind`] cannot hold one.
    pub fn set_placement(&self, scenario: &mut Scenario) {
        if let Some(extension) = extension::find(self.name).filter(|it| it.placement_policy().is_some()) {
            scenario.fault(0, 0, FaultKind::Configure { option: BrokerOption::Placement(extension) });
        }
    }
}

/// A known limitation of an architecture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortcoming {
    /// The limitation, in one sentence.
    pub what: &'static str,
    /// The invariants that the limitation can violate, by their numbers in `docs/reference/invariants.md`. A
    /// single run may violate some of them, or none.
    pub breaks: &'static [u8],
    /// The condition under which the limitation excuses an invariant violation.
    pub when: Occasion,
}

/// The condition under which an architecture's known limitation excuses an invariant violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// A violation is excused at any time.
    Always,
    /// A violation is excused if its message was published during, or just before, a disruption between
    /// nodes.
    Unrest,
    /// Like [`Occasion::Unrest`], if the subscriber changed its node before the nodes had forwarded their queues.
    Moved,
    /// A violation is excused at any time after a disruption between nodes, because it may appear only when a
    /// client moves to another node.
    Partition,
    /// A violation is excused if its message was published before the subscription could propagate to the
    /// other nodes.
    Untold,
    /// A violation is excused unless its message was published by a client, and delivered with QoS 2.
    BelowQos2,
    /// A violation is excused if its message has QoS 2, and its publisher had used the same packet identifier in a
    /// session that a second one replaced.
    ReusedIdentifier,
}

impl Shortcoming {
    /// Whether this limitation explains a violation of the invariant with this `number`.
    pub fn excuses(&self, model: &Model<'_>, number: u8, violation: &Violation) -> bool {
        self.breaks.contains(&number)
            && self.when.is_met(model, violation)
            && (number != MESSAGE_EXPIRY || may_have_aged_in_transit(model, violation))
    }
}

/// The number of the invariant that bounds the age of a delivered message.
const MESSAGE_EXPIRY: u8 = 31;

/// Whether the message of `violation` has a valid expiry interval, and was forwarded from another node during
/// a disruption. It may then arrive expired, because time in transit does not count against that interval.
fn may_have_aged_in_transit(model: &Model<'_>, violation: &Violation) -> bool {
    let message = violation.message.and_then(|tag| model.published.get(&tag));
    let Some((message, conn)) = message.zip(violation.conn.map(|id| &model.conns[&id])) else { return false };
    let mut copies = model
        .deliveries
        .iter()
        .flatten()
        .filter(|copy| copy.tag == Some(message.tag) && copy.conn == conn.id);
    let has_valid_interval = !conn.is_v5()
        || copies.all(|copy| copy.publish.expiry_s.is_some() && copy.publish.expiry_s <= message.expiry_s);
    has_valid_interval
        && message.sent.iter().any(|sending| model.conns[&sending.conn].node != conn.node)
        && model.faults.disturbed(model.at(message.first().index), violation.at)
}

impl Occasion {
    fn is_met(self, model: &Model<'_>, violation: &Violation) -> bool {
        let records = || violation.causes.iter().map(|index| model.record(*index));
        if self == Occasion::Partition {
            return may_have_split(model, records().map(|record| record.at).fold(violation.at, Instant::max));
        }
        if self == Occasion::ReusedIdentifier {
            let message = violation.message.and_then(|tag| model.published.get(&tag));
            return message.is_some_and(|message| may_meet_old_identifier(model, message));
        }
        if self == Occasion::BelowQos2 {
            let message = violation.message.and_then(|tag| model.published.get(&tag));
            return message.is_some_and(|message| message.will_of.is_some())
                || records().any(|record| {
                    matches!(&record.kind, EventKind::Received { packet: Packet::Publish(publish), .. }
                        if publish.qos != QoS::ExactlyOnce)
                });
        }
        let sent = records()
            .filter(|record| matches!(record.kind, EventKind::Sent { packet: Packet::Publish(_), .. }));
        let Some(sent_at) = sent.map(|record| record.at).min() else { return true };
        match self {
            Occasion::Always | Occasion::Partition | Occasion::BelowQos2 | Occasion::ReusedIdentifier => true,
            Occasion::Unrest => model.faults.nodes_disturbed(sent_at, sent_at + IN_FLIGHT_MAX),
            Occasion::Moved => {
                let forwarded_at = model.faults.nodes_undisturbed_for(sent_at, FORWARDING_MAX);
                Occasion::Unrest.is_met(model, violation) && may_have_moved(model, violation, forwarded_at)
            }
            Occasion::Untold => {
                let granted_at = last_suback(records(), None)
                    .or_else(|| last_suback(model.history.records.iter(), violation.client));
                let propagated_at =
                    granted_at.and_then(|at| model.faults.nodes_undisturbed_for(at, IN_FLIGHT_MAX));
                propagated_at.is_none_or(|propagated_at| sent_at < propagated_at)
            }
        }
    }
}

/// Whether the publisher of `message` has left a QoS 2 exchange with the same packet identifier open, and then got no
/// session although it asked for its old one.
fn may_meet_old_identifier(model: &Model<'_>, message: &Publication<'_>) -> bool {
    let (first, client_id) = (message.first(), message.client_id.unwrap_or_default());
    let mut is_open = false;
    let records =
        model.conns_of(client_id).flat_map(|conn| conn.indexes.iter().map(move |index| (conn, *index)));
    message.qos == QoS::ExactlyOnce
        && records.filter(|(_, index)| *index < first.index).any(|(conn, index)| {
            match &model.record(index).kind {
                EventKind::Sent { packet: Packet::Publish(publish), .. } => {
                    is_open |= publish.qos == QoS::ExactlyOnce && publish.id == first.id;
                }
                EventKind::Received { packet: Packet::PubComp(ack), .. } => is_open &= ack.id != first.id,
                _ => {}
            }
            is_open
                && conn.accepted() == Some(index)
                && !conn.resumed()
                && conn.connect.is_some_and(|it| !it.2.clean_start)
        })
}

/// The time of the last SUBACK among `records`, for `subscriber` or for any client.
fn last_suback<'r>(
    records: impl Iterator<Item = &'r Record>,
    subscriber: Option<ClientIndex>,
) -> Option<Instant> {
    let times = records.filter_map(|record| match record.kind {
        EventKind::Received { client, packet: Packet::SubAck(_), .. }
            if subscriber.is_none_or(|it| it == client) =>
        {
            Some(record.at)
        }
        _ => None,
    });
    times.max()
}

/// Whether the client of `violation` has connected to two nodes by `until`. True if the violation names no connection.
fn may_have_moved(model: &Model<'_>, violation: &Violation, until: Option<Instant>) -> bool {
    let Some(client_id) = violation.conn.and_then(|conn| model.conns[&conn].client_id()) else { return true };
    let mut conns =
        model.conns_of(client_id).filter(|conn| until.is_none_or(|until| conn.opened_at <= until));
    conns.next().is_some_and(|first| conns.any(|conn| conn.node != first.node))
}

/// Whether a node may have been unable to reach another one, while it served clients, at some time up to `until`.
fn may_have_split(model: &Model<'_>, until: Instant) -> bool {
    let is_for_nodes = |kind: &FaultKind| kind.node().is_some() || kind.is_between_nodes();
    let mut has_clients = false;
    let mut records = model.history.records.iter().take_while(|record| record.at <= until);
    model.faults.windows.iter().any(|window| window.from <= until && is_for_nodes(window.kind))
        || records.any(|record| {
            has_clients |= matches!(record.kind, EventKind::Opened { .. });
            has_clients && matches!(record.kind, EventKind::PeerUp { .. } | EventKind::PeerDown { .. })
        })
}

/// How long a message may be in flight between healthy nodes.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(1);
/// How long healthy nodes may take to forward the messages that they have queued for each other.
const FORWARDING_MAX: Duration = Duration::from_secs(3);

/// Each federated node picks a member of a shared subscription on its own, so several get the message.
const SHARED: Shortcoming = Shortcoming {
    what: "each node delivers a message to one of its own members of a shared subscription",
    breaks: &[34],
    when: Occasion::Always,
};

/// Retained messages have no order across nodes.
const RETAINED: Shortcoming = Shortcoming {
    what: "nodes disagree on a retained message that was replaced at two of them, or while one was \
           unreachable",
    breaks: &[27],
    when: Occasion::Always,
};

/// A node resends messages after a link breaks, so they can arrive late or twice. MQTT allows the QoS 1
/// duplicates.
const TWICE: Shortcoming = Shortcoming {
    what: "a message in transit on a link that breaks arrives late or expired, and QoS 1 may be duplicated",
    breaks: &[15, 28, 29, MESSAGE_EXPIRY],
    when: Occasion::Always,
};

const LOST: Shortcoming = Shortcoming {
    what: "an acknowledged message is lost, or arrives expired, for the clients of an unreachable node",
    breaks: &[1, 2, 4, 5, 21, 22, 24, 25, 28, 29, MESSAGE_EXPIRY],
    when: Occasion::Unrest,
};

const REROUTED: Shortcoming = Shortcoming {
    what: "a message is duplicated and late if the tree changes while it is in transit",
    breaks: &[3, 15, 28, 29, 35],
    when: Occasion::Unrest,
};

const LATE: Shortcoming = Shortcoming {
    what: "a subscription takes effect at other nodes only after SUBACK, once it has propagated",
    breaks: &[1, 2, 4, 5, 21, 22, 24, 25, 28, 29],
    when: Occasion::Untold,
};

const STRANDED: Shortcoming = Shortcoming {
    what: "messages queued for an unreachable node are lost for a client that leaves that node meanwhile",
    breaks: &[1, 2, 4, 5, 21, 22, 24, 25, 28, 29],
    when: Occasion::Moved,
};

const TWO_SESSIONS: Shortcoming = Shortcoming {
    what: "a client that cannot reach its session gets a second one, and is served at two nodes at once",
    breaks: &[12, 16, 19, 20, 23],
    when: Occasion::Partition,
};

const OLD_IDENTIFIER: Shortcoming = Shortcoming {
    what: "a QoS 2 publish is acknowledged and lost if its client has two sessions, and the older one holds its \
           packet identifier",
    breaks: &[1, 2, 4, 5, 21, 22, 24, 25, 28, 29],
    when: Occasion::ReusedIdentifier,
};

const HALVES: Shortcoming = Shortcoming {
    what: "a session stays at both nodes if a link breaks during its migration, and its client receives both \
           queues",
    breaks: &[3, 6, 7, 8, 13, 15, 18, 26, 32, 35, 38],
    when: Occasion::Partition,
};

const MOVING: Shortcoming = Shortcoming {
    what: "a will, or a delivery below QoS 2, is repeated or overtaken while its session migrates",
    breaks: &[3, 8, 13, 15, 18, 26, 32, 35],
    when: Occasion::BelowQos2,
};

/// A node cannot tell a resent message from a new one, so it picks a shared subscription's member again.
const SHARED_REPEATED: Shortcoming = Shortcoming {
    what: "a message that is repeated after a node or link failure can reach two members of a group",
    breaks: &[34],
    when: Occasion::Partition,
};

/// The built-in architectures. [`all`] also has the registered ones.
pub const ALL: [Architecture; 8] = [
    Architecture { name: "centralized", kind: Kind::Centralized, shortcomings: &[] },
    Architecture {
        name: "flooding",
        kind: federated(RoutingPolicy::Flooding, ForwardPolicy::Durable),
        shortcomings: &[SHARED, RETAINED, TWICE],
    },
    Architecture {
        name: "flooding-memory",
        kind: federated(RoutingPolicy::Flooding, ForwardPolicy::Memory),
        shortcomings: &[SHARED, RETAINED, LOST],
    },
    Architecture {
        name: "routes",
        kind: federated(RoutingPolicy::Routes, ForwardPolicy::Durable),
        shortcomings: &[
            RETAINED,
            TWICE,
            LATE,
            STRANDED,
            HALVES,
            MOVING,
            SHARED_REPEATED,
            TWO_SESSIONS,
            OLD_IDENTIFIER,
        ],
    },
    Architecture {
        name: "routes-refusing",
        kind: Kind::Federated(Federation {
            policy: RoutingPolicy::Routes,
            forward: ForwardPolicy::Durable,
            partition_policy: PartitionPolicy::all(Availability::Refuse),
        }),
        shortcomings: &[RETAINED, TWICE, LATE, STRANDED, HALVES, MOVING, SHARED_REPEATED],
    },
    Architecture { name: "ownership", kind: OWNERSHIP, shortcomings: &[] },
    Architecture { name: "single-log", kind: Kind::Ownership { shards: 1, replicas: 3 }, shortcomings: &[] },
    Architecture {
        name: "tree",
        kind: federated(RoutingPolicy::Tree, ForwardPolicy::Memory),
        shortcomings: &[SHARED, RETAINED, LOST, REROUTED],
    },
];

const OWNERSHIP: Kind = Kind::Ownership { shards: 16, replicas: 3 };

const fn federated(policy: RoutingPolicy, forward: ForwardPolicy) -> Kind {
    Kind::Federated(Federation {
        policy,
        forward,
        partition_policy: PartitionPolicy::all(Availability::Serve),
    })
}

pub(crate) static REGISTERED: OnceLock<Vec<Architecture>> = OnceLock::new();

/// The built-in architectures, followed by the registered ones.
pub fn all() -> &'static [Architecture] {
    REGISTERED.get_or_init(|| ALL.to_vec())
}

/// The architecture with this name.
pub fn find(name: &str) -> Option<&'static Architecture> {
    all().iter().find(|architecture| architecture.name == name)
}

#[cfg(test)]
mod tests {
    use super::ALL;
    use crate::checkers;

    #[test]
    fn shortcomings_refer_to_existing_invariants() {
        for shortcoming in ALL.iter().flat_map(|architecture| architecture.shortcomings) {
            let is_invariant = |number: &u8| checkers::ALL.iter().any(|checker| checker.number == *number);
            assert!(shortcoming.breaks.iter().all(is_invariant), "{shortcoming:?}");
            assert!(!shortcoming.breaks.is_empty(), "{shortcoming:?}");
        }
    }
}
