//! What few connections need.

use super::alias;
use super::spent::Spent;
use super::unconfirmed_refusals::UnconfirmedRefusals;
use super::waiting::{Behind, Paced};
use crate::base::seldom::{Nothing, Seldom};
use crate::topic::TopicFilter;

/// The parts of a [`Link`](super::link::Link) that few clients need. So the others pay for one pointer.
#[derive(Debug, Default)]
pub(super) struct Rare {
    pub(super) aliases_in: Seldom<alias::Incoming>,
    pub(super) aliases_out: Seldom<alias::Outgoing>,
    /// Filters by which the client watches `$SYS/broker/`.
    pub(super) monitors: Seldom<Vec<TopicFilter>>,
    /// Those of them for which nothing was sent yet.
    pub(super) new_monitors: Seldom<Vec<TopicFilter>>,
    /// Needed only if clients have rates.
    pub(super) spent: Seldom<Spent>,
    /// QoS 0 messages that wait for the socket.
    pub(super) paced: Seldom<Paced>,
    pub(super) behind: Seldom<Behind>,
    pub(super) refusals: Seldom<UnconfirmedRefusals>,
    /// Whether the connection has asked for a shared subscription.
    pub(super) has_joined_group: bool,
}

impl Nothing for Rare {
    const NOTHING: &'static Self = &Rare {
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
