//! The types of private key that `quorate certs` generates.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256};
use rsa::pkcs8::EncodePrivateKey as _;
use std::error::Error;

/// The RSA key size: the smallest that Apple and rustls accept, and the largest for many microcontrollers.
const RSA_BITS: usize = 2_048;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyType {
    /// ECDSA with P-256, which has the faster handshakes.
    #[default]
    Ecdsa,
    Rsa,
}

impl KeyType {
    /// The type of `key`. Every key other than RSA counts as ECDSA, whose cipher suites it uses.
    pub(super) fn of(key: &KeyPair) -> Self {
        if key.is_compatible(&PKCS_RSA_SHA256) { KeyType::Rsa } else { KeyType::Ecdsa }
    }

    pub(super) fn generate(self) -> Result<KeyPair, Box<dyn Error>> {
        Ok(match self {
            KeyType::Ecdsa => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?,
            // ring signs with RSA keys, but cannot generate them.
            KeyType::Rsa => {
                let key = rsa::PrivateKey::new(&mut getrandom::SysRng, RSA_BITS)?;
                KeyPair::try_from(key.to_pkcs8_der()?.as_bytes())?
            }
        })
    }
}
