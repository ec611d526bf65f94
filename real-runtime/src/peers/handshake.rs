//! The handshake that opens a connection between two members.
//!
//! ```text
//!   dialler                                   dialled
//!     Hello: cluster, from, to, life, nonce ──►
//!     ◄── Challenge: life, nonce, proof             or Refused
//!     Proof ──►                                     or Refused
//!     ◄── Welcome                                   or Refused
//! ```
//!
//! A proof is an HMAC-SHA-256, keyed with the cluster's secret. It covers the role of the side that
//! proves and everything said so far. Each side has added a fresh random number to that, so a proof
//! is valid for one connection only. The role and both nodes are covered too, so a proof cannot be
//! sent back to the side that made it.
//!
//! Whoever dials as [`OPERATOR`] is not a member, but somebody who wants to see and change the
//! members. Knowing the secret is enough for that. After this handshake, the connection carries an
//! operator's frames ([`super::operator`]), not a member's.
//!
//! The rules are in a sans-IO state machine. [`dial`] and [`answer`] run it over a stream.

mod exchange;

pub(crate) use exchange::{Exchange, READ_BYTES_MAX, Step};

pub use super::hello::{NAME_BYTES_MAX, Nonce};
use super::refusal::Refusal;
use super::secret::Secret;
use broker_core::ids::NodeId;
use std::fmt;
use std::future::Future;
use std::io;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

/// The last bytes of the random number of a member that can send on a connection that it has not dialled.
/// Programs that cannot take them for random too.
pub(super) const TALKS_BACK: [u8; 8] = *b"talkback";

/// The longest that a handshake may take, connecting included.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The node number that an operator dials with. No member has this number.
pub const OPERATOR: NodeId = NodeId(0);

/// The node number that a machine with an invitation dials with. Its life is the end of the
/// invitation, in seconds since 1970, and its secret the key for that.
pub const INVITED: NodeId = NodeId(u32::MAX);

/// What an operator, or who is invited, can want instead of a certain member: whoever listens there. Programs of commit
/// 9b8caab refuse that.
pub const ANYBODY: NodeId = NodeId(0);

/// Who this node is.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The name of the cluster, of at most [`NAME_BYTES_MAX`] bytes.
    pub cluster: String,
    /// This node.
    pub node: NodeId,
    /// Which start of the node this is.
    pub life: u64,
    /// The secret that all members know.
    pub secret: Secret,
}

/// Who is at the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Which member.
    pub node: NodeId,
    /// Which life of the member this is.
    pub life: u64,
}

/// The outcome of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Met {
    /// Who is at the other end.
    pub(crate) peer: Peer,
    /// Whether both sides can send on a connection that they have not dialled.
    pub(crate) talks_back: bool,
}

/// Why a handshake failed.
#[derive(Debug)]
pub enum HandshakeError {
    /// The connection broke, or ended in the middle.
    Lost(io::Error),
    /// The other side sent something that no member sends.
    Nonsense,
    /// This side refused the other one.
    Refused {
        /// The node that the other side claims to be. The claim is not proven.
        who: Option<NodeId>,
        /// Why.
        why: Refusal,
    },
    /// The other side refused this one. `None`: this program does not know the reason.
    RefusedByThem(Option<Refusal>),
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandshakeError::Lost(error) if error.kind() == io::ErrorKind::UnexpectedEof => f.write_str(
                "the connection ended during the handshake; if only one of the two members encrypts, set `cluster.ca` on \
                 all or on none",
            ),
            HandshakeError::Lost(error) => write!(f, "the connection broke during the handshake: {error}"),
            HandshakeError::Nonsense => {
                f.write_str(
                    "what answers does not speak as a member of a cluster; correct the address, or set `cluster.ca` on all \
                     members or on none",
                )
            }
            HandshakeError::Refused { why, .. } => write!(f, "refused: {why}"),
            HandshakeError::RefusedByThem(Some(why)) => write!(f, "it refused: {why}"),
            HandshakeError::RefusedByThem(None) => {
                f.write_str("it refused, for a reason that this version does not know")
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

/// Introduces this node to `wanted` on a connection that this node dialled. `nonce` must be fresh
/// and random. `life_least` is the highest life of `wanted` that was ever seen.
///
/// # Errors
/// If either side refuses the other, or the connection breaks. The connection is of no more use
/// then.
pub async fn dial<S>(
    stream: &mut S,
    us: &Identity,
    wanted: NodeId,
    nonce: Nonce,
    life_least: u64,
) -> Result<Peer, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (exchange, hello) = Exchange::dial(us, wanted, nonce);
    send(stream, &hello).await?;
    complete(stream, exchange, us, |_| Some(life_least)).await
}

/// Learns who has dialled this node: a member, or [`OPERATOR`], whose life is not checked. `nonce`
/// must be fresh and random. `life_least` returns the highest life of a member that was ever seen,
/// or `None` for a node that is not a member.
///
/// # Errors
/// If either side refuses the other, or the connection breaks. The connection is of no more use
/// then.
pub async fn answer<S>(
    stream: &mut S,
    us: &Identity,
    nonce: Nonce,
    life_least: impl Fn(NodeId) -> Option<u64>,
) -> Result<Peer, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    complete(stream, Exchange::answer(nonce, now_s()), us, life_least).await
}

/// Limits how long a handshake may take, connecting included.
///
/// # Errors
/// Those of the handshake. A timeout is reported as a lost connection.
pub async fn in_time<T>(
    handshake: impl Future<Output = Result<T, HandshakeError>>,
) -> Result<T, HandshakeError> {
    match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(outcome) => outcome,
        Err(_) => Err(HandshakeError::Lost(io::ErrorKind::TimedOut.into())),
    }
}

/// A random number that no other handshake has.
///
/// # Errors
/// If the system provides no random numbers.
pub fn nonce() -> io::Result<Nonce> {
    let mut nonce = [0; 32];
    getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(nonce)
}

/// The random number of a member, which also says that it can send on a connection that it has not dialled.
///
/// # Errors
/// If the system provides no random numbers.
pub(crate) fn member_nonce() -> io::Result<Nonce> {
    let mut nonce = nonce()?;
    *nonce.last_chunk_mut().expect("it is longer") = TALKS_BACK;
    Ok(nonce)
}

/// Seconds since 1970.
pub(crate) fn now_s() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Runs `exchange` to its end. Reads no byte beyond the handshake.
async fn complete<S>(
    stream: &mut S,
    mut exchange: Exchange,
    us: &Identity,
    life_least: impl Fn(NodeId) -> Option<u64>,
) -> Result<Peer, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut buffer = [0; READ_BYTES_MAX];
    loop {
        let bytes = &mut buffer[..exchange.bytes_wanted()];
        stream.read_exact(bytes).await?;
        let step = exchange.receive(&mut &*bytes, us, &life_least);
        match step {
            Step::Incomplete => {}
            Step::Reply(message) => send(stream, &message).await?,
            Step::Done { met, reply } => {
                if let Some(message) = reply {
                    send(stream, &message).await?;
                }
                return Ok(met.peer);
            }
            Step::Failed { error, reply } => {
                // The shutdown makes the refusal arrive before the end of the connection. If the
                // other side does not get the refusal, this side's log still has the reason.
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
