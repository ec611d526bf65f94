//! One side of a handshake as a sans-IO state machine: bytes in, replies and an outcome out. It has
//! no timeout; the caller owns the time.

use super::{
    ANY_NODE, DUPLEX_KEEP_ALIVE_MARKER, DUPLEX_MARKER, HandshakeError, HandshakeOutcome, INVITED, Identity,
    Nonce, OPERATOR, Peer,
};
use crate::peer::hello::{BODY_BYTES_MAX, Challenge, HEADER_BYTES, HandshakeHeader, Hello, Message};
use crate::peer::refusal::Refusal;
use broker_core::ids::NodeId;
use bytes::{Buf, BufMut as _};
use quorate_common::secret::{PROOF_BYTES, Secret};

/// Domain separation labels that start the proof of each role.
const DIALLER: &[u8] = b"quorate link: dialler";
pub(super) const DIALLED: &[u8] = b"quorate link: dialled";

/// Upper bound on [`HandshakeExchange::bytes_wanted`].
pub(crate) const READ_BYTES_MAX: usize = BODY_BYTES_MAX;

/// A handshake in progress. Drop it after [`HandshakeStep::Done`] or [`HandshakeStep::Failed`].
#[derive(Debug)]
pub(crate) struct HandshakeExchange {
    /// This side's nonce.
    nonce: Nonce,
    state: HandshakeState,
    /// The received part of the next message.
    input: Vec<u8>,
}

/// The handshake message that this side expects next. The `hello` and `challenge` fields keep the
/// encoded earlier messages, because they are inputs to the HMAC proofs.
#[derive(Debug)]
enum HandshakeState {
    Challenge { target: NodeId, hello: Vec<u8> },
    Welcome { outcome: HandshakeOutcome },
    Hello { wall_s: u64 },
    Proof { outcome: HandshakeOutcome, secret: Secret, hello: Vec<u8>, challenge: Vec<u8> },
}

/// The result of [`HandshakeExchange::receive`].
#[derive(Debug)]
pub(crate) enum HandshakeStep {
    /// The next message is not complete yet.
    Incomplete,
    /// Send this message and go on reading.
    Reply(Vec<u8>),
    /// The other side is authenticated. Send `reply` before any frame.
    Done { outcome: HandshakeOutcome, reply: Option<Vec<u8>> },
    /// The handshake has failed. Send `reply`, then close the connection.
    Failed { error: HandshakeError, reply: Option<Vec<u8>> },
}

impl HandshakeExchange {
    /// Starts the dialler's side of a handshake with `target`. Also returns the first message to
    /// send.
    pub(crate) fn dial(identity: &Identity, target: NodeId, nonce: Nonce) -> (Self, Vec<u8>) {
        let cluster = identity.cluster.as_bytes().to_vec();
        let hello = Message::Hello(Hello {
            cluster,
            from: identity.node,
            to: target,
            boot_epoch: identity.boot_epoch,
            nonce,
        })
        .encode();
        let state = HandshakeState::Challenge { target, hello: hello.clone() };
        (HandshakeExchange { nonce, state, input: Vec::new() }, hello)
    }

    /// Starts the acceptor's side. `wall_s` is the current Unix time in seconds, for checking the
    /// expiry of invitations.
    pub(crate) fn accept(nonce: Nonce, wall_s: u64) -> Self {
        HandshakeExchange { nonce, state: HandshakeState::Hello { wall_s }, input: Vec::new() }
    }

    /// Number of bytes still missing from the message header or body being received. Never 0.
    pub(crate) fn bytes_wanted(&self) -> usize {
        let body_bytes = HandshakeHeader::decode(&self.input).map_or(0, |header| header.body_bytes);
        HEADER_BYTES + body_bytes - self.input.len()
    }

    /// Consumes at most [`HandshakeExchange::bytes_wanted`] of `bytes`. `min_boot_epoch` returns the highest
    /// boot epoch seen from a member, or `None` for a non-member.
    pub(crate) fn receive(
        &mut self,
        bytes: &mut impl Buf,
        identity: &Identity,
        min_boot_epoch: impl Fn(NodeId) -> Option<u64>,
    ) -> HandshakeStep {
        let wanted = self.bytes_wanted();
        self.input.put(bytes.take(wanted));
        if self.input.len() < HEADER_BYTES {
            return HandshakeStep::Incomplete;
        }
        let Some(header) = HandshakeHeader::decode(&self.input) else {
            return fail(HandshakeError::Nonsense);
        };
        if self.input.len() < HEADER_BYTES + header.body_bytes {
            return HandshakeStep::Incomplete;
        }
        if !header.is_known() {
            return refuse(self.claimed_peer(), Refusal::UnknownVersion);
        }
        let message = Message::decode(&header, &self.input[HEADER_BYTES..]);
        self.input.clear();
        match message {
            Some(message) => self.on_message(message, identity, min_boot_epoch),
            None => fail(HandshakeError::Nonsense),
        }
    }

