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
//! | `exchanges` | the requests of a connection, paired with their responses |
//! | `connections`, `responses`, `nodes`, `drops` | the rules |

mod backlog;
mod conditions;
mod connections;
mod drops;
mod exchanges;
mod nodes;
mod occupancy;
mod period;
mod responses;

use super::{Checker, Verdict};
use conditions::Conditions;
pub(super) use drops::first_unjustified_drop;

/// Exemptions:
/// - A cause counts at any time between CONNECT and CONNACK.
/// - Connections, sessions, subscriptions, queued messages and retained messages count against their
///   limit until the broker has surely released them.
/// - A full disk or a drain counts for 2.5 s after its end, plus any outage during which a node cannot learn
///   of the end. In a replicated cluster the disk of any member counts.
/// - A small disk counts as full if the undelivered, retained and recently sent bytes could fill it.
/// - A gateway lease can expire after an outage of 6.3 s. An outage is a fault that may cost the node
///   its quorum, plus 4 s of recovery. The failure of a minority of the other nodes counts only 4 s.
///   A leader change can lose a renewal, so an outage that begins before the next renewal counts from
///   that change. In the simulator, the shards must also have been unavailable to the node for 5 s, and a
///   disk counts only once a write has found it full.
/// - From feature level 4 on, a node that has been in a healthy majority for 10 s has no excuse for a lost
///   lease or a timeout of 10 s. This needs the simulator, and a majority without broken links inside it or
///   healthy links out of it, because members do not relay.
/// - Outside the simulator (`des`), a lost link or an election counts as an outage, and times have 2 s of
///   slack.
/// - Connections that sent garbage.
pub(super) const REFUSAL_JUSTIFIED: Checker = Checker {
    number: 50,
    name: "RefusalJustified",
    statement: "a CONNECT is refused only for a cause that matches the reason code and holds at that time",
    clause: "MQTT-3.2.2-8; ours",
    check: |model| Verdict::first(connections::first_unjustified_refusal(&Conditions::new(model))),
};

/// Exemptions:
/// - Those of `RefusalJustified` (checker 50). A cause counts at any time between the request and its
///   response.
/// - No Matching Subscribers is judged only against subscriptions that were surely in force, and not
///   in federated architectures or non-durable runs. Shared subscriptions count only without access
///   rules, and only if the member never asked for QoS 0.
/// - No Subscription Existed and Packet Identifier Not Found are judged across connections only in
///   durable runs, and not after federated nodes were disturbed.
/// - Packet Identifier Not Found after a resent publish, in runs with builds of feature level 1, or
///   while the cluster of the receiving node is still at that level.
/// - Packet identifiers for which the client sent an unsolicited or repeated acknowledgement.
pub(super) const NACK_JUSTIFIED: Checker = Checker {
    number: 51,
    name: "NackJustified",
    statement: "a negative acknowledgement has a cause that matches its reason code and holds at that time, and a subscription is granted the requested QoS",
    clause: "MQTT-3.4.2-1, MQTT-3.9.3-2, MQTT-3.11.3-2; ours",
    check: |model| Verdict::first(responses::first_unjustified(&Conditions::new(model))),
};

/// Exemptions:
/// - Those of `RefusalJustified` (checker 50).
/// - A cause counts from the earliest time at which the broker can have closed the connection, given
///   the latency, the faults of the client and the data ahead of the close.
/// - Without a DISCONNECT, the cause of any reason code counts, as does a node that went down. A
///   fault of the client's connection counts too, but in the simulator not for a graceful close.
/// - A CONNECT that was unanswered, timed out or redirected can cause a takeover until the nodes have
///   settled, because its session query may be in transit. In the simulator, this requires that its node was
///   linked to a leader of the session's shard while the connection was open.
/// - Below feature level 3, a takeover by the connection's own session query, if the queried node has
///   become the leader again since.
/// - A keep-alive timeout of a client that kept sending, if another CONNECT of the client was pending
///   during a fault: a connection is not read during its takeover.
/// - 0x95 if the client's Maximum Packet Size is below 64 bytes, because a response may not fit.
/// - A close that the client did not observe, or that follows its own DISCONNECT.
pub(super) const CLOSE_JUSTIFIED: Checker = Checker {
    number: 52,
    name: "CloseJustified",
    statement: "the broker closes a connection only for a cause that matches the reason code and holds at that time",
    clause: "MQTT-3.14.2-1, MQTT-4.13.1-1; ours",
    check: |model| Verdict::first(connections::first_unjustified_close(&Conditions::new(model))),
};

/// Exemptions:
/// - Those of `RefusalJustified` (checker 50).
/// - Kills and power losses, which only faults cause, and panics, which fail the run anyway.
/// - Elections and expired leases within 12 s of a node fault or of the start. Each new leader restarts the
///   leases. Elections on other engines than the simulator.
pub(super) const NODE_FAILURE_JUSTIFIED: Checker = Checker {
    number: 53,
    name: "NodeFailureJustified",
    statement: "a node exits, refuses its disk or a peer, fences itself, reports a full disk, loses its lease or is replaced as leader only after a fault that explains it",
    clause: "ours",
    check: |model| Verdict::first(nodes::first_unjustified(&Conditions::new(model))),
};

#[cfg(test)]
mod tests;
