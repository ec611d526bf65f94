//! Finds a backlog that drains slowly, although no single message is late. This is part of the
//! `DeliveredInTime` checker (number 70).

use super::{client_delays, idle_intervals, seconds, transfer_time};
use crate::checkers::Violation;
use crate::model::availability::{Availability, NEVER, RequiredShards, before};
use crate::model::{Conn, DeliveryKind, Model, SessionLifetime};
use broker_core::time::{Duration, Instant};
use sim::history::QoS;

/// The time in which the shards work off the requests that a fault has delayed.
const AFTERMATH: Duration = Duration::from_secs(1);

pub(super) fn slow_drain(
    model: &Model<'_>,
    availability: &Availability,
    session: &SessionLifetime<'_>,
) -> Option<Violation> {
    // A group assigns its messages one by one, and to any member.
    if model.subs_of(session.no).iter().any(|sub| sub.is_shared()) {
        return None;
    }
    session.conns.iter().find_map(|conn| slow_connection(model, availability, session, &model.conns[conn]))
}

/// Adds up the time that the client of `conn` spent waiting while a message was queued for it, beyond the time
/// that the network and the disks need for each message.
fn slow_connection(
    model: &Model<'_>,
    availability: &Availability,
    session: &SessionLifetime<'_>,
    conn: &Conn<'_>,
) -> Option<Violation> {
    let budget = &availability.budget;
    let mut waits = idle_intervals(model, conn);
    waits.retain(|(from, until)| *from + budget.work() < *until);
    if waits.len() < 2 {
        return None;
    }
    let deliveries = model.deliveries_of(session.no).iter().filter(|delivery| {
        delivery.conn == conn.id
            && delivery.copy == DeliveryKind::First
            && delivery.publish.qos != QoS::AtMostOnce
    });
    let impairments = availability.impaired(before(conn.opened_at, AFTERMATH), NEVER);
    let mut faults = availability.outages(conn.node, RequiredShards::All, conn.opened_at);
    faults.extend(client_delays(model, conn).chain(impairments.map(|one| (one.from, one.until))));
    let is_healthy = |(from, until): &&(Instant, Instant)| {
        !faults.iter().any(|(begin, end)| begin <= until && before(*from, AFTERMATH) <= *end)
    };
    let excesses: Vec<(Instant, Instant, Duration)> = (waits.iter().filter(is_healthy))
        .map(|&(from, until)| {
            let work = budget.work() + transfer_time(model, availability, conn, (from, until));
            (from, until, until.saturating_since(from + work))
        })
        .collect();
    deliveries.filter(|delivery| !delivery.retained).find_map(|delivery| {
        let message = model.published.get(&delivery.tag?)?;
        let (queued_at, arrived_at) = (model.at(message.acknowledged?), model.at(delivery.index));
        let first = excesses.partition_point(|(from, ..)| *from < queued_at);
        let during = excesses[first..].iter().take_while(|(_, until, _)| *until <= arrived_at);
        let (count, excess) = (during.clone().count(), during.map(|(.., excess)| *excess).sum::<Duration>());
        let was_locked = || model.was_withheld(session, message.tag, 0..delivery.index);
        (count > 1 && excess > budget.response() && !was_locked()).then(|| {
            let what = format!(
                "{} on '{}' was accepted at {} and reached '{}' at {}; meanwhile the idle subscriber waited {count} \
                 times, for {:.3} s more than the network and the disks need",
                message.tag,
                message.topic,
                seconds(queued_at),
                session.client_id,
                seconds(arrived_at),
                excess.as_secs_f64()
            );
            Violation::at(model, delivery.index, what).about(message.tag).after(message.acknowledged)
        })
    })
}
