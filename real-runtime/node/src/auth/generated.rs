//! Generates passwords, and recognizes them by their checksum.
//!
//! A slow hash protects only a password that can be guessed, so a generated one gets a fast hash. The
//! checksum lets every command and route decide that from the password alone.

use sha2::{Digest as _, Sha256};
use std::io;

/// Omits the look-alikes 0, 1, l and o. The length divides 256, so all characters are equally likely.
const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// Gives 130 bits.
const RANDOM_CHARS: usize = 26;
/// The whole password and a terminating NUL fit the 32-byte fields of small firmware.
const CHECKSUM_CHARS: usize = 5;

/// Generates a password with 130 random bits.
///
/// # Errors
/// If the operating system's random number generator fails.
pub fn new_password() -> io::Result<String> {
    let mut bytes = [0_u8; RANDOM_CHARS];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    let random = bytes.map(encode);
    Ok(random.into_iter().chain(checksum(&random)).map(char::from).collect())
}

/// Whether `password` has the length, the alphabet and the checksum of a [`new_password`].
pub(super) fn is_generated(password: &[u8]) -> bool {
    password.split_at_checked(RANDOM_CHARS).is_some_and(|(random, rest)| {
        random.iter().all(|byte| ALPHABET.contains(byte)) && rest == checksum(random).as_slice()
    })
}

fn checksum(random: &[u8]) -> [u8; CHECKSUM_CHARS] {
    let digest = Sha256::new().chain_update(b"quorate generated password").chain_update(random).finalize();
    std::array::from_fn(|index| encode(digest.as_slice()[index]))
}

fn encode(byte: u8) -> u8 {
    ALPHABET[usize::from(byte) % ALPHABET.len()]
}

#[cfg(test)]
mod tests {
    use super::{is_generated, new_password};

    /// Passwords stay in devices for years, so the format must not change.
    const EXAMPLE: &str = "k7mwq2xhd9tzr4bnc6vye3pa5fwn9df";

    #[test]
    fn only_unchanged_generated_passwords_are_recognized() {
        assert!(is_generated(EXAMPLE.as_bytes()));
        assert!(is_generated(new_password().expect("random numbers").as_bytes()));
        for index in 0..EXAMPLE.len() {
            let mut edited = EXAMPLE.as_bytes().to_vec();
            assert!(!is_generated(&edited[..index]));
            edited[index] = if edited[index] == b'a' { b'b' } else { b'a' };
            assert!(!is_generated(&edited));
        }
        assert!(!is_generated(format!("{EXAMPLE}a").as_bytes()));
    }
}
