//! Connection state that most clients never use.

use super::alias;
use super::delivery_queues::{Qos0Backlog, RetainedBarrier};
use super::token_bucket::RateLimiter;
use super::unconfirmed_refusals::UnconfirmedRefusals;
use crate::base::seldom::{Nothing, Seldom};
use crate::topic::TopicFilter;

/// The cold fields of a [`Link`](super::link::Link). They are allocated lazily, so most clients pay
/// for one pointer only.
#[derive(Debug, Default)]
pub(super) struct ColdState {
    pub(super) aliases_in: Seldom<alias::Incoming>,
    pub(super) aliases_out: Seldom<alias::Outgoing>,
    /// The client's subscriptions to `$SYS/broker/` statistics.
    pub(super) monitors: Seldom<Vec<TopicFilter>>,
    /// The filters in `monitors` that have not received their initial values yet.
    pub(super) new_monitors: Seldom<Vec<TopicFilter>>,
    /// The rate limiter state, allocated only if rate limits are set.
    pub(super) spent: Seldom<RateLimiter>,
    /// QoS 0 messages that wait for space in the send buffer.
    pub(super) paced: Seldom<Qos0Backlog>,
    pub(super) behind: Seldom<RetainedBarrier>,
    pub(super) refusals: Seldom<UnconfirmedRefusals>,
    /// Whether the connection has asked for a shared subscription.
    pub(super) has_joined_group: bool,
}

impl Nothing for ColdState {
    const NOTHING: &'static Self = &ColdState {
        aliases_in: Seldom::nothing(),
        aliases_out: Seldom::nothing(),
        monitors: Seldom::nothing(),
        new_monitors: Seldom::nothing(),
        spent: Seldom::nothing(),
        paced: Seldom::nothing(),
        behind: Seldom::nothing(),
        refusals: Seldom::nothing(),
        has_joined_group: false,
    };
}
