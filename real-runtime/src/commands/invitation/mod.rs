//! The data that `quorate invite`, `quorate join` and the members exchange to add a node to a
//! cluster. `invite` creates a token on the host that has the CA key, and `join` redeems the token
//! on the new host.
//!
//! ```text
//!   quorate invite                      quorate join                            a member
//!     signs a certificate  ── token ──►   stores the certificate
//!     key = HMAC(secret, expiry)          proves that it has the key ──────────► checks the expiry
//!                                         ◄── the secret, passwords, settings, over TLS
//!                                         does a dry run of its startup
//!                                         requests to join, as an operator ────►
//!                                         serves
//! ```
//!
//! The token does not contain the cluster secret. Members derive the token's key from the secret
//! and the token's expiry time, so they need not store invitations.

#[cfg(test)]
mod tests;
pub(super) mod token;
