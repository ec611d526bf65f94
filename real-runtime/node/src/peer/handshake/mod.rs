//! The handshake that opens a connection between two members.
//!
//! ```text
//!   dialler                                   acceptor
//!     Hello: cluster, from, to, epoch, nonce ─►
//!     ◄── Challenge: epoch, nonce, proof            or Refused
//!     Proof ──►                                     or Refused
//!     ◄── Welcome                                   or Refused
//! ```
//!
//! A proof is an HMAC-SHA-256 keyed with the cluster secret. It covers the prover's role and the
//! transcript so far, which includes a fresh nonce from each side, so it cannot be replayed on
//! another connection. The role and both node IDs also prevent reflecting a proof back to its
//! sender. `epoch` is the sender's boot epoch.
//!
//! A dialler that identifies as [`OPERATOR`] is an admin client rather than a member. Knowing the
//! secret is sufficient authorization. After the handshake, its connection carries admin requests
//! ([`super::admin_protocol`]).
//!
//! The protocol logic is a sans-IO state machine. [`dial`] and [`accept`] run it over a stream.

mod exchange;

pub(crate) use exchange::{HandshakeExchange, HandshakeStep, READ_BYTES_MAX};

pub use super::hello::Nonce;
use super::refusal::Refusal;
use broker_core::ids::NodeId;
pub use quorate_common::secret::NAME_BYTES_MAX;
use quorate_common::secret::Secret;
use std::fmt;
use std::future::Future;
use std::io;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

/// Nonce suffix by which a member advertises that it can send frames on a connection that it
/// accepted. A link with an outdated member needs no marker, so that the core can refuse that member with a
/// message.
pub(super) const DUPLEX_MARKER: [u8; 8] = *b"talkback";

/// The longer nonce suffix by which a member advertises that it also sends keep-alives wherever it sends
/// frames. It ends in [`DUPLEX_MARKER`], and leaves 128 random bits.
pub(super) const DUPLEX_KEEP_ALIVE_MARKER: [u8; 16] = *b"livenesstalkback";

/// Timeout for connecting and completing the handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The node ID with which an admin client dials. No member has this ID.
pub const OPERATOR: NodeId = NodeId(0);

/// The node ID with which an invited node dials. In that node's [`Identity`], `boot_epoch` holds the
/// invitation's expiry in Unix seconds instead of a boot epoch, and `secret` is the key from the
/// invitation token.
pub const INVITED: NodeId = NodeId(u32::MAX);

/// A wildcard node ID to dial: an admin client or invited node uses it to accept whichever member
/// answers.
pub const ANY_NODE: NodeId = NodeId(0);

/// This node's identity in the handshake.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The name of the cluster, of at most [`NAME_BYTES_MAX`] bytes.
    pub cluster: String,
    /// This node's ID.
    pub node: NodeId,
    /// This node's boot epoch, which increases with each start.
    pub boot_epoch: u64,
    /// The shared cluster secret.
    pub secret: Secret,
}

/// The authenticated identity of the remote side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The remote node's ID.
    pub node: NodeId,
    /// The remote node's boot epoch, which increases with each start of that node.
    pub boot_epoch: u64,
}

/// The outcome of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HandshakeOutcome {
    /// The remote side's identity.
    pub(crate) peer: Peer,
    /// Whether both sides can send frames on a connection that they accepted.
    pub(crate) is_duplex: bool,
    /// Whether a side that sends frames on a connection that it accepted also sends keep-alives there.
    pub(crate) has_duplex_keep_alives: bool,
}

/// Why a handshake failed.
#[derive(Debug)]
pub enum HandshakeError {
    /// The connection failed, timed out or was closed during the handshake.
    Lost(io::Error),
    /// The other side sent a malformed or unexpected message.
    Nonsense,
    /// This side refused the other one.
    Refused {
        /// The node ID that the other side claims. It may be unauthenticated.
        who: Option<NodeId>,
        /// The reason for the refusal.
        why: Refusal,
    },
    /// The other side refused this one. `None` if this version does not know the reason code.
    RefusedByThem(Option<Refusal>),
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandshakeError::Lost(error) if error.kind() == io::ErrorKind::UnexpectedEof => f.write_str(
                "the connection ended during the handshake; if only one of the two members uses TLS, set \
                 `cluster.ca` on all members or on none",
            ),
            HandshakeError::Lost(error) => write!(f, "the connection failed during the handshake: {error}"),
            HandshakeError::Nonsense => f.write_str(
                "the peer does not speak the cluster protocol; correct the address, or set `cluster.ca` on \
                     all members or on none",
            ),
            HandshakeError::Refused { why, .. } => write!(f, "this node refused the peer: {why}"),
            HandshakeError::RefusedByThem(Some(why)) => write!(f, "the peer refused this node: {why}"),
            HandshakeError::RefusedByThem(None) => {
                f.write_str("the peer refused this node with an unknown reason code; see the log of the peer")
            }
        }
    }
}

