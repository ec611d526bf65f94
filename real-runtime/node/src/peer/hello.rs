//! The encoding of the handshake's messages. In every version, a message begins with this header:
//!
//! ```text
//! "QRTLINK\0"   8 bytes
//! version       2 bytes, little-endian like all numbers
//! kind          1 byte
//! length        2 bytes: size of the body
//! ```

use super::refusal::Refusal;
use broker_core::ids::NodeId;
use bytes::{Buf as _, BufMut as _};
use quorate_common::secret::PROOF_BYTES;

/// The first bytes of each message.
pub(super) const MAGIC: [u8; 8] = *b"QRTLINK\0";
/// The link protocol version, which covers the handshake and everything after it.
pub(super) const VERSION: u16 = 1;
/// Size of the message header in bytes.
pub(super) const HEADER_BYTES: usize = 13;
/// The largest body, in bytes. Checked before any of the body is read.
pub(super) const BODY_BYTES_MAX: usize = 512;

/// The length of the handshake message at the start of `bytes`. `None` unless they begin with a whole header.
pub fn handshake_message_bytes(bytes: &[u8]) -> Option<usize> {
    let [.., low, high] = *bytes.first_chunk::<HEADER_BYTES>().filter(|header| header.starts_with(&MAGIC))?;
    Some(HEADER_BYTES + usize::from(u16::from_le_bytes([low, high])))
}

/// A random value that is unique to one handshake.
pub type Nonce = [u8; 32];

/// The header of a handshake message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HandshakeHeader {
    pub(super) version: u16,
    pub(super) kind: u8,
    pub(super) body_bytes: usize,
}

/// The dialler's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) cluster: Vec<u8>,
    /// The dialler's node ID, or 0 for an admin client.
    pub(super) from: NodeId,
    /// The node that the dialler wants to reach.
    pub(super) to: NodeId,
    pub(super) boot_epoch: u64,
    pub(super) nonce: Nonce,
}

/// The acceptor's reply to `Hello`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Challenge {
    pub(super) boot_epoch: u64,
    pub(super) nonce: Nonce,
    pub(super) proof: [u8; PROOF_BYTES],
}

/// A handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message {
    Hello(Hello),
    Challenge(Challenge),
    /// The dialler's HMAC, which proves that it knows the cluster secret.
    Proof([u8; PROOF_BYTES]),
    /// The handshake is done. From here on, the connection carries frames.
    Welcome,
    /// A refusal, which ends the handshake and has the same meaning in every protocol version.
    /// `None` if this version does not know the reason code.
    Refused(Option<Refusal>),
}

const HELLO: u8 = 1;
const CHALLENGE: u8 = 2;
const PROOF: u8 = 3;
const WELCOME: u8 = 4;
const REFUSED: u8 = 255;

impl HandshakeHeader {
    /// The header in `bytes`, or `None` if the sender does not speak this protocol.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.len() < HEADER_BYTES || !bytes.starts_with(&MAGIC) {
            return None;
        }
        bytes.advance(MAGIC.len());
        let (version, kind, body_bytes) =
            (bytes.get_u16_le(), bytes.get_u8(), usize::from(bytes.get_u16_le()));
        (body_bytes <= BODY_BYTES_MAX).then_some(HandshakeHeader { version, kind, body_bytes })
    }

    /// Whether this node can decode the message body: either the sender uses the same protocol
    /// version, or the message is a refusal, which all versions can decode.
    pub(super) fn is_known(&self) -> bool {
        self.version == VERSION || self.kind == REFUSED
    }
}

impl Message {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES + BODY_BYTES_MAX);
        out.put_slice(&MAGIC);
        out.put_u16_le(VERSION);
        out.put_u8(self.kind());
        out.put_u16_le(0);
        self.encode_body(&mut out);
        let body_bytes =
            u16::try_from(out.len() - HEADER_BYTES).expect("a handshake message is shorter than 64 KiB");
        out[HEADER_BYTES - 2..HEADER_BYTES].copy_from_slice(&body_bytes.to_le_bytes());
        out
    }

    /// Decodes the message with this header and body. `None` if it is malformed.
    pub(super) fn decode(header: &HandshakeHeader, mut body: &[u8]) -> Option<Self> {
        let message = match header.kind {
            HELLO => Message::Hello(Hello::decode(&mut body)?),
            CHALLENGE => Message::Challenge(Challenge {
                boot_epoch: body.try_get_u64_le().ok()?,
                nonce: take(&mut body)?,
                proof: take(&mut body)?,
            }),
            PROOF => Message::Proof(take(&mut body)?),
            WELCOME => Message::Welcome,
            // Ignore any bytes after the reason code, because later versions may append fields.
            REFUSED => return Some(Message::Refused(Refusal::from_code(*body.first()?))),
            _ => return None,
        };
        body.is_empty().then_some(message)
    }

    fn kind(&self) -> u8 {
        match self {
            Message::Hello(_) => HELLO,
            Message::Challenge(_) => CHALLENGE,
            Message::Proof(_) => PROOF,
            Message::Welcome => WELCOME,
            Message::Refused(_) => REFUSED,
        }
    }

    fn encode_body(&self, out: &mut Vec<u8>) {
        match self {
            Message::Hello(hello) => hello.encode(out),
            Message::Challenge(challenge) => {
                out.put_u64_le(challenge.boot_epoch);
                out.put_slice(&challenge.nonce);
                out.put_slice(&challenge.proof);
            }
            Message::Proof(proof) => out.put_slice(proof),
            Message::Welcome => {}
            Message::Refused(refusal) => out.put_u8(refusal.map_or(0, Refusal::code)),
        }
    }
}

