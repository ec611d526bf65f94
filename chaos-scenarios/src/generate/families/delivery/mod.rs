//! Scenarios of message delivery and acknowledgement on one node.

pub(super) mod bridge_resume;
pub(super) mod flapping_link;
pub(super) mod id_wrap;
pub(super) mod lost_pubrel;
pub(super) mod pipelining;
pub(super) mod pubcomp_without_delivery;
pub(super) mod qos2_replay;
pub(super) mod resubscribe;
pub(super) mod shared_backlog;
pub(super) mod shared_redispatch;
pub(super) mod slow_consumer;
pub(super) mod suback_route;
pub(super) mod subscribe_to_retained;
pub(super) mod unseen_refusal;
