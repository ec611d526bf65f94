//! Connection state that most clients never use.

use super::flow_control::token_bucket::RateLimiter;
use super::inbound::unconfirmed_refusals::UnconfirmedRefusals;
use super::outbound::delivery_queues::{Qos0Backlog, RetainedBarrier};
use super::topic_alias;
use crate::base::lazy_box::{Empty, LazyBox};
use crate::topic::TopicFilter;

/// The cold fields of a [`Link`](super::connected_client::ConnectedClient). They are allocated lazily, so most clients pay
/// for one pointer only.
#[derive(Debug, Default)]
pub(crate) struct ColdState {
    pub(crate) aliases_in: LazyBox<topic_alias::Incoming>,
    pub(crate) aliases_out: LazyBox<topic_alias::Outgoing>,
    /// The client's subscriptions to `$SYS/broker/` statistics.
    pub(crate) monitors: LazyBox<Vec<TopicFilter>>,
    /// The filters in `monitors` that have not received their initial values yet.
    pub(crate) new_monitors: LazyBox<Vec<TopicFilter>>,
    /// The rate limiter state, allocated only if rate limits are set.
    pub(crate) spent: LazyBox<RateLimiter>,
    /// QoS 0 messages that wait for space in the send buffer.
    pub(crate) paced: LazyBox<Qos0Backlog>,
    pub(crate) behind: LazyBox<RetainedBarrier>,
    pub(crate) refusals: LazyBox<UnconfirmedRefusals>,
    /// Whether the connection has asked for a shared subscription.
    pub(crate) has_joined_group: bool,
}

impl Empty for ColdState {
    const NOTHING: &'static Self = &ColdState {
        aliases_in: LazyBox::nothing(),
        aliases_out: LazyBox::nothing(),
        monitors: LazyBox::nothing(),
        new_monitors: LazyBox::nothing(),
        spent: LazyBox::nothing(),
        paced: LazyBox::nothing(),
        behind: LazyBox::nothing(),
        refusals: LazyBox::nothing(),
        has_joined_group: false,
    };
}
