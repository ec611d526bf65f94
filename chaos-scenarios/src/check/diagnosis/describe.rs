//! Noun phrases for times, entries and frames.

use super::evidence::{Applied, Hop, Routing};
use broker_core::internal::shard::{Op, PeerOp};
use broker_core::time::{Instant, WallTime};
use sim::history::Tag;
use std::fmt::{self, Debug, Display};

/// Displays a time in seconds.
pub(super) struct Time(pub(super) Instant);

impl Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} s", self.0.as_nanos() as f64 / 1e9)
    }
}

/// The signed difference of two clock readings, in milliseconds.
pub(super) fn millis_between(from: WallTime, to: WallTime) -> i64 {
    to.as_millis().cast_signed() - from.as_millis().cast_signed()
}

pub(super) fn seconds(millis: i64) -> String {
    format!("{:.1} s", millis as f64 / 1e3)
}

/// The name of an enum variant, without its fields.
pub(super) fn variant(value: &impl Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// The name of an operation, with its meaning if the name is not an MQTT term.
pub(crate) fn operation(op: &Op) -> String {
    match op {
        Op::Attach(attach) | Op::AttachAs { attach, .. } => {
            let start = if attach.clean_start { "with Clean Start" } else { "without Clean Start" };
            format!("Attach of '{}' {start}", attach.client_id)
        }
        Op::PublishAgain { .. } => "PublishAgain, the logged retry of an unlogged publish".to_owned(),
        Op::Release { id, .. } => format!("Release, the PUBREL of packet identifier {id}"),
        Op::GatewayLost(gateway) => format!("GatewayLost, the lease expiry of gateway {gateway}"),
        Op::Hear { filter, .. } => format!("Hear, a hub subscription to '{}'", filter.as_str()),
        Op::Unhear { filter } => format!("Unhear, the end of a hub subscription to '{}'", filter.as_str()),
        Op::Heard { upto } => format!("Heard, an acknowledgement of the hub queue below position {upto}"),
        Op::Lead(_) => "Lead, the first entry of a new leader".to_owned(),
        Op::Peer(PeerOp::Retire { .. }) => "Retire, the end of a session".to_owned(),
        Op::Peer(op) => format!("{} from a session's home shard", variant(op)),
        op => variant(op),
    }
}

impl Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Applied { index, shard, entry, at, .. } = self;
        write!(f, "entry {index} of shard {shard} ({}, at {})", operation(&entry.op), Time(*at))
    }
}

impl Display for Routing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.entry {
            Some(applied) => applied.fmt(f),
            None => write!(f, "the unlogged path of shard {} (at {})", self.shard, Time(self.at)),
        }
    }
}

/// The frame in which the message `tag` travels.
pub(super) fn carrier(hop: &Hop<'_>, tag: Tag) -> String {
    let item = hop.item(tag);
    let position = item.and_then(|item| item.position).unwrap_or_default();
    let number = item.and_then(|item| item.unlogged_id).map_or(0, |id| id.number);
    let detail = match (hop.frame.kind, &hop.frame.op) {
        (_, Some(op)) => operation(op),
        ("Push", _) => format!("session queue position {position}"),
        ("HubPush", _) => format!("hub queue position {position}"),
        ("HubPushRetry", _) => format!("hub queue position {position}, retry of unlogged publish {number}"),
        ("UnloggedPublish" | "UnloggedPush", _) => format!("unlogged publish {number}"),
        _ => "QoS 0".to_owned(),
    };
    format!("a {} frame ({detail})", hop.frame.kind)
}