    fn on_message(
        &mut self,
        message: Message,
        identity: &Identity,
        min_boot_epoch: impl Fn(NodeId) -> Option<u64>,
    ) -> HandshakeStep {
        match (&self.state, message) {
            (_, Message::Refused(why)) => fail(HandshakeError::RefusedByThem(why)),
            (HandshakeState::Hello { wall_s }, Message::Hello(hello)) => {
                let is_known = min_boot_epoch(hello.from).is_some();
                self.on_hello(hello, identity, is_known, *wall_s)
            }
            (HandshakeState::Challenge { target, hello }, Message::Challenge(challenge)) => {
                if !identity.secret.verify(&[DIALLED, hello, &without_proof(&challenge)], &challenge.proof) {
                    return refuse(Some(*target), Refusal::WrongSecret);
                }
                if min_boot_epoch(*target).is_some_and(|least| challenge.boot_epoch < least) {
                    return refuse(Some(*target), Refusal::OlderBootEpoch);
                }
                let peer = Peer { node: *target, boot_epoch: challenge.boot_epoch };
                let outcome = negotiate(peer, [&self.nonce, &challenge.nonce]);
                let proof = identity.secret.prove(&[DIALLER, hello, &Message::Challenge(challenge).encode()]);
                self.state = HandshakeState::Welcome { outcome };
                HandshakeStep::Reply(Message::Proof(proof).encode())
            }
            (HandshakeState::Proof { outcome, secret, hello, challenge }, Message::Proof(proof)) => {
                let Peer { node, boot_epoch } = outcome.peer;
                if !secret.verify(&[DIALLER, hello, challenge], &proof) {
                    return refuse(Some(node), Refusal::WrongSecret);
                }
                // Check the claimed boot epoch only after the node has authenticated.
                if min_boot_epoch(node).is_some_and(|least| boot_epoch < least) {
                    return refuse(Some(node), Refusal::OlderBootEpoch);
                }
                HandshakeStep::Done { outcome: *outcome, reply: Some(Message::Welcome.encode()) }
            }
            (HandshakeState::Welcome { outcome }, Message::Welcome) => {
                HandshakeStep::Done { outcome: *outcome, reply: None }
            }
            _ => fail(HandshakeError::Nonsense),
        }
    }

    /// Handles the dialler's `Hello`. `is_known` is true if the claimed node ID is a member's.
    fn on_hello(&mut self, hello: Hello, identity: &Identity, is_known: bool, wall_s: u64) -> HandshakeStep {
        let peer = Peer { node: hello.from, boot_epoch: hello.boot_epoch };
        let is_invited = peer.node == INVITED && !is_known;
        if let Some(why) = validate_hello(identity, &hello, peer.node == OPERATOR || is_invited || is_known) {
            return refuse(Some(peer.node), why);
        }
        if is_invited && peer.boot_epoch < wall_s {
            return refuse(Some(peer.node), Refusal::Expired);
        }
        let secret =
            if is_invited { identity.secret.invitation(peer.boot_epoch) } else { identity.secret.clone() };
        let outcome = negotiate(peer, [&self.nonce, &hello.nonce]);
        // The encoding is canonical, so re-encoding reproduces the received bytes.
        let hello = Message::Hello(hello).encode();
        let mut challenge =
            Challenge { boot_epoch: identity.boot_epoch, nonce: self.nonce, proof: [0; PROOF_BYTES] };
        challenge.proof = secret.prove(&[DIALLED, &hello, &without_proof(&challenge)]);
        let challenge = Message::Challenge(challenge).encode();
        self.state = HandshakeState::Proof { outcome, secret, hello, challenge: challenge.clone() };
        HandshakeStep::Reply(challenge)
    }

    /// The node that the other side claims to be, if known.
    fn claimed_peer(&self) -> Option<NodeId> {
        match &self.state {
            HandshakeState::Hello { .. } => None,
            HandshakeState::Challenge { target, .. } => Some(*target),
            HandshakeState::Welcome { outcome } | HandshakeState::Proof { outcome, .. } => {
                Some(outcome.peer.node)
            }
        }
    }
}

fn fail(error: HandshakeError) -> HandshakeStep {
    HandshakeStep::Failed { error, reply: None }
}

fn refuse(who: Option<NodeId>, why: Refusal) -> HandshakeStep {
    let reply = Some(Message::Refused(Some(why)).encode());
    HandshakeStep::Failed { error: HandshakeError::Refused { who, why }, reply }
}

fn validate_hello(identity: &Identity, hello: &Hello, is_member: bool) -> Option<Refusal> {
    if hello.cluster != identity.cluster.as_bytes() {
        Some(Refusal::OtherCluster)
    } else if hello.to != identity.node
        && !(hello.to == ANY_NODE && [OPERATOR, INVITED].contains(&hello.from))
    {
        Some(Refusal::OtherNode)
    } else if hello.from == identity.node {
        Some(Refusal::SameNode)
    } else if !is_member {
        Some(Refusal::NotMember)
    } else {
        None
    }
}

/// Selects the capabilities that both nonces advertise.
fn negotiate(peer: Peer, nonces: [&Nonce; 2]) -> HandshakeOutcome {
    let both_end_in = |marker: &[u8]| nonces.iter().all(|nonce| nonce.ends_with(marker));
    HandshakeOutcome {
        peer,
        is_duplex: both_end_in(&DUPLEX_MARKER),
        has_duplex_keep_alives: both_end_in(&DUPLEX_KEEP_ALIVE_MARKER),
    }
}

/// Encodes `challenge` with its `proof` field zeroed, as input to the HMAC for that field.
pub(super) fn without_proof(challenge: &Challenge) -> Vec<u8> {
    Message::Challenge(Challenge { proof: [0; PROOF_BYTES], ..challenge.clone() }).encode()
}
