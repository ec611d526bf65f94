//! The shared secret that authenticates cluster members.

use crate::error::Failure;
use crate::text_file::{self, utf16_encoding};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use std::fmt;
use std::io;
use std::path::Path;

/// Minimum secret length in bytes. An eavesdropper could brute-force a shorter secret from a
/// recorded handshake.
pub(crate) const SECRET_BYTES_MIN: usize = 16;

/// Maximum secret length in bytes. A longer file is most likely the wrong file.
const SECRET_BYTES_MAX: usize = 4_096;

/// Maximum length of the cluster name that a proof covers, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// Size of a proof (an HMAC-SHA-256 tag) in bytes.
pub const PROOF_BYTES: usize = 32;

/// The secret shared by all members of a cluster. It is sent only to invited nodes and never
/// printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

/// The UTF-8 byte order mark, which some editors prepend.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Generates a random secret as hexadecimal text.
///
/// # Errors
/// If the operating system's random number generator fails.
pub fn new_secret() -> io::Result<String> {
    let mut bytes = [0_u8; 32];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

impl Secret {
    /// The empty secret. It authenticates nobody, so use it only if nothing but members can reach
    /// the peer port.
    pub fn none() -> Self {
        Secret(Vec::new())
    }

    /// Creates a secret without a length check. The caller is responsible for its strength.
    pub fn from_bytes(bytes: impl Into<Vec<u8>>) -> Self {
        Secret(bytes.into())
    }

    /// Reads the secret from the file at `path`, trimming leading and trailing whitespace.
    ///
    /// # Errors
    /// If the file cannot be read, or is too short or too long for a secret.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let failure = |why: String| {
            let path = path.display();
            Failure::run(format!(
                "the cluster secret in {path} {why}; give all members a file with the same random bytes, such as \
                 the output of `openssl rand -hex 32`"
            ))
        };
        // One byte more than the limit is enough to notice a longer file.
        let bytes = text_file::read_prefix(path, SECRET_BYTES_MAX as u64 + 1)
            .map_err(|error| failure(format!("cannot be read: {error}")))?;
        let secret = bytes.trim_ascii();
        if secret.len() < SECRET_BYTES_MIN {
            let len = secret.len();
            return Err(failure(format!("has {len} bytes, but needs at least {SECRET_BYTES_MIN}")));
        }
        if bytes.len() > SECRET_BYTES_MAX {
            return Err(failure(format!("has more than {SECRET_BYTES_MAX} bytes")));
        }
        if bytes.starts_with(BYTE_ORDER_MARK) || utf16_encoding(&bytes).is_some() {
            let file = path.display();
            tracing::warn!(
                name: "secret_has_marks", target: "peers",
                "the cluster secret in {file} has a byte-order mark or is UTF-16, so it differs from the same text \
                 in a plain file; copy the same file to all members"
            );
        }
        Ok(Secret(secret.to_vec()))
    }

    /// Derives the key of an invitation that expires at `until_s`, in Unix seconds. The key reveals
    /// nothing about the secret, and members derive it again to verify an invited node.
    pub fn invitation(&self, until_s: u64) -> Secret {
        Secret(self.prove(&[b"quorate invitation", &until_s.to_le_bytes()]).to_vec())
    }

    /// The raw bytes, for encoding an invitation token.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Computes the HMAC of `parts`, which proves knowledge of the secret.
    pub fn prove(&self, parts: &[&[u8]]) -> [u8; PROOF_BYTES] {
        self.mac(parts).finalize().into_bytes().into()
    }

    /// Checks in constant time whether `proof` is the HMAC of `parts`.
    pub fn verify(&self, parts: &[&[u8]], proof: &[u8; PROOF_BYTES]) -> bool {
        self.mac(parts).verify_slice(proof).is_ok()
    }

    fn mac(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC accepts keys of any length");
        for part in parts {
            // Include the length of each part, so that two different lists never give the same
            // bytes.
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        mac
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

#[cfg(test)]
mod tests {
    use super::{SECRET_BYTES_MIN, Secret};

    fn read(bytes: &[u8]) -> Result<Secret, String> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("secret");
        std::fs::write(&path, bytes).expect("a new file");
        Secret::read(&path).map_err(|failure| failure.to_string())
    }

    #[test]
    fn a_secret_is_read_without_the_line_end() {
        assert_eq!(read(b"0123456789abcdef\n"), Ok(Secret(b"0123456789abcdef".to_vec())));
        assert_eq!(read(&[0xFF; 4_096]), Ok(Secret(vec![0xFF; 4_096])));
    }

    #[test]
    fn too_short_or_too_long_secret_is_rejected() {
        let short = read(b"0123456789abcde \n").expect_err("15 bytes");
        assert!(short.contains("has 15 bytes, but needs at least 16"), "{short}");
        assert!(!short.contains("0123"), "{short}");
        assert!(read(&[0xFF; 4_097]).expect_err("too long").contains("more than 4096 bytes"));
        let missing = Secret::read(std::path::Path::new("/nowhere/secret")).expect_err("no file");
        assert!(missing.to_string().contains("/nowhere/secret cannot be read: "), "{missing}");
    }

    #[test]
    fn a_secret_is_not_printed() {
        let secret = Secret(vec![b'x'; SECRET_BYTES_MIN]);
        assert_eq!(format!("{secret:?}, {:?}", Some(&secret)), "<hidden>, Some(<hidden>)");
    }

    #[test]
    fn proof_depends_on_part_boundaries_and_secret() {
        let secret = Secret(b"0123456789abcdef".to_vec());
        let proof = secret.prove(&[b"ab", b"c"]);
        assert!(secret.verify(&[b"ab", b"c"], &proof));
        assert!(!secret.verify(&[b"a", b"bc"], &proof));
        assert!(!Secret::none().verify(&[b"ab", b"c"], &proof));
    }

    #[test]
    fn a_proof_is_hmac_sha_256() {
        let secret = Secret(b"Jefe".to_vec());
        assert_eq!(secret.prove(&[]), hmac_by_hand(b"Jefe", b""));
        assert_eq!(secret.prove(&[b"ab"]), hmac_by_hand(b"Jefe", b"\x02\0\0\0\0\0\0\0ab"));
    }

    /// HMAC, written out as in RFC 2104.
    fn hmac_by_hand(key: &[u8], text: &[u8]) -> [u8; 32] {
        use sha2::{Digest as _, Sha256};
        let mut block = [0; 64];
        block[..key.len()].copy_from_slice(key);
        let pad = |byte: u8| block.map(|of_key| of_key ^ byte);
        let inner = Sha256::new().chain_update(pad(0x36)).chain_update(text).finalize();
        Sha256::new().chain_update(pad(0x5C)).chain_update(inner).finalize().into()
    }
}
