//! The operator's administrative commands are answered, take effect, and list the true state (checkers 90
//! to 92).
//!
//! The model also passes the commands to the other checkers. Those verify that a deleted session is not
//! resumed, that its queue is gone and its will is published, that a deleted retained message is not sent,
//! and that no command affects anything but its target.

mod answers;
mod effects;
mod listings;

use super::{Checker, if_durable};

/// Exemptions:
/// - The deadline restarts after each outage of a shard. No answer is due after the node's process has ended.
/// - A command may fail while its node is not a member, or has had an outage or an impairment within the
///   last 12 s. It may fail with `DiskFull` if a disk was full or small, and with `RetainedFull` if it retains a
///   message.
pub(super) const ADMIN_ANSWERED: Checker = Checker {
    number: 90,
    name: "AdminAnswered",
    statement: "while the shards are available, an administrative command is answered in time, and fails only for a cause that holds",
    clause: "ours",
    check: answers::check,
};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - A client may not notice the close if its connection is half-open, or if its node went down.
/// - In a cluster, the connection of a deleted session may stay open until 3 s have passed without a fault.
/// - A redirected client may lack an acknowledgement if its node was also drained, or if the client had
///   opened its next connection.
/// - A missing message with QoS 0 or a recorded drop reason, for a shared subscription, or for a session
///   that is not connected and idle at the end or may have lacked the permission.
/// - A skipped message that was locked, or may be queued again because it is retained or was resent with QoS 1.
pub(super) const ADMIN_EFFECTIVE: Checker = Checker {
    number: 91,
    name: "AdminEffective",
    statement: "a kick, ban, redirect or session deletion closes its connection; the operator's message is delivered once if it was acknowledged, and never if it was refused; a skipped message reaches no later connection",
    clause: "ours",
    check: |model| if_durable(model, || effects::first_violation(model)),
};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - The sessions and retained messages of a shard that has a later leader, or that the node does not serve
///   yet.
/// - Connections and sessions that may have begun or ended at the time of the listing. Topics whose latest
///   retained publish is unknown or expires.
pub(super) const LISTING_ACCURATE: Checker = Checker {
    number: 92,
    name: "ListingAccurate",
    statement: "a node lists the connections, sessions and retained messages that exist, and none that were closed or deleted",
    clause: "ours",
    check: |model| if_durable(model, || listings::first_violation(model)),
};

#[cfg(test)]
mod tests;
