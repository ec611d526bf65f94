//! Encrypts one response to an RPC between members, so that it is protected even on a link without TLS.
//!
//! Both sides use a new X25519 key, so a recording stays unreadable even if the cluster secret is empty
//! or leaks later. The ChaCha20-Poly1305 key also depends on that secret, so a man in the middle
//! without the secret can neither read nor forge a response.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_common::secret::Secret;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};

pub(super) type PublicKey = [u8; 32];

/// An ephemeral X25519 key pair, used to encrypt or decrypt a single message.
pub(super) struct KeyPair {
    private: EphemeralPrivateKey,
    pub(super) public: PublicKey,
}

/// An encrypted message.
#[derive(Serialize, Deserialize)]
pub(super) struct SealedMessage {
    sender: PublicKey,
    /// The encrypted message, in base64.
    ciphertext: String,
}

impl KeyPair {
    /// Generates an ephemeral key pair. Returns `None` if the random number generator fails.
    pub(super) fn generate() -> Option<Self> {
        let private = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).ok()?;
        let public = private.compute_public_key().ok()?.as_ref().try_into().ok()?;
        Some(KeyPair { private, public })
    }

    /// Derives the message key. `transcript` has the public keys of the sender and the recipient.
    fn agree(
        self,
        peer: PublicKey,
        transcript: [PublicKey; 2],
        secret: &Secret,
    ) -> Option<(LessSafeKey, Nonce)> {
        let derive =
            |shared: &[u8]| secret.prove(&[b"quorate sealed response", shared, transcript.as_flattened()]);
        let key = agree_ephemeral(self.private, &UnparsedPublicKey::new(&X25519, peer), derive).ok()?;
        let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).ok()?);
        // A constant nonce is safe, because each key encrypts one message.
        Some((key, Nonce::assume_unique_for_key([0; NONCE_LEN])))
    }
}

impl SealedMessage {
    /// Encrypts `message`. `None` if `recipient` is invalid or the random number generator fails.
    pub(super) fn new(mut message: Vec<u8>, recipient: PublicKey, secret: &Secret) -> Option<Self> {
        let own = KeyPair::generate()?;
        let sender = own.public;
        let (key, nonce) = own.agree(recipient, [sender, recipient], secret)?;
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut message).ok()?;
        Some(SealedMessage { sender, ciphertext: STANDARD.encode(message) })
    }

    /// Decrypts the message. `None` if it was altered, or sealed for another recipient or secret.
    pub(super) fn open(&self, recipient: KeyPair, secret: &Secret) -> Option<Vec<u8>> {
        let transcript = [self.sender, recipient.public];
        let (key, nonce) = recipient.agree(self.sender, transcript, secret)?;
        let mut message = STANDARD.decode(&self.ciphertext).ok()?;
        Some(key.open_in_place(nonce, Aad::empty(), &mut message).ok()?.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyPair, SealedMessage, Secret};

    #[test]
    fn only_the_recipient_with_the_same_secret_opens_an_unaltered_message() {
        for secret in [&Secret::none(), &Secret::from_bytes("0123456789abcdef")] {
            let seal = || {
                let key = KeyPair::generate().expect("a key");
                (SealedMessage::new(b"tags".to_vec(), key.public, secret).expect("a valid key"), key)
            };
            let (sealed, key) = seal();
            assert_eq!(sealed.open(key, secret), Some(b"tags".to_vec()));
            assert_eq!(sealed.open(seal().1, secret), None);
            let (sealed, key) = seal();
            assert_eq!(sealed.open(key, &Secret::from_bytes("another")), None);
            let (mut sealed, key) = seal();
            sealed.ciphertext.insert_str(0, "AAAA");
            assert_eq!(sealed.open(key, secret), None);
            assert!(SealedMessage::new(Vec::new(), [0; 32], secret).is_none(), "a low-order key is refused");
        }
    }
}
