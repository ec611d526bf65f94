//! SCRAM-SHA-256 (RFC 5802, RFC 7677): the client proves that it knows the password without sending
//! it, and the server proves that it holds the matching verifier. The contents of the password file
//! are not sufficient to log in.
//!
//! User names and passwords are compared as bytes, without the normalization of RFC 4013.

use super::generated::is_generated;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hmac::{Hmac, KeyInit as _, Mac as _};
use pbkdf2::pbkdf2_hmac;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::fmt;
use subtle::ConstantTimeEq as _;

/// The value of the MQTT Authentication Method property.
pub const METHOD: &str = "SCRAM-SHA-256";

/// The iteration count for new passwords, as recommended by RFC 7677. It takes a microcontroller
/// one or two seconds.
const ITERATIONS: u32 = 15_000;
/// A generated password needs no key stretching, but clients may refuse less than this minimum of RFC 7677.
const GENERATED_ITERATIONS: u32 = 4_096;
/// Maximum iteration count. More would take a client too long.
const ITERATIONS_MAX: u32 = 10_000_000;
const SALT_BYTES: usize = 16;
const KEY_BYTES: usize = 32;
/// Maximum length of a client message.
const MESSAGE_BYTES_MAX: usize = 4_096;

type ScramKey = [u8; KEY_BYTES];

/// The reason why a SCRAM exchange failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ScramError {
    /// The client's message is not UTF-8, contains NUL, or exceeds the size limit.
    #[error("the SCRAM message is not UTF-8, contains NUL, or is too long")]
    InvalidMessage,
    /// The first message does not start with a valid GS2 header.
    #[error("the first SCRAM message has no valid GS2 header, such as `n,,`")]
    UnsupportedHeader,
    /// The client requires channel binding.
    #[error("SCRAM channel binding is not supported; disable it in the client")]
    ChannelBinding,
    /// The authorization identity differs from the user name.
    #[error("the SCRAM authorization identity differs from the user name; omit it")]
    OtherIdentity,
    /// A message has the attribute `m`, which marks an extension that the server must understand.
    #[error("the SCRAM message requires an unsupported extension (`m=`)")]
    MandatoryExtension,
    /// An attribute is repeated, misplaced or not of the form `LETTER=VALUE`.
    #[error("the SCRAM message has a malformed or repeated attribute")]
    MalformedAttribute,
    /// A name is empty or wrongly escaped.
    #[error("a SCRAM name is empty, or has `=` other than in `=2C` and `=3D`")]
    MalformedName,
    /// The first message has no user name.
    #[error("the first SCRAM message has no user name")]
    MissingUserName,
    /// The first message has no nonce of printable ASCII characters.
    #[error("the first SCRAM message has no nonce of printable ASCII characters")]
    MissingNonce,
    /// The final message has no proof.
    #[error("the final SCRAM message has no proof")]
    MissingProof,
    /// The final message does not repeat the header and the nonce of this exchange.
    #[error("the final SCRAM message belongs to another exchange")]
    NonceMismatch,
    /// The proof is not 32 bytes in base64.
    #[error("the SCRAM proof is malformed")]
    MalformedProof,
    /// The user is not in the password file, or has no SCRAM verifier.
    #[error("there is no such user, or the password was set without `--scram`")]
    UnknownUser,
    /// The proof does not match the stored verifier.
    #[error("the password is wrong")]
    WrongPassword,
    /// The operating system's random number generator failed, with this message.
    #[error("cannot generate a random SCRAM nonce: {0}")]
    Random(String),
}

/// The credentials that the server stores in place of a password.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct ScramVerifier {
    iterations: u32,
    salt: Vec<u8>,
    stored_key: ScramKey,
    server_key: ScramKey,
}

/// A SCRAM exchange that is waiting for the client's proof.
#[derive(Debug)]
pub struct Exchange {
    user: String,
    /// The user's stored SCRAM credentials. `None` if the user is unknown or has none, which the
    /// client learns only at the end of the exchange.
    verifier: Option<ScramVerifier>,
    /// The signed transcript so far: the start of the `AuthMessage` of RFC 5802.
    transcript: String,
    nonce: String,
    /// The client's GS2 header in base64, which the client must repeat in its final message.
    header: String,
}

impl ScramVerifier {
    /// Derives a verifier from `password` with a random salt.
    pub(super) fn new(password: &[u8]) -> Result<Self, getrandom::Error> {
        let mut salt = vec![0; SALT_BYTES];
        getrandom::fill(&mut salt)?;
        let iterations = if is_generated(password) { GENERATED_ITERATIONS } else { ITERATIONS };
        Ok(Self::with(password, salt, iterations))
    }

