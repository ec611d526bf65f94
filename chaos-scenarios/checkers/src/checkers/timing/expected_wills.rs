//! Determines whether and when each will message was published. The checkers of deliveries can then treat a
//! will message like an acknowledged publish.

use super::due_wills::due_at;
use super::first_arrivals;
use super::presence::superseded_wills;
use super::timers::will_deadlines;
use crate::model::{Model, held_until};
use broker_core::time::{Duration, Instant};
use sim::history::MessageId;
use std::cell::LazyCell;
use std::collections::BTreeMap;

/// The time for a published will message to reach its subscribers.
pub(in crate::checkers) const WILL_DELIVERY: Duration = Duration::from_secs(1);

/// The interval in which the broker has published a will message, or had to publish it.
#[derive(Clone, Copy)]
pub(in crate::checkers) struct WillPublishWindow {
    pub(in crate::checkers) earliest: Instant,
    pub(in crate::checkers) latest: Instant,
}

/// The will messages that some client has received, or that were due.
pub(in crate::checkers) fn expected_wills(model: &Model<'_>) -> BTreeMap<MessageId, WillPublishWindow> {
    let arrivals = LazyCell::new(|| first_arrivals(model, model.deliveries.iter().flatten()));
    let superseded = LazyCell::new(|| superseded_wills(model));
    let deadlines = LazyCell::new(|| will_deadlines(model));
    let wills = model.published.values().filter_map(|will| {
        let conn = &model.conns[&will.will_of?];
        let latest = match arrivals.get(&will.tag) {
            Some(at) => *at,
            None if conn.accepted().is_none() || superseded.contains_key(&will.tag) => return None,
            None => due_at(model, will, conn).into_iter().chain(deadlines.get(&conn.id).copied()).min()?,
        };
        let will = || (will.tag, WillPublishWindow { earliest: held_until(model, conn).min(latest), latest });
        (latest < model.faults.last_at).then(will)
    });
    wills.collect()
}
