//! The protocol between cluster members: frames, the handshake and heartbeats.

pub(super) mod admin_frame;
pub(super) mod contacts;
pub(super) mod dispatch;
pub(super) mod frame;
mod frame_view;
pub(super) mod handshake;
pub(super) mod heartbeats;
pub(super) mod link;
mod link_frame;
mod pacing;
pub(super) mod piggyback;
mod receive;
pub(super) mod segment_frame;
pub(super) mod status;
pub(super) mod validate_frame;
