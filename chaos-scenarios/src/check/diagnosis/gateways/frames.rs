//! Describes the fate of frames: arrived, lost, or discarded by the sender.

use crate::check::diagnosis::describe::{Time, operation};
use crate::check::diagnosis::evidence::Hop;

/// The name of a frame, with its operation or its number.
pub(super) fn name(hop: &Hop<'_>) -> String {
    let detail = match (hop.frame.kind, &hop.frame.op, hop.frame.number) {
        (_, Some(op), Some(number)) => format!(" (request {number}, {})", operation(op)),
        ("Answer", _, Some(number)) => format!(" (request {number})"),
        ("LeaderAnnouncement", _, Some(term)) => format!(" (term {term})"),
        ("Push", _, Some(end)) => format!(" (window end {end})"),
        ("Feed" | "FeedStart" | "HubFeed", _, Some(position)) => format!(" (position {position})"),
        ("OpenConnections", ..) => format!(" (open connections: {})", hop.frame.open_connections.len()),
        _ => String::new(),
    };
    format!("{} frame{detail}", hop.frame.kind)
}

/// A sentence about `sent`, which must be the last copy of its frame: copies are indistinguishable.
pub(super) fn fate(sent: &Hop<'_>, received: &[Hop<'_>]) -> String {
    let key = |hop: &Hop<'_>| {
        (hop.frame.kind, hop.frame.shard, hop.frame.gateway, hop.frame.session, hop.frame.number)
    };
    let arrival = received.iter().rfind(|hop| {
        hop.order > sent.order && (hop.node, hop.peer) == (sent.peer, sent.node) && key(hop) == key(sent)
    });
    let end = match arrival {
        _ if !sent.is_link_up => "was discarded, because the link was down".to_owned(),
        Some(arrival) => format!("arrived at {}", Time(arrival.at)),
        None => "was lost on the link".to_owned(),
    };
    format!("the {} of {} from node {} to node {} {end}", name(sent), Time(sent.at), sent.node, sent.peer)
}

/// A frame between two nodes, for tests.
#[cfg(test)]
pub(super) fn hop(
    order: usize,
    node: u32,
    peer: u32,
    frame: &broker_core::internal::probe::FrameView,
) -> Hop<'_> {
    use broker_core::ids::NodeId;
    let at = broker_core::time::Instant::ZERO;
    Hop { order, at, node: NodeId(node), peer: NodeId(peer), is_link_up: true, frame }
}

#[cfg(test)]
mod tests {
    use super::{Hop, fate, hop};
    use broker_core::internal::probe::FrameView;

    #[test]
    fn a_frame_arrives_or_is_lost_or_discarded() {
        let frame = FrameView { kind: "Evicted", ..FrameView::default() };
        let sent = hop(5, 1, 2, &frame);
        assert!(fate(&sent, &[hop(6, 2, 1, &frame)]).ends_with("arrived at 0.000 s"));
        assert!(fate(&sent, &[hop(4, 2, 1, &frame), hop(6, 3, 1, &frame)]).ends_with("was lost on the link"));
        assert!(fate(&Hop { is_link_up: false, ..sent }, &[]).ends_with("because the link was down"));
    }
}