impl std::error::Error for HandshakeError {}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        HandshakeError::Lost(error)
    }
}

/// Performs the dialler's side of the handshake with node `target`. `nonce` must be fresh and
/// random. `min_boot_epoch` is the highest boot epoch seen from `target` so far.
///
/// # Errors
/// If either side refuses the other, or the connection fails. The connection is unusable
/// afterwards.
pub async fn dial<S>(
    stream: &mut S,
    identity: &Identity,
    target: NodeId,
    nonce: Nonce,
    min_boot_epoch: u64,
) -> Result<Peer, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (exchange, hello) = HandshakeExchange::dial(identity, target, nonce);
    send(stream, &hello).await?;
    complete(stream, exchange, identity, |_| Some(min_boot_epoch)).await
}

/// Performs the acceptor's side of the handshake and returns the dialler's identity. `nonce` must
/// be fresh and random. `min_boot_epoch` returns the highest boot epoch seen from a member, or
/// `None` for a non-member. The boot epoch of [`OPERATOR`] is not checked.
///
/// # Errors
/// If either side refuses the other, or the connection fails. The connection is unusable
/// afterwards.
pub async fn accept<S>(
    stream: &mut S,
    identity: &Identity,
    nonce: Nonce,
    min_boot_epoch: impl Fn(NodeId) -> Option<u64>,
) -> Result<Peer, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    complete(stream, HandshakeExchange::accept(nonce, now_s()), identity, min_boot_epoch).await
}

/// Applies the handshake timeout to `handshake`, which may include connecting.
///
/// # Errors
/// Any error of `handshake`. A timeout is reported as a lost connection.
pub async fn with_timeout<T>(
    handshake: impl Future<Output = Result<T, HandshakeError>>,
) -> Result<T, HandshakeError> {
    match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(outcome) => outcome,
        Err(_) => Err(HandshakeError::Lost(io::ErrorKind::TimedOut.into())),
    }
}

/// Generates a fresh random nonce.
///
/// # Errors
/// If the operating system's random number generator fails.
pub fn nonce() -> io::Result<Nonce> {
    let mut nonce = [0; 32];
    getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(nonce)
}

/// Generates a member's nonce, whose suffix advertises its capabilities.
///
/// # Errors
/// If the operating system's random number generator fails.
pub(crate) fn member_nonce() -> io::Result<Nonce> {
    let mut nonce = nonce()?;
    *nonce.last_chunk_mut().expect("a nonce is longer than the marker") = DUPLEX_KEEP_ALIVE_MARKER;
    Ok(nonce)
}

/// The current Unix time in seconds.
pub(crate) fn now_s() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Runs `exchange` to completion, without reading past the end of the handshake.
async fn complete<S>(
    stream: &mut S,
    mut exchange: HandshakeExchange,
    identity: &Identity,
    min_boot_epoch: impl Fn(NodeId) -> Option<u64>,
) -> Result<Peer, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut buffer = [0; READ_BYTES_MAX];
    loop {
        let bytes = &mut buffer[..exchange.bytes_wanted()];
        stream.read_exact(bytes).await?;
        let step = exchange.receive(&mut &*bytes, identity, &min_boot_epoch);
        match step {
            HandshakeStep::Incomplete => {}
            HandshakeStep::Reply(message) => send(stream, &message).await?,
            HandshakeStep::Done { outcome, reply } => {
                if let Some(message) = reply {
                    send(stream, &message).await?;
                }
                return Ok(outcome.peer);
            }
            HandshakeStep::Failed { error, reply } => {
                // Shut down gracefully, so that the peer receives the refusal before the close. If
                // that fails, the reason is still logged on this side.
                if let Some(message) = reply
                    && send(stream, &message).await.is_ok()
                {
                    let _ = stream.shutdown().await;
                }
                return Err(error);
            }
        }
    }
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, message: &[u8]) -> io::Result<()> {
    stream.write_all(message).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests;
