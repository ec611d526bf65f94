//! The protocol that carries the core's frames between the members of a cluster. Each member dials
//! every other one and sends its frames on the connection that it dialled, so two members have two
//! connections:
//!
//! ```text
//!   member 1 ── dialled by 1: frames and keep-alives ──► member 2
//!   member 1 ◄── dialled by 2: frames and keep-alives ── member 2
//! ```
//!
//! A connection begins with a [`handshake`], in which both sides prove that they know the cluster's
//! secret without sending it. Then it carries [`frames`] from the dialler to the other side.
//! Operators dial members too. Their connections carry questions one way and answers the other
//! ([`operator`]). The protocol works over any stream of bytes, so TLS can stand between it and the
//! socket. The secret authenticates the two sides. It does not encrypt what follows.
//!
//! The sans-IO state machine in `links` decides when to dial, and pairs the two connections.

pub mod frames;
pub mod handshake;
mod hello;
pub(crate) mod links;
pub mod operator;
mod refusal;
mod secret;
#[cfg(test)]
mod tests;

pub use refusal::Refusal;
pub use secret::{SECRET_BYTES_LEAST, Secret, new_secret};
