//! The hash formats supported in a password file: Argon2id and SCRAM-SHA-256, written by `quorate
//! passwd`, and the formats written by `mosquitto_passwd`. Generated passwords use its salted SHA-512.

use super::argon2_memory::hash_into;
use super::scram::{METHOD, ScramVerifier};
use crate::simulation;
use argon2::password_hash::phc::{Output, ParamsString, PasswordHash, Salt};
use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use pbkdf2::pbkdf2_hmac;
use sha2::{Digest as _, Sha512};
use std::error::Error;
use subtle::ConstantTimeEq as _;

/// The Argon2 version assumed if a hash does not state one: the original version 1.0.
const DEFAULT_ARGON2_VERSION: u32 = 0x10;

/// Maximum number of PBKDF2 rounds. More would take longer than any client waits.
/// `mosquitto_passwd` uses 101.
const ROUNDS_MAX: u32 = 10_000_000;

/// The length of the longest [`Salt`] in base64.
const SALT_CHARS_MAX: usize = Salt::MAX_LENGTH / 3 * 4;

/// The start of a [`StoredHash::Sha512`].
pub(super) const SHA512_PREFIX: &str = "$6$";
/// The salt length of `mosquitto_passwd`.
const SHA512_SALT_BYTES: usize = 12;

/// The hash of a password.
pub(super) enum StoredHash {
    /// An Argon2 PHC string. The salt is separate: [`Salt`] cannot hold mosquitto 2.1's 64-byte salts.
    Argon2 { hash: Box<PasswordHash>, salt: Vec<u8> },
    /// `$6$SALT$HASH`: SHA-512 of the password and the salt.
    Sha512 { salt: Vec<u8>, hash: Vec<u8> },
    /// `$7$ROUNDS$SALT$HASH`: PBKDF2 with HMAC-SHA-512.
    Pbkdf2 { rounds: u32, salt: Vec<u8>, hash: Vec<u8> },
    /// A SCRAM-SHA-256 verifier, written by `quorate passwd --scram`.
    Scram(ScramVerifier),
}

impl StoredHash {
    /// Parses a stored hash. The error describes the defect.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let bytes = |text: &str| STANDARD.decode(text).map_err(|_| "the password hash is not valid base64");
        let sha512 = |text: &str| {
            bytes(text).and_then(|hash| match hash.len() {
                64 => Ok(hash),
                _ => Err("the password hash has the wrong length for SHA-512"),
            })
        };
        match text.split('$').collect::<Vec<_>>()[..] {
            ["", "6", salt, hash] => Ok(StoredHash::Sha512 { salt: bytes(salt)?, hash: sha512(hash)? }),
            ["", "7", rounds, salt, hash] => {
                let rounds = rounds.parse().ok().filter(|rounds| (1..=ROUNDS_MAX).contains(rounds));
                let rounds = rounds
                    .ok_or("the number of rounds in the password hash is not between 1 and 10000000")?;
                Ok(StoredHash::Pbkdf2 { rounds, salt: bytes(salt)?, hash: sha512(hash)? })
            }
            [METHOD, ..] => ScramVerifier::parse(text)
                .map(StoredHash::Scram)
                .ok_or("the SCRAM-SHA-256 verifier is malformed"),
            _ => Self::argon2(text),
        }
    }

    fn argon2(text: &str) -> Result<Self, &'static str> {
        const NO_HASH: &str = "the text after ':' is not a password hash";
        let mut fields: Vec<&str> = text.split('$').collect();
        let mut long_salt = None;
        if let [.., salt, _] = &mut fields[..]
            && salt.len() > SALT_CHARS_MAX
        {
            long_salt = Some(STANDARD_NO_PAD.decode(*salt).map_err(|_| NO_HASH)?);
            *salt = &salt[..SALT_CHARS_MAX];
        }
        let mut parsed = PasswordHash::new(&fields.join("$")).map_err(|_| NO_HASH)?;
        if parsed.algorithm.as_str() != "argon2id" || parsed.hash.is_none() {
            return Err("the password hash is neither Argon2id nor a format of mosquitto_passwd");
        }
        let version = *parsed.version.get_or_insert(DEFAULT_ARGON2_VERSION);
        if Version::try_from(version).is_err() {
            return Err("the password hash uses an unknown Argon2 version");
        }
        let salt = long_salt.or_else(|| parsed.salt.map(|salt| salt.to_vec())).ok_or(NO_HASH)?;
        Ok(StoredHash::Argon2 { hash: Box::new(parsed), salt })
    }

    /// Whether `password` matches this hash.
    pub(super) fn matches(&self, password: &[u8]) -> bool {
        match self {
            StoredHash::Argon2 { hash, salt } => verify_argon2(hash, salt, password).unwrap_or(false),
            StoredHash::Sha512 { salt, hash } => {
                let computed = Sha512::new().chain_update(password).chain_update(salt).finalize();
                computed.as_slice().ct_eq(hash).into()
            }
            StoredHash::Pbkdf2 { rounds, salt, hash } => {
                let mut computed = [0; 64];
                pbkdf2_hmac::<Sha512>(password, salt, *rounds, &mut computed);
                computed.as_slice().ct_eq(hash).into()
            }
            StoredHash::Scram(verifier) => verifier.matches(password),
        }
    }
}

