//! Explains a reordering in the gateway's buffers for one connection.

use super::describe::Time;
use super::evidence::Evidence;
use broker_core::ids::ConnId;
use broker_core::internal::probe::Probe;
use broker_core::time::Instant;
use sim::history::Tag;

/// The entry of a message into a buffer.
#[derive(Clone, Copy)]
pub(super) struct Stay {
    pub(super) order: usize,
    pub(super) at: Instant,
    pub(super) buffer: &'static str,
}

/// The buffers of `conn` that the message has entered, in order.
pub(super) fn stays(evidence: &Evidence<'_>, tag: Tag, conn: ConnId) -> Vec<Stay> {
    let stays = evidence.probes.iter().enumerate().filter_map(|(order, record)| match &record.probe {
        Probe::Buffered { conn: to, payload, buffer } if *to == conn && Tag::parse(payload) == Some(tag) => {
            Some(Stay { order, at: record.at, buffer })
        }
        _ => None,
    });
    stays.collect()
}

/// Names the buffer that held `older` when the gateway wrote `newer` to `conn`. `None` if no buffer did.
pub(super) fn overtaken(evidence: &Evidence<'_>, older: Tag, newer: Tag, conn: ConnId) -> Option<String> {
    let writes = |tag| evidence.writes_of(tag).filter(move |write| write.conn == conn);
    let early = writes(newer).next()?;
    let late = writes(older).find(|write| write.order > early.order)?;
    let path = |tag, write| {
        let push = evidence.source_of(write).filter(|hop| hop.frame.kind == "Push");
        let cached = push.map(|hop| Stay { order: hop.order, at: hop.at, buffer: "session queue cache" });
        let stays = cached.into_iter().chain(stays(evidence, tag, conn));
        stays.filter(|stay| stay.order < early.order).collect::<Vec<_>>()
    };
    // An earlier copy of `older` has already left its buffer.
    let previous = writes(older).rfind(|write| write.order < early.order).map(|write| write.order);
    let held = path(older, late).pop().filter(|stay| previous.is_none_or(|order| order < stay.order))?;
    Some(format!(
        "{older} waited in the {} of connection {conn} from {}, and {}; {newer} was written at {}, and \
         {older} at {}",
        held.buffer,
        Time(held.at),
        passage(held, &newer.to_string(), &path(newer, early)),
        Time(early.at),
        Time(late.at)
    ))
}

/// Describes how the message `newer`, which entered the buffers `path`, got ahead of the `held` message.
fn passage(held: Stay, newer: &str, path: &[Stay]) -> String {
    match (path.iter().rfind(|stay| stay.buffer == held.buffer), path.last()) {
        (Some(same), _) if same.order < held.order => format!("{newer} had entered that buffer ahead of it"),
        (Some(_), _) => format!("that buffer released {newer} first, although it did not enter first"),
        (None, Some(other)) => format!("{newer} bypassed that buffer through the {}", other.buffer),
        (None, None) => format!(
            "{newer} bypassed that buffer: the gateway wrote it directly to the send buffer, although the {} \
             was not empty",
            held.buffer
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, Stay, passage};

    #[test]
    fn a_later_message_bypasses_a_buffer_or_leaves_it_first() {
        let stay = |order, buffer| Stay { order, at: Instant::ZERO, buffer };
        let describe = |path: &[Stay]| passage(stay(5, "backlog"), "p0.1", path);
        assert!(describe(&[]).ends_with("directly to the send buffer, although the backlog was not empty"));
        assert_eq!(describe(&[stay(6, "barrier")]), "p0.1 bypassed that buffer through the barrier");
        assert!(describe(&[stay(6, "backlog")]).starts_with("that buffer released p0.1 first"));
        assert_eq!(describe(&[stay(4, "backlog")]), "p0.1 had entered that buffer ahead of it");
    }
}
