//! Explains deliveries that are duplicated, unsolicited or out of order.

use super::describe::{Time, carrier};
use super::evidence::{Applied, Evidence, Hop, Transfer, is};
use super::{buffers, routes};
use broker_core::ids::ConnId;
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::{Effect, Op, PeerOp, ShardState};
use sim::history::Tag;

/// Explains a copy of `tag` that the connection `conn` should not have received.
pub(super) fn extra(evidence: &Evidence<'_>, tag: Tag, conn: ConnId) -> Option<String> {
    let subscriber = evidence.connection(conn)?;
    let routings = evidence.routings(tag);
    let entries: Vec<&Applied> = routings.iter().filter_map(|routing| routing.entry).collect();
    if let [first, second, ..] = entries[..] {
        return Some(published_twice(evidence, tag, first, second));
    }
    let is_own = |write: &&Transfer<'_>| {
        evidence.connection(write.conn).is_some_and(|it| it.client_id == subscriber.client_id)
    };
    let writes: Vec<_> = evidence.writes_of(tag).filter(is_own).collect();
    if let [.., first, second] = writes[..] {
        return written_twice(evidence, tag, first, second);
    }
    if evidence.model.published.get(&tag)?.will_of.is_some() {
        let is_sent = |effect: &Effect| matches!(effect, Effect::WillSent { .. });
        let holds = |op: &PeerOp| op.will().is_some_and(|(message, _)| is(message, tag));
        let mut senders = evidence.entries.iter().filter(|applied| applied.effects.iter().any(is_sent));
        let sender = senders
            .find(|applied| applied.publishes(tag) || applied.forwarded.iter().any(|(.., op)| holds(op)))?;
        return Some(format!("{sender} published the will {tag}"));
    }
    let source = evidence.source_of(writes.last()?)?;
    let earlier = evidence.writes_of(tag).find(|write| {
        !is_own(write) && evidence.source_of(write).is_some_and(|hop| hop.frame.kind == "Push")
    });
    let reassignment = evidence.probes.iter().enumerate().find(|(_, record)| {
        let Probe::Reassigned { message, to } = &record.probe else { return false };
        is(message, tag) && *to == Some(subscriber.session.incarnation)
    });
    if let (Some(earlier), Some((order, _))) = (earlier, reassignment) {
        let entry = evidence.entries.iter().rfind(|applied| applied.order < order)?;
        return Some(format!(
            "{entry} reassigned {tag} (QoS {}) to '{}', although node {} had written it to connection {} at \
             {}",
            earlier.message.qos as u8,
            subscriber.client_id,
            earlier.node,
            earlier.conn,
            Time(earlier.at)
        ));
    }
    let routing = routings.iter().rfind(|routing| routing.order < source.order)?;
    routes::stale(evidence, tag, *routing, subscriber)
}

/// Two entries have both published the message.
fn published_twice(evidence: &Evidence<'_>, tag: Tag, first: &Applied, second: &Applied) -> String {
    let publishes = first.entry.op.publish().zip(second.entry.op.publish());
    let reason = match publishes {
        _ if first.entry.stamp.is_some()
            && first.request() == second.request()
            && first.request().is_some() =>
        {
            ": request deduplication executed the same request again".to_owned()
        }
        Some((old, new))
            if old.session == new.session
                && evidence.accepted.iter().filter(|it| is(it.message, tag)).count() == 1 =>
        {
            ": the publisher's gateway made two requests for one PUBLISH".to_owned()
        }
        Some((old, _)) if old.inbound.is_some() => {
            let is_held = |state: &ShardState| {
                state
                    .participant(old.session.incarnation)
                    .zip(old.inbound)
                    .is_some_and(|(it, id)| it.inbound.contains(&id))
            };
            match evidence.end_of(first.shard, first.order, is_held).filter(|end| end.order < second.order) {
                Some(end) => {
                    format!(": {end} had released its QoS 2 packet identifier before the retransmission")
                }
                None => ": the QoS 2 packet identifier did not stop the retransmission".to_owned(),
            }
        }
        Some(_) => {
            ": the publisher retransmitted it, and the request had no QoS 2 packet identifier".to_owned()
        }
        None => String::new(),
    };
    format!("{tag} was published by both {first} and {second}{reason}")
}

/// One publication was written twice to the same client.
fn written_twice(
    evidence: &Evidence<'_>,
    tag: Tag,
    first: &Transfer<'_>,
    second: &Transfer<'_>,
) -> Option<String> {
    let (mut old, new) = (evidence.source_of(first)?, evidence.source_of(second)?);
    if old.order == new.order {
        // The first copy may have waited in the connection's queue until the second arrived.
        let earlier = |hop: &&Hop<'_>| {
            hop.order < new.order && hop.node == new.node && hop.is_push() && hop.frame.session.is_none()
        };
        old = evidence.received.iter().filter(earlier).find(|hop| hop.item(tag).is_some()).unwrap_or(old);
    }
    let reason = match (old.frame.kind, new.frame.kind) {
        ("UnloggedPush", "HubPush") => {
            let entry = evidence.entries.iter().find(|applied| applied.publishes(tag))?;
            match entry.entry.op {
                Op::PublishAgain { .. } => format!(
                    "{entry} has the unlogged publish ID, but the leader pushed the message from the hub \
                     queue without that ID, as item {} of a batch, so the gateway could not deduplicate it",
                    new.frame.items.iter().position(|item| is(&item.message, tag))? + 1
                ),
                _ => format!(
                    "the retry in {entry} has no unlogged publish ID, so the gateway could not deduplicate it"
                ),
            }
        }
        ("UnloggedPush", "HubPushRetry" | "UnloggedPush") => forgotten(evidence, tag, old, new)?,
        ("Push", "Push") if old.item(tag)?.position == new.item(tag)?.position => {
            resent(evidence, tag, first, new)?
        }
        _ if old.order == new.order => "the gateway wrote one frame's message twice".to_owned(),
        _ => "the gateway did not recognize the second copy".to_owned(),
    };
    Some(format!(
        "node {} got {tag} in {} at {}, and node {} again in {} at {}: {reason}",
        old.node,
        carrier(old, tag),
        Time(old.at),
        new.node,
        carrier(new, tag),
        Time(new.at)
    ))
}

