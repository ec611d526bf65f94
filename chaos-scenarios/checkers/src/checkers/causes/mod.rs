//! Every refusal, negative acknowledgement, server-side close and node failure needs a cause.
//!
//! The broker's reason code only selects the causes to look for. The cause itself must follow from
//! the scenario and from the packets of the clients, and must hold when the broker decides. A reason
//! code without a known cause is a violation.
//!
//! | module | role |
//! |---|---|
//! | `conditions` | faults, outages, disk space and access rules over time |
//! | `occupancy`, `backlog` | upper bounds on the usage of each limit |
//! | `disks` | the recorded disk space, which narrows the possible causes |
//! | `exchanges` | the requests of a connection, paired with their responses |
//! | `connections`, `responses`, `nodes`, `drops`, `full_queues` | the rules |

mod backlog;
mod budget;
mod conditions;
mod connections;
mod disks;
mod drops;
mod exchanges;
mod full_queues;
mod nodes;
mod occupancy;
mod period;
mod responses;

use super::{Checker, Verdict};
use conditions::FaultIndex;
pub(super) use drops::first_unjustified_drop;
pub(super) use full_queues::{is_bridged, may_have_refused, may_refuse_operator};

/// Exemptions:
/// - A refusal is justified if its cause held at any time between CONNECT and CONNACK.
/// - Connections, sessions, subscriptions, queued messages and retained messages count against their limit
///   until the broker has certainly removed them. In the simulator, each shard counts separately.
/// - A disk or memory budget is a cause if the queue can have reached the size that the recorded free space
///   allows. Any size counts for a queue that can hold messages from a bridge or from the broker itself.
/// - A full disk or a drain remains a cause for 2.5 s after its end, plus any outage during which a node
///   cannot learn of the end. In a replicated cluster, a full disk of any member is a cause, but in the
///   simulator only for a PUBLISH.
/// - A disk whose writes fail counts as full, until its node exits.
/// - A small disk counts as full if the undelivered, retained and recently sent bytes could fill it. In the
///   simulator, the recorded space must also have been too small for the pending publishes.
/// - A gateway lease can expire after an outage of 6.3 s. An outage is a fault that may cost the node its
///   quorum, plus 4 s of recovery. The failure of a minority of the other nodes is an outage of only 4 s. A
///   leader change can lose a lease renewal, so an outage that begins before the next renewal is measured
///   from that change. In the simulator, one shard must also have been without a leader or out of the node's reach
///   for about 6 s, and the node must have kept no session of that shard. A full disk is an outage only once a
///   write has found it full. Delays of up to 0.2 s are no outage, and the node must have run for 8 s.
/// - A full disk or a low throughput limit explains an expired lease only if the shard
///   may have lost its leader, the node had not served a client yet, or a member was removed or lost its data.
/// - A node that has been in a healthy majority for 10 s must not lose its lease or
///   reach a timeout of 10 s. This is checked only in the simulator, and only if the majority is fully
///   connected and has no healthy link to other members, because members do not relay traffic.
/// - In the simulator, the node must also have reported the end of its lease, or a drain in its health.
/// - Outside the simulator (`des`), a lost link or an election counts as an outage, and times have 2 s of
///   slack.
/// - With bridges, the outages of each shard are known only if the other sites are standalone nodes.
/// - A CONNECT may time out while later ones take its session at least once a second.
/// - A connection is not checked once it has sent malformed bytes.
pub(super) const REFUSAL_JUSTIFIED: Checker = Checker {
    number: 50,
    name: "RefusalJustified",
    statement: "a CONNECT is refused only for a cause that matches the reason code and holds at that time",
    clause: "MQTT-3.2.2-8; ours",
    check: |model| Verdict::first(connections::first_unjustified_refusal(&FaultIndex::new(model))),
};

/// Exemptions:
/// - All exemptions of `RefusalJustified` (checker 50) apply. The cause may hold at any time between the
///   request and its response.
/// - The reason No Matching Subscribers is checked only against subscriptions that were certainly active, and
///   not in federated architectures or in runs that may lose acknowledged data. Shared subscriptions count
///   only without access rules, and only if the member never asked for QoS 0.
/// - The reasons No Subscription Existed and Packet Identifier Not Found are checked against the state of
///   earlier connections only in durable runs, and not after a disruption between federated nodes.
/// - Packet identifiers for which the client sent an unsolicited or repeated acknowledgement are not checked.
pub(super) const NACK_JUSTIFIED: Checker = Checker {
    number: 51,
    name: "NackJustified",
    statement: "a negative acknowledgement has a cause that matches its reason code and holds at that time, and a subscription is granted the requested QoS",
    clause: "MQTT-3.4.2-1, MQTT-3.9.3-2, MQTT-3.11.3-2; ours",
    check: |model| Verdict::first(responses::first_unjustified(&FaultIndex::new(model))),
};

/// Exemptions:
/// - All exemptions of `RefusalJustified` (checker 50) apply.
/// - In the simulator, the cause must hold when the node closes the socket, or within a healthy delay before.
///   A close without a DISCONNECT needs the cause of the code that its node has reported.
/// - Elsewhere, the cause may hold at any time from the earliest moment at which the broker can have closed the
///   connection. A close without a DISCONNECT is justified by the cause of any reason code, by a node that went
///   down, or by a fault of the client's connection.
/// - A CONNECT that was unanswered, timed out or redirected can cause a takeover until the cluster has
///   settled, because its request to the session's shard may be in transit. In the simulator, its node must
///   have had a link to a leader of that shard while the connection was open, and the takeover must follow
///   as soon as the shards are available to both nodes. A later CONNECT on the same link, or a new leader, ends
///   that time. If packets follow the CONNECT, the connection counts as open until its node ends it.
/// - A client that kept sending may get a keep-alive timeout if another CONNECT of that client was pending
///   during a fault, because the broker does not read a connection during its takeover.
/// - Packet Too Large (0x95) is allowed if the client's Maximum Packet Size is below 64 bytes, because a
///   response may not fit.
/// - A handshake with AUTH may time out without a fault, if the client has abandoned that connection.
/// - The operator's kick, ban or redirect justifies the close of that connection, and the deletion of its
///   session justifies 0x8E.
/// - A close is not checked if the client sends DISCONNECT or never notices the end. Outside the simulator, the
///   client must also have observed the close.
pub(super) const CLOSE_JUSTIFIED: Checker = Checker {
    number: 52,
    name: "CloseJustified",
    statement: "the broker closes a connection only for a cause that matches the reason code and holds at that time",
    clause: "MQTT-3.14.2-1, MQTT-4.13.1-1; ours",
    check: |model| Verdict::first(connections::first_unjustified_close(&FaultIndex::new(model))),
};

/// Exemptions:
/// - All exemptions of `RefusalJustified` (checker 50) apply.
/// - Kills and power losses are not checked, because only faults cause them. Panics fail the run anyway.
/// - Elections and expired leases are allowed within 12 s of a node fault or of the start of the run. For
///   leases, each election restarts the 12 s.
/// - Elections outside the simulator are not checked.
pub(super) const NODE_FAILURE_JUSTIFIED: Checker = Checker {
    number: 53,
    name: "NodeFailureJustified",
    statement: "a node exits, refuses its disk or a peer, fences itself, reports a full disk, loses its lease or is replaced as leader only after a fault that explains it",
    clause: "ours",
    check: |model| Verdict::first(nodes::first_unjustified(&FaultIndex::new(model))),
};

#[cfg(test)]
mod tests;