impl Hello {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(
            u8::try_from(self.cluster.len())
                .expect("configuration checks limit the length of the cluster name"),
        );
        out.put_slice(&self.cluster);
        out.put_u32_le(self.from.0);
        out.put_u32_le(self.to.0);
        out.put_u64_le(self.boot_epoch);
        out.put_slice(&self.nonce);
    }

    fn decode(body: &mut &[u8]) -> Option<Self> {
        let name_bytes = usize::from(body.try_get_u8().ok()?);
        let (cluster, rest) = body.split_at_checked(name_bytes)?;
        *body = rest;
        Some(Hello {
            cluster: cluster.to_vec(),
            from: NodeId(body.try_get_u32_le().ok()?),
            to: NodeId(body.try_get_u32_le().ok()?),
            boot_epoch: body.try_get_u64_le().ok()?,
            nonce: take(body)?,
        })
    }
}

fn take<const N: usize>(body: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = body.split_first_chunk()?;
    *body = rest;
    Some(*first)
}

#[cfg(test)]
mod tests {
    use super::{
        BODY_BYTES_MAX, Challenge, HEADER_BYTES, HandshakeHeader, Hello, Message, NodeId, Refusal, VERSION,
    };

    fn messages() -> [Message; 5] {
        [
            Message::Hello(Hello {
                cluster: b"lab".to_vec(),
                from: NodeId(1),
                to: NodeId(2),
                boot_epoch: 7,
                nonce: [8; 32],
            }),
            Message::Challenge(Challenge { boot_epoch: 9, nonce: [1; 32], proof: [2; 32] }),
            Message::Proof([3; 32]),
            Message::Welcome,
            Message::Refused(Some(Refusal::OtherCluster)),
        ]
    }

    fn decode(bytes: &[u8]) -> Option<Message> {
        let header = HandshakeHeader::decode(bytes)?;
        let body = &bytes[HEADER_BYTES..];
        (body.len() == header.body_bytes).then(|| Message::decode(&header, body))?
    }

    #[test]
    fn handshake_wire_format_is_stable() {
        super::super::tests::assert_golden_round_trip("Handshake", |bytes| {
            decode(bytes).map(|message| message.encode().into())
        });
    }

    #[test]
    fn messages_round_trip() {
        for message in messages() {
            assert_eq!(decode(&message.encode()), Some(message));
        }
    }

    #[test]
    fn truncated_or_padded_messages_are_rejected() {
        for message in messages() {
            let bytes = message.encode();
            let header = HandshakeHeader::decode(&bytes).expect("the input is valid");
            let body = &bytes[HEADER_BYTES..];
            for cut in 0..body.len() {
                assert_eq!(Message::decode(&header, &body[..cut]), None, "{message:?} cut at {cut}");
            }
            let longer = [body, &[0]].concat();
            let is_refused = matches!(message, Message::Refused(_));
            assert_eq!(Message::decode(&header, &longer).is_some(), is_refused, "{message:?}");
            assert!((0..HEADER_BYTES).all(|cut| HandshakeHeader::decode(&bytes[..cut]).is_none()));
        }
    }

    #[test]
    fn header_rejects_wrong_magic_and_oversized_body() {
        let ours = Message::Welcome.encode();
        for place in 0..8 {
            let mut other = ours.clone();
            other[place] ^= 1;
            assert_eq!(HandshakeHeader::decode(&other), None);
        }
        let mut long = ours;
        let most = u16::try_from(BODY_BYTES_MAX).expect("a small number");
        long[11..13].copy_from_slice(&most.to_le_bytes());
        assert!(HandshakeHeader::decode(&long).is_some());
        long[11..13].copy_from_slice(&(most + 1).to_le_bytes());
        assert_eq!(HandshakeHeader::decode(&long), None);
    }

    #[test]
    fn a_refusal_is_understood_in_every_version() {
        let mut bytes = Message::Refused(Some(Refusal::UnknownVersion)).encode();
        bytes[8..10].copy_from_slice(&(VERSION + 1).to_le_bytes());
        let header = HandshakeHeader::decode(&bytes).expect("the header is the same in all versions");
        assert!(header.is_known());
        let body = [bytes[HEADER_BYTES], 1, 2, 3];
        assert_eq!(Message::decode(&header, &body), Some(Message::Refused(Some(Refusal::UnknownVersion))));
        assert_eq!(Message::decode(&header, &[99]), Some(Message::Refused(None)));
    }
}