    fn with(password: &[u8], salt: Vec<u8>, iterations: u32) -> Self {
        let mut salted = ScramKey::default();
        pbkdf2_hmac::<Sha256>(password, &salt, iterations, &mut salted);
        let stored_key = Sha256::digest(sign(&salted, b"Client Key")).into();
        ScramVerifier { iterations, salt, stored_key, server_key: sign(&salted, b"Server Key") }
    }

    /// Parses `SCRAM-SHA-256$ITERATIONS:SALT$STORED:SERVER`, the format that PostgreSQL uses.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(METHOD)?.strip_prefix('$')?.split(['$', ':']);
        let iterations = parts.next()?.parse().ok().filter(|count| (1..=ITERATIONS_MAX).contains(count))?;
        let mut bytes = || STANDARD.decode(parts.next()?).ok();
        let (salt, stored, server) = (bytes()?, bytes()?, bytes()?);
        let (stored_key, server_key) = (stored.try_into().ok()?, server.try_into().ok()?);
        parts.next().is_none().then_some(ScramVerifier { iterations, salt, stored_key, server_key })
    }

    /// Whether the plaintext `password` matches this verifier.
    pub(super) fn matches(&self, password: &[u8]) -> bool {
        Self::with(password, self.salt.clone(), self.iterations).stored_key.ct_eq(&self.stored_key).into()
    }
}

impl fmt::Display for ScramVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |bytes: &[u8]| STANDARD.encode(bytes);
        let (salt, stored, server) = (text(&self.salt), text(&self.stored_key), text(&self.server_key));
        write!(f, "{METHOD}${}:{salt}${stored}:{server}", self.iterations)
    }
}

impl fmt::Debug for ScramVerifier {
    /// Formats the verifier without its keys and salt, to keep them out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

impl Exchange {
    /// Handles the client's first message, and returns the exchange and the server's challenge.
    /// `own_nonce` must be random, `find` looks up a user's verifier, and `secret` is used to
    /// derive salts for unknown users. Those get the iteration count of the real verifier `neighbour`.
    pub(super) fn begin(
        message: &[u8],
        own_nonce: &str,
        secret: &[u8],
        neighbour: impl FnOnce(&str) -> Option<ScramVerifier>,
        find: impl FnOnce(&str) -> Option<ScramVerifier>,
    ) -> Result<(Self, Bytes), ScramError> {
        let ClientFirstMessage { header, bare, user, nonce } = ClientFirstMessage::parse(text(message)?)?;
        let verifier = find(&user);
        // Give unknown users a stable fake salt, to prevent user enumeration.
        let usual = neighbour(&user).map_or(ITERATIONS, |real| real.iterations);
        let substitute = || (sign(secret, user.as_bytes())[..SALT_BYTES].to_vec(), usual);
        let (salt, iterations) =
            verifier.as_ref().map_or_else(substitute, |found| (found.salt.clone(), found.iterations));
        let nonce = format!("{nonce}{own_nonce}");
        let challenge = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
        let transcript = format!("{bare},{challenge}");
        let exchange = Exchange { user, verifier, transcript, nonce, header: STANDARD.encode(header) };
        Ok((exchange, Bytes::from(challenge)))
    }

    /// Makes the exchange fail at its end if its user is one of `users`, whose passwords have changed.
    pub(crate) fn fail_if_user_in(&mut self, users: &BTreeSet<String>) {
        self.verifier.take_if(|_| users.contains(&self.user));
    }

    /// Verifies the client's final message. Returns the user name and the server's final message,
    /// which contains the server signature.
    ///
    /// # Errors
    /// If the message is malformed, the user has no verifier, or the proof is wrong.
    pub(crate) fn verify_proof(self, message: &[u8]) -> Result<(String, Bytes), ScramError> {
        let text = text(message)?;
        let (unsigned, proof) = text.rsplit_once(",p=").ok_or(ScramError::MissingProof)?;
        let mut attributes = unsigned.split(',');
        let mut next = |name: &str| attributes.next()?.strip_prefix(name);
        if next("c=") != Some(&self.header) || next("r=") != Some(&self.nonce) {
            return Err(ScramError::NonceMismatch);
        }
        attributes.try_for_each(check_extension)?;
        let proof: ScramKey = STANDARD
            .decode(proof)
            .ok()
            .and_then(|proof| proof.try_into().ok())
            .ok_or(ScramError::MalformedProof)?;
        let Some(verifier) = self.verifier else {
            return Err(ScramError::UnknownUser);
        };
        let transcript = format!("{},{unsigned}", self.transcript);
        let signature = sign(&verifier.stored_key, transcript.as_bytes());
        let client_key: Vec<u8> = proof.iter().zip(signature).map(|(proof, signed)| proof ^ signed).collect();
        let is_valid: bool = Sha256::digest(client_key).as_slice().ct_eq(&verifier.stored_key).into();
        if !is_valid {
            return Err(ScramError::WrongPassword);
        }
        let own = STANDARD.encode(sign(&verifier.server_key, transcript.as_bytes()));
        Ok((self.user, Bytes::from(format!("v={own}"))))
    }
}

/// The `client-first-message` of RFC 5802, section 7.
struct ClientFirstMessage<'a> {
    /// The GS2 header, including its last comma.
    header: &'a str,
    /// The message without the header.
    bare: &'a str,
    user: String,
    nonce: &'a str,
}