/// The gateway's deduplication of unlogged publishes has missed the frame `new`.
fn forgotten(evidence: &Evidence<'_>, tag: Tag, old: &Hop<'_>, new: &Hop<'_>) -> Option<String> {
    let (id, retried) = (old.item(tag)?.unlogged_id?, new.item(tag)?.unlogged_id?);
    if id != retried {
        return Some("the retry has another unlogged publish ID than the first attempt".to_owned());
    }
    let between = evidence.received.iter().filter(|hop| (old.order..=new.order).contains(&hop.order));
    let mut between = between.filter(|hop| hop.node == new.node && hop.frame.shard == new.frame.shard);
    let watermark = between.find_map(|hop| {
        let (_, below) = hop
            .frame
            .watermarks
            .iter()
            .find(|(gateway, below)| *gateway == id.gateway && *below > id.number)?;
        Some(format!(
            "the subscriber's gateway had discarded its deduplication record at {}, because the watermark \
             of the publisher's gateway {} declared all unlogged publishes below {below} finished while the \
             retry of {} was still on its way",
            Time(hop.at),
            id.gateway,
            id.number
        ))
    });
    let missed = "the deduplication missed the unlogged publish ID, which no watermark had released";
    Some(watermark.unwrap_or_else(|| missed.to_owned()))
}

/// One queue position was written twice.
fn resent(evidence: &Evidence<'_>, tag: Tag, first: &Transfer<'_>, push: &Hop<'_>) -> Option<String> {
    let (session, position) = (evidence.connection(first.conn)?.session, push.item(tag)?.position?);
    if push.frame.session == Some(session) {
        return Some("the gateway's delivery cursor went back on the same connection".to_owned());
    }
    let reports = |op: &Op| {
        op.progress().any(|(from, steps)| from == session && steps.iter().any(|(at, _)| *at == position))
    };
    let progress = evidence.log(push.frame.shard?).find(|applied| reports(&applied.entry.op));
    Some(match progress {
        Some(applied) => format!(
            "the old connection's delivery progress was {applied}, with the verdict {:?}",
            applied.verdict
        ),
        None => "the old connection committed no delivery progress for that position".to_owned(),
    })
}

/// Explains why the shard routed `older` after `newer`. `None` if it routed them in order.
pub(super) fn inverted(evidence: &Evidence<'_>, older: Tag, newer: Tag) -> Option<String> {
    let (late, early) = (*evidence.routings(older).last()?, *evidence.routings(newer).first()?);
    if late.order < early.order {
        return None;
    }
    let connection = |tag| {
        let accepted = evidence.accepted.iter().find(|accepted| is(accepted.message, tag))?;
        evidence.connection(accepted.conn)
    };
    let attachment = late.entry.and_then(|applied| applied.entry.op.publish()).map(|publish| publish.session);
    let old = attachment.and_then(|session| evidence.connections.iter().find(|it| it.session == session));
    let reason = match (old.or_else(|| connection(older)), connection(newer)) {
        (Some(old), Some(new)) if old.client_id == new.client_id && old.session < new.session => format!(
            "publisher fencing admitted {older} from the superseded connection {} at node {}, although the \
             shard had already taken a publish from the client's newer connection {} at node {}",
            old.conn, old.node, new.conn, new.node
        ),
        (Some(old), Some(new)) if old.conn == new.conn => {
            format!(
                "both came from one connection at node {}, and {newer} overtook {older} between that \
                 gateway and the shard",
                old.node
            )
        }
        (None, _) => {
            format!("the will {older} was still in transit when the client's next connection published")
        }
        _ => format!("the shard admitted {older} late"),
    };
    Some(format!("{newer} took {early} before {older} took {late}: {reason}"))
}

/// Explains why the connection `conn` got `older` after `newer`.
pub(super) fn reordered(evidence: &Evidence<'_>, older: Tag, newer: Tag, conn: ConnId) -> Option<String> {
    if let Some(cause) = inverted(evidence, older, newer) {
        return Some(cause);
    }
    let source = |tag| evidence.source_of(evidence.writes_of(tag).rfind(|write| write.conn == conn)?);
    let (late, early) = (source(older)?, source(newer)?);
    if late.order <= early.order
        && let Some(cause) = buffers::overtaken(evidence, older, newer, conn)
    {
        return Some(format!(
            "{older} reached the gateway on node {} before {newer}, but {cause}",
            late.node
        ));
    }
    let stage = match late.order > early.order {
        true => "the frames arrived in the opposite order",
        false => "the gateway wrote them in the opposite order of their arrival",
    };
    Some(format!(
        "the shard routed {older} before {newer}, but {stage}: node {} got {newer} from node {} in {} at \
         {}, and {older} from node {} in {} at {}",
        early.node,
        early.peer,
        carrier(early, newer),
        Time(early.at),
        late.peer,
        carrier(late, older),
        Time(late.at)
    ))
}
