//! Packets from clients: validation, ordering and acknowledgement.

pub mod acknowledge;
pub(crate) mod dispatch;
pub(crate) mod order;
pub(crate) mod pending;
pub(crate) mod publish;
pub(crate) mod refusal_order;
pub(crate) mod unconfirmed_refusals;
