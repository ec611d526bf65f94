//! The lifecycle of a connection: CONNECT, authentication, session takeover and disconnect.

pub(crate) mod disconnect;
pub(crate) mod enhanced_auth;
pub(crate) mod handshake;
pub(crate) mod hang_up;
pub(crate) mod refusal;
pub(crate) mod session_owner;
pub mod session_takeover;
pub(crate) mod successors;