impl<'a> ClientFirstMessage<'a> {
    fn parse(text: &'a str) -> Result<Self, ScramError> {
        let (binding, rest) = text.split_once(',').ok_or(ScramError::UnsupportedHeader)?;
        let (identity, bare) = rest.split_once(',').ok_or(ScramError::UnsupportedHeader)?;
        match binding {
            // `y` means that the client supports channel binding but believes that the server does not.
            "n" | "y" => {}
            _ if binding.starts_with("p=") => return Err(ScramError::ChannelBinding),
            _ => return Err(ScramError::UnsupportedHeader),
        }
        if bare.starts_with("m=") {
            return Err(ScramError::MandatoryExtension);
        }
        let mut attributes = bare.split(',');
        let mut next = |name: &str| attributes.next()?.strip_prefix(name);
        let user = unescape(next("n=").ok_or(ScramError::MissingUserName)?)?;
        let nonce = next("r=")
            .filter(|nonce| !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic()))
            .ok_or(ScramError::MissingNonce)?;
        attributes.try_for_each(check_extension)?;
        if !identity.is_empty()
            && unescape(identity.strip_prefix("a=").ok_or(ScramError::UnsupportedHeader)?)? != user
        {
            return Err(ScramError::OtherIdentity);
        }
        Ok(ClientFirstMessage { header: &text[..text.len() - bare.len()], bare, user, nonce })
    }
}

/// Decodes a `saslname`. RFC 5802, section 5.1, requires an unknown escape sequence to fail.
fn unescape(name: &str) -> Result<String, ScramError> {
    let is_escape = |rest: &str| rest.starts_with("2C") || rest.starts_with("3D");
    if name.is_empty() || !name.split('=').skip(1).all(is_escape) {
        return Err(ScramError::MalformedName);
    }
    Ok(name.replace("=2C", ",").replace("=3D", "="))
}

/// Accepts an optional extension, which is signed but otherwise ignored.
fn check_extension(attribute: &str) -> Result<(), ScramError> {
    match attribute.as_bytes() {
        [b'm', b'=', ..] => Err(ScramError::MandatoryExtension),
        [name, b'=', _, ..] if name.is_ascii_alphabetic() && !b"ncrp".contains(name) => Ok(()),
        _ => Err(ScramError::MalformedAttribute),
    }
}

fn text(message: &[u8]) -> Result<&str, ScramError> {
    str::from_utf8(message)
        .ok()
        .filter(|text| text.len() <= MESSAGE_BYTES_MAX && !text.contains('\0'))
        .ok_or(ScramError::InvalidMessage)
}