/// Hashes `password` with SHA-512 and a random salt. This is safe only if it cannot be guessed.
pub(super) fn new_sha512(password: &[u8]) -> Result<String, getrandom::Error> {
    let mut salt = [0_u8; SHA512_SALT_BYTES];
    getrandom::fill(&mut salt)?;
    let hash = Sha512::new().chain_update(password).chain_update(salt).finalize();
    Ok(format!("{SHA512_PREFIX}{}${}", STANDARD.encode(salt), STANDARD.encode(hash.as_slice())))
}

/// Hashes `password` with Argon2id, the default parameters and a random salt.
pub(super) fn new_argon2(password: &[u8]) -> Result<PasswordHash, Box<dyn Error>> {
    let (mut salt, mut output) = ([0; Salt::RECOMMENDED_LENGTH], [0; Params::DEFAULT_OUTPUT_LEN]);
    getrandom::fill(&mut salt)?;
    // A simulation models the duration of a password check, and need not spend it.
    let argon2 = match simulation::is_active() {
        true => Params::new(Params::MIN_M_COST, Params::MIN_T_COST, Params::MIN_P_COST, None)?.into(),
        false => Argon2::default(),
    };
    hash_into(&argon2, password, &salt, &mut output)?;
    Ok(PasswordHash {
        algorithm: Algorithm::default().ident(),
        version: Some(Version::default().into()),
        params: ParamsString::try_from(argon2.params())?,
        salt: Some(Salt::new(&salt)?),
        hash: Some(Output::new(&output)?),
    })
}

/// Whether `password` matches `hash`. `None` if the hash is incomplete or its parameters are
/// invalid or cannot be satisfied.
fn verify_argon2(hash: &PasswordHash, salt: &[u8], password: &[u8]) -> Option<bool> {
    let expected = hash.hash.as_ref()?.as_bytes();
    let version = Version::try_from(hash.version?).ok()?;
    let params = Params::try_from(hash).ok()?;
    let argon2 = Argon2::new(Algorithm::Argon2id, version, params);
    let mut computed = vec![0; expected.len()];
    hash_into(&argon2, password, salt, &mut computed).ok()?;
    Some(computed.ct_eq(expected).into())
}

#[cfg(test)]
mod tests {
    use super::{Argon2, STANDARD_NO_PAD, StoredHash, new_argon2};
    use argon2::password_hash::PasswordHasher as _;
    use base64::Engine as _;

    /// Written by `mosquitto_passwd` of mosquitto 2.0 for the password `secret`.
    const BY_MOSQUITTO: [&str; 2] = [
        "$7$101$a+ay5v6FsZHXpS8N$fjgTqmXxL7qPoZWCi/ANy3QmIQQ/5aDPKn858gnHbHRpEM28uEn4dM9GdtFEq/E6MKa4WtpPpZ7fS0SrVgcuUQ==",
        "$6$PdCs/Zj+uNslmrSk$LtoWlYWjJzRJB/sa2QLkjg+OFvT8NnKXLvMvY70pU5QIHqiAuOfBoWQgfDav7UpIbbxRzx3LeUIMngI3dFuG7g==",
    ];

    #[test]
    fn new_hash_equals_that_of_the_argon2_crate() {
        let hash = new_argon2(b"secret").expect("a hash");
        let salt = hash.salt.expect("a salt");
        assert_eq!(Argon2::default().hash_password_with_salt(b"secret", &salt), Ok(hash));
    }

    #[test]
    fn passwords_from_mosquitto_are_checked() {
        for text in BY_MOSQUITTO {
            let hash = StoredHash::parse(text).expect("a hash");
            assert!(hash.matches(b"secret") && !hash.matches(b"Secret") && !hash.matches(b""), "{text}");
        }
    }

    #[test]
    fn argon2_salts_of_any_length_are_used_whole() {
        let argon2 = Argon2::from(argon2::Params::new(8, 1, 1, Some(64)).expect("valid"));
        for length in [8, 48, 49, 64] {
            let (salt, mut hash) = ((0..length).collect::<Vec<u8>>(), [0; 64]);
            argon2.hash_password_into(b"secret", &salt, &mut hash).expect("a hash");
            let [salt, hash] = [&salt[..], &hash].map(|bytes| STANDARD_NO_PAD.encode(bytes));
            let stored =
                StoredHash::parse(&format!("$argon2id$v=19$m=8,t=1,p=1${salt}${hash}")).expect("valid");
            assert!(stored.matches(b"secret") && !stored.matches(b"Secret"), "{length}");
        }
    }

    #[test]
    fn invalid_hash_is_rejected_with_the_reason() {
        let refusal = |text: &str| StoredHash::parse(text).err().unwrap_or_else(|| panic!("{text}"));
        assert!(refusal("secret").contains("is not a password hash"));
        assert!(refusal("$6$PdCs$LtoW").contains("wrong length"));
        assert!(refusal("$6$PdCs$L toW").contains("base64"));
        for rounds in ["0", "-1", "", "10000001", "x"] {
            assert!(refusal(&BY_MOSQUITTO[0].replace("$101$", &format!("${rounds}$"))).contains("rounds"));
        }
        assert!(refusal("$argon2i$v=19$m=64,t=1,p=1$c29tZSBzYWx0$AAAAAAAAAAAAAAAA").contains("neither"));
    }
}
