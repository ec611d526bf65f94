//! The keys that all generated chains share. No verdict depends on their random values.

use super::der::{oid, sequence};
use super::openssl;
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};
use std::fs;
use std::path::Path;

/// A key's index. Those below [`KeyId::P384`] are on the curve P-256.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyId(pub(super) u8);

impl KeyId {
    /// A key that no chain uses otherwise. Each lower index is the key for that depth in a chain.
    pub(super) const SPARE: Self = KeyId(5);
    pub(super) const P384: Self = KeyId(6);
    pub(super) const ED25519: Self = KeyId(7);
    pub(super) const RSA_2048: Self = KeyId(8);
    pub(super) const RSA_1024: Self = KeyId(9);
    pub(super) const P192: Self = KeyId(10);
    pub(super) const P521: Self = KeyId(11);

    /// The encoded identifier of this key's signatures with `digest`, or with its usual digest.
    pub(super) fn signature_algorithm(self, digest: Option<&str>) -> Vec<u8> {
        let rsa = |last: u8| sequence(&[oid(&[42, 134, 72, 134, 247, 13, 1, 1, last]), vec![5, 0]]);
        let ecdsa = |last: &[u8]| sequence(&[oid(&[&[42, 134, 72, 206, 61, 4], last].concat())]);
        match (self, digest) {
            (Self::ED25519, _) => sequence(&[oid(&[43, 101, 112])]),
            (Self::RSA_2048 | Self::RSA_1024, None) => rsa(11),
            (Self::RSA_2048 | Self::RSA_1024, Some("-sha1")) => rsa(5),
            (Self::RSA_2048 | Self::RSA_1024, Some(_)) => rsa(13),
            (Self::P384, None) => ecdsa(&[3, 3]),
            (_, None) => ecdsa(&[3, 2]),
            (_, Some("-sha1")) => ecdsa(&[1]),
            (_, Some(_)) => ecdsa(&[3, 4]),
        }
    }
}

pub(super) struct TestKeys<'a> {
    folder: &'a Path,
    /// Each public key, and its key pair if `ring` can sign with it.
    keys: Vec<(Vec<u8>, Option<KeyPair>)>,
}

impl<'a> TestKeys<'a> {
    /// Generates the keys, and stores them in `folder` for OpenSSL.
    pub(super) fn generate(folder: &'a Path) -> Self {
        let by_openssl = |index: u8, options: &str| {
            openssl::output(folder, &format!("genpkey -out {index}.key -algorithm {options}"));
            let pem = fs::read_to_string(folder.join(format!("{index}.key"))).expect("a key file");
            let public_key = openssl::output(folder, &format!("pkey -in {index}.key -pubout -outform der"));
            (public_key, KeyPair::from_pem(&pem).ok())
        };
        let by_ring = |index: u8, algorithm| {
            let pair = KeyPair::generate_for(algorithm).expect("a key");
            fs::write(folder.join(format!("{index}.key")), pair.serialize_pem()).expect("writable");
            (pair.subject_public_key_info(), Some(pair))
        };
        let generate = |index| match KeyId(index) {
            KeyId::P384 => by_ring(index, &rcgen::PKCS_ECDSA_P384_SHA384),
            KeyId::ED25519 => by_ring(index, &rcgen::PKCS_ED25519),
            KeyId::RSA_2048 => by_openssl(index, "rsa -pkeyopt rsa_keygen_bits:2048"),
            KeyId::RSA_1024 => by_openssl(index, "rsa -pkeyopt rsa_keygen_bits:1024"),
            KeyId::P192 => by_openssl(index, "ec -pkeyopt ec_paramgen_curve:P-192"),
            KeyId::P521 => by_openssl(index, "ec -pkeyopt ec_paramgen_curve:P-521"),
            _ => by_ring(index, &rcgen::PKCS_ECDSA_P256_SHA256),
        };
        TestKeys { folder, keys: (0..=KeyId::P521.0).map(generate).collect() }
    }

    pub(super) fn public_key(&self, key: KeyId) -> Vec<u8> {
        self.keys[usize::from(key.0)].0.clone()
    }

    /// `digest` is `-sha1`, `-sha512`, or `None` for the key's usual digest. Ed25519 has no choice.
    pub(super) fn sign(&self, key: KeyId, digest: Option<&str>, data: &[u8]) -> Vec<u8> {
        match &self.keys[usize::from(key.0)].1 {
            Some(pair) if digest.is_none() || key == KeyId::ED25519 => pair.sign(data).expect("a signature"),
            _ => {
                fs::write(self.folder.join("data"), data).expect("writable");
                let digest = digest.unwrap_or("-sha256");
                openssl::output(self.folder, &format!("dgst {digest} -sign {}.key data", key.0))
            }
        }
    }
}
