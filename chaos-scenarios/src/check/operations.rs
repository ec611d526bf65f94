//! Names the operations of a shard's log in reports.

use broker_core::internal::shard::{CrossShardOp, Op};
use std::fmt::Debug;

/// The name of an enum variant, without its fields.
pub(crate) fn variant(value: &impl Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// The name of an operation, with its meaning if the name is not an MQTT term.
pub(crate) fn describe_operation(op: &Op) -> String {
    match op {
        Op::Attach(attach) | Op::AttachAs { attach, .. } => {
            let start = if attach.clean_start { "with Clean Start" } else { "without Clean Start" };
            format!("Attach of '{}' {start}", attach.client_id)
        }
        Op::RetryUnlogged { .. } => "RetryUnlogged, the logged retry of an unlogged publish".to_owned(),
        Op::Release { id, .. } => format!("Release, the PUBREL of packet identifier {id}"),
        Op::GatewayLost(gateway) => format!("GatewayLost, the restart or lease expiry of gateway {gateway}"),
        Op::SubscribeClean { filter, .. } => {
            format!("SubscribeClean, a clean-session subscription to '{}'", filter.as_str())
        }
        Op::UnsubscribeClean { filter } => {
            format!("UnsubscribeClean, the end of a clean-session subscription to '{}'", filter.as_str())
        }
        Op::CleanBatch(changes) => {
            let changes = changes.iter().map(|change| describe_operation(&change.clone().into()));
            changes.collect::<Vec<_>>().join("; ")
        }
        Op::CleanProgress { upto } => {
            format!("CleanProgress, an acknowledgement of the clean-session queue below position {upto}")
        }
        Op::Lead(_) => "Lead, the first entry of a new leader".to_owned(),
        Op::Peer(CrossShardOp::Retire { .. }) => "Retire, the end of a session".to_owned(),
        Op::Peer(op) => format!("{} from a session's home shard", variant(op)),
        op => variant(op),
    }
}