fn sign(key: &[u8], message: &[u8]) -> ScramKey {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.chain_update(message).finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::{Exchange, STANDARD, ScramError, ScramKey, ScramVerifier, Sha256, pbkdf2_hmac, sign};
    use base64::Engine as _;

    const OWN_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const FIRST: &[u8] = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";

    fn verifier() -> ScramVerifier {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        ScramVerifier::with(b"pencil", salt, 4_096)
    }

    #[test]
    fn matches_the_rfc_7677_test_vector() {
        let (exchange, challenge) =
            Exchange::begin(FIRST, OWN_NONCE, b"", |_| None, |_| Some(verifier())).expect("a message");
        let server_first =
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        assert_eq!(challenge, server_first);
        let proof = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                     p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let (user, own) = exchange.verify_proof(proof.as_bytes()).expect("the right proof");
        assert_eq!((&*user, &*own), ("user", &b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="[..]));
    }

    /// Runs an exchange with the right password. `last` is the final message without the proof.
    fn log_in(header: &str, bare: &str, last: &str) -> Result<String, ScramError> {
        let stored = ScramVerifier::with(b"pencil", b"salt".to_vec(), 1);
        let first = format!("{header}{bare}");
        let (exchange, challenge) =
            Exchange::begin(first.as_bytes(), "S", b"", |_| None, |_| Some(stored.clone()))?;
        let last = last.replace("HEADER", &STANDARD.encode(header));
        let transcript = [bare.as_bytes(), &challenge, last.as_bytes()].join(&b',');
        let mut salted = ScramKey::default();
        pbkdf2_hmac::<Sha256>(b"pencil", b"salt", 1, &mut salted);
        let (key, signature) = (sign(&salted, b"Client Key"), sign(&stored.stored_key, &transcript));
        let proof: ScramKey = std::array::from_fn(|at| key[at] ^ signature[at]);
        let last = format!("{last},p={}", STANDARD.encode(proof));
        exchange.verify_proof(last.as_bytes()).map(|(user, _)| user)
    }

    #[test]
    fn first_message_follows_the_grammar_of_rfc_5802() {
        for (header, bare, expected) in [
            ("y,,", "n=u,r=C", Ok("u")),
            ("n,a=u,", "n=u,r=C", Ok("u")),
            ("n,a=a=2Cb=3D2C,", "n=a=2Cb=3D2C,r=C", Ok("a,b=2C")),
            ("n,,", "n=u,r=C,x=1,Y==", Ok("u")),
            ("n,a=admin,", "n=u,r=C", Err(ScramError::OtherIdentity)),
            ("n,u,", "n=u,r=C", Err(ScramError::UnsupportedHeader)),
            ("p=tls-unique,,", "n=u,r=C", Err(ScramError::ChannelBinding)),
            ("n,,", "m=x,n=u,r=C", Err(ScramError::MandatoryExtension)),
            ("n,,", "n=u,r=C,m=x", Err(ScramError::MandatoryExtension)),
            ("n,,", "n=u,r=C,n=v", Err(ScramError::MalformedAttribute)),
            ("n,,", "n=u,r=C,", Err(ScramError::MalformedAttribute)),
            ("n,,", "n=a=b,r=C", Err(ScramError::MalformedName)),
            ("n,,", "n=,r=C", Err(ScramError::MalformedName)),
            ("n,,", "n=u\0,r=C", Err(ScramError::InvalidMessage)),
            ("n,,", "n=u,r=", Err(ScramError::MissingNonce)),
            ("n,,", "n=u,r=a b", Err(ScramError::MissingNonce)),
        ] {
            assert_eq!(log_in(header, bare, "c=HEADER,r=CS"), expected.map(str::to_owned), "{header}{bare}");
        }
    }

    #[test]
    fn final_message_repeats_header_and_nonce_and_may_have_extensions() {
        for (last, expected) in [
            ("c=HEADER,r=CS,x=1", Ok("u")),
            ("c=HEADER,r=CS,m=1", Err(ScramError::MandatoryExtension)),
            ("c=HEADER,r=CS,r=other", Err(ScramError::MalformedAttribute)),
            ("c=HEADER,r=CSS", Err(ScramError::NonceMismatch)),
            ("c=biws,r=CS", Err(ScramError::NonceMismatch)),
        ] {
            assert_eq!(log_in("n,a=u,", "n=u,r=C", last), expected.map(str::to_owned), "{last}");
        }
    }

    #[test]
    fn verifier_round_trips() {
        let (kept, new) = (verifier(), ScramVerifier::new(b"pencil").expect("random numbers"));
        assert_eq!(ScramVerifier::parse(&kept.to_string()), Some(kept.clone()));
        assert!(new != kept && new.matches(b"pencil") && !new.matches(b"pen"));
        for wrong in ["SCRAM-SHA-256$0:QQ==$QQ==:QQ==", "SCRAM-SHA-256$4096:QQ==", "SCRAM-SHA-1$1:a$b:c"] {
            assert_eq!(ScramVerifier::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn unknown_user_gets_a_stable_fake_salt() {
        let begin =
            |secret: &[u8]| Exchange::begin(FIRST, OWN_NONCE, secret, |_| None, |_| None).expect("a message");
        let (exchange, challenge) = begin(b"secret");
        assert_eq!(challenge, begin(b"secret").1, "the same salt each time");
        assert_ne!(challenge, begin(b"another").1);
        let proof = format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{OWN_NONCE},p={}", STANDARD.encode([0; 32]));
        assert_eq!(exchange.verify_proof(proof.as_bytes()), Err(ScramError::UnknownUser));
    }

    #[test]
    fn malformed_or_unsupported_messages_are_rejected() {
        let refused = |message: &[u8]| Exchange::begin(message, OWN_NONCE, b"", |_| None, |_| None).is_err();
        for message in ["", "n,,", "n,,n=u", "p=tls-unique,,n=u,r=x", "n,a=admin,n=u,r=x", "n,,m=ext,n=u,r=x"]
        {
            assert!(refused(message.as_bytes()), "{message}");
        }
        assert!(refused(b"\xFF") && refused(&[b'n'; 5_000]));
        for last in ["", "c=biws,r=x", "c=biws,r=other,p=QQ==", "c=eSws,r=rOprNGfwEbeRWgbNEkqO,p=QQ=="] {
            let (exchange, _) = Exchange::begin(FIRST, OWN_NONCE, b"", |_| None, |_| Some(verifier()))
                .expect("the message is valid");
            assert!(exchange.verify_proof(last.as_bytes()).is_err(), "{last}");
        }
    }
}
